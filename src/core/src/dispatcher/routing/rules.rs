//! Which rules apply to which kind of arrival.
//!
//! A new rule is a column of the table, so it does not compile until every row has decided it.

use isthmus_model::Batch;
use isthmus_model::federation::Relay;

/// How messages reach a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// A publish, a local transaction or a will.
    #[default]
    Publish,
    /// From a federation link, which has no publisher to return an oversized message to.
    Federated,
    /// From an exchange of another broker, which has already forwarded it.
    Rerouted,
    /// From a queue of another mesh member, where its delay has already passed.
    FromMeshQueue,
    /// An XA commit, a slice of a fan-out or a forwarded copy. It was checked earlier, and must
    /// not fail.
    Promised,
    /// A retained message for a new subscriber, or an announcement. It repeats an earlier message.
    Repeat,
    /// A send to one queue, as in SQS. The sender applies the queue's size limit and delay.
    DirectSend,
    /// A delayed or scheduled message whose time has come.
    Due,
    /// Refusing a dead letter would lose it.
    DeadLetter,
    /// An operator's move or copy.
    Transfer,
    /// An append to a stream or shard.
    Append,
    /// The same by a deduplicating publisher. If it was refused, a later append would turn its retry
    /// into a duplicate.
    NamedAppend,
}

/// Whether a full queue that rejects publishes rejects the arrival.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LengthLimit {
    Applies,
    Exempt,
    /// An at-least-once queue exceeds its limit, because it can hold only its own dead letters.
    UnlessAtLeastOnce,
}

/// What keeps the arrival from filling the log's disks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskSpace {
    /// Alarms block its publisher, and a large message is refused unless it fits.
    Alarm,
    /// It has no publisher to block, and stays where it is until it fits the budget for moves.
    Budget,
    Unchecked,
}

/// The rules for one kind of arrival.
#[derive(Clone, Copy)]
pub(crate) struct Rules {
    /// A selector-aware queue gets only what a consumer selects.
    pub(crate) selectors: bool,
    /// `forward-to` policies apply.
    pub(crate) forwarding: bool,
    /// The queue drops messages whose deduplication header it has seen.
    pub(crate) deduplication: bool,
    /// The queue's `MaximumMessageSize` applies.
    pub(crate) size_limit: bool,
    /// The queue's `DelaySeconds` applies.
    pub(crate) delay: bool,
    /// An offline MQTT session drops QoS 0 messages.
    pub(crate) offline: bool,
    /// It must not overtake the copies that unfinished fan-outs owe the queue.
    pub(crate) follows_fan_outs: bool,
    pub(crate) length_limit: LengthLimit,
    pub(crate) disk_space: DiskSpace,
}

impl Arrival {
    /// The kind of a published batch.
    #[inline]
    pub(crate) fn of(batch: &Batch) -> Arrival {
        match batch.marks.relay() {
            None => Arrival::Publish,
            Some(Relay::Upstream) => Arrival::Federated,
            Some(Relay::MeshExchange | Relay::MovedTopic) => Arrival::Rerouted,
            Some(Relay::MeshQueue(_)) => Arrival::FromMeshQueue,
        }
    }

    #[inline]
    #[rustfmt::skip]
    pub(crate) const fn rules(self) -> Rules {
        use DiskSpace::{Alarm, Budget, Unchecked};
        use LengthLimit::{Applies, Exempt, UnlessAtLeastOnce};
        const Y: bool = true;
        const N: bool = false;
        let                           (select, forward, dedup, size, delay, offline, fan_outs, disk,      length) = match self {
            Arrival::Publish       => (Y,      Y,       Y,     Y,    Y,     Y,       Y,        Alarm,     Applies),
            Arrival::Federated     => (Y,      Y,       Y,     N,    Y,     Y,       Y,        Alarm,     Applies),
            Arrival::Rerouted      => (Y,      N,       Y,     N,    Y,     Y,       Y,        Alarm,     Applies),
            Arrival::FromMeshQueue => (N,      N,       Y,     N,    N,     Y,       Y,        Alarm,     Applies),
            Arrival::Promised      => (Y,      Y,       Y,     N,    Y,     Y,       Y,        Unchecked, Exempt),
            Arrival::Repeat        => (N,      N,       N,     N,    Y,     Y,       Y,        Unchecked, Applies),
            Arrival::DirectSend    => (N,      Y,       Y,     N,    N,     N,       Y,        Alarm,     Applies),
            Arrival::Due           => (Y,      Y,       Y,     N,    N,     N,       N,        Budget,    UnlessAtLeastOnce),
            Arrival::DeadLetter    => (N,      N,       N,     N,    N,     N,       N,        Budget,    Exempt),
            Arrival::Transfer      => (N,      N,       N,     N,    N,     N,       N,        Budget,    Applies),
            Arrival::Append        => (N,      N,       N,     N,    N,     N,       N,        Alarm,     Exempt),
            Arrival::NamedAppend   => (N,      N,       N,     N,    N,     N,       N,        Unchecked, Exempt),
        };
        Rules {
            selectors: select,
            forwarding: forward,
            deduplication: dedup,
            size_limit: size,
            delay,
            offline,
            follows_fan_outs: fan_outs,
            length_limit: length,
            disk_space: disk,
        }
    }
}
