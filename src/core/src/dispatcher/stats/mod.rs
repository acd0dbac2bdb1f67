//! Statistics and warnings for operators.
//!
//! [`Stats`] owns the broker's counters, the totals of all queues and the counters of exchanges. It
//! borrows the queues, each of which keeps its own counters. Only storage quotas depend on any of this.

mod backlog;
mod contents;
mod culprits;
mod discards;
mod exchanges;
mod losses;
mod named;
mod notices;
mod queues;
mod topics;
mod traffic;

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_model::{DiscardReason, Discards, QueueId};

use self::culprits::Culprits;
use self::losses::Losses;
use self::named::NamedTable;
use self::queues::Totals;
use self::traffic::Traffic;
use super::advisories::{Advisories, Fate};
use super::presence::Events;
use super::queues::{Queue, Queues};
use crate::MessageRun;
use crate::vhost_bytes::VhostBytes;

pub use self::backlog::Backlog;
pub(crate) use self::backlog::is_polling;
pub use self::contents::QueueContents;
pub use self::culprits::{ClientName, Culprit};
pub use self::exchanges::ExchangeCounters;
pub use self::named::Named;
pub use self::queues::{QueueChanges, QueueCounters, QueueStats, Watch};
pub(crate) use self::queues::{StatsTracker, count_delivery};
pub use self::topics::TopicCounters;
pub use self::traffic::{Link, LinkCount, Links, ProtocolCounters, RoutingChanges, Stop};

/// The counters of the broker and its exchanges, and the totals of all queues.
#[derive(Default)]
pub(crate) struct Stats {
    pub(crate) counters: Counters,
    pub(crate) advisories: Advisories,
    pub(crate) events: Events,
    pub(crate) traffic: Traffic,
    pub(crate) losses: Losses,
    /// What the messages that are not in the log count towards quotas.
    pub(crate) transient_bytes: VhostBytes,
    totals: Totals,
    exchanges: NamedTable<ExchangeCounters>,
    topics: NamedTable<TopicCounters>,
    warnings: Vec<Warning>,
    culprits: Culprits,
    /// See [`crate::Dispatcher::take_redefined_queues`].
    redefined: Vec<(Arc<str>, Arc<str>)>,
    /// See [`crate::Dispatcher::take_unattended_queues`].
    unattended: Vec<(Arc<str>, Arc<str>)>,
    /// See [`crate::Dispatcher::take_demands`].
    pub(crate) demand_changes: BTreeSet<QueueId>,
    /// For the accounting test, which checks the reason of each.
    #[cfg(test)]
    pub(crate) removals: Vec<super::queues::Removal>,
}

impl Stats {
    pub(crate) fn warn(&mut self, warning: Warning) {
        self.warnings.push(warning);
    }

    /// A queue is deleted; `left` others remain.
    pub(crate) fn forget_queue(&mut self, queue: &mut Queue, left: usize) {
        self.totals.forget(queue, left);
        queue.uncount_transient(&mut self.transient_bytes);
        self.advisories.forget_queue(queue);
        self.events.note_deleted_queue(queue);
        self.note_deleted(queue);
    }

    /// Tells subscribers of advisories what has happened to messages of a queue.
    pub(crate) fn note_messages(
        &mut self,
        queues: &Queues,
        id: QueueId,
        run: &MessageRun,
        fate: Fate,
    ) {
        let left_out =
            queues.get(id).map_or(0, |queue| self.advisories.note_messages(queue, run, fate));
        self.count_discards(DiscardReason::MaxLength, left_out);
    }

    pub(crate) fn forget_exchange(&mut self, vhost: &str, name: &str) {
        self.exchanges.forget(vhost, name);
    }

    pub(crate) fn forget_vhost(&mut self, vhost: &str) {
        self.exchanges.forget_vhost(vhost);
        self.topics.forget_vhost(vhost);
    }

    /// See [`crate::Dispatcher::take_warnings`].
    pub(crate) fn take_warnings(&mut self) -> Vec<Warning> {
        std::mem::take(&mut self.warnings)
    }
}

/// Something to tell operators in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Warning {
    /// A client was limited. These come at a bounded rate.
    Client(Culprit),
    /// A message was dropped: it was delivered as often as its queue allows, and the queue has no
    /// dead-letter target.
    Undeliverable {
        /// The queue's virtual host.
        vhost: Arc<str>,
        /// Its name.
        queue: Arc<str>,
        /// Messages of this queue that were dropped so since the term began.
        total: u64,
    },
    /// A dead letter was discarded because it reached no queue. Reported each time `total` doubles.
    NoDeadLetterTarget {
        /// The virtual host of the queue that it left.
        vhost: Arc<str>,
        /// That queue's name.
        queue: Arc<str>,
        /// Dead letters of this queue that were discarded since the term began.
        total: u64,
    },
    /// A queue that had no parked messages has parked one.
    Parked {
        /// The queue's virtual host.
        vhost: Arc<str>,
        /// Its name.
        queue: Arc<str>,
        /// Why.
        reason: String,
    },
    /// A durable queue of an application has expired with messages in it.
    QueueExpired {
        /// Its virtual host.
        vhost: Arc<str>,
        /// Its name.
        queue: Arc<str>,
        /// The messages that were deleted with it.
        messages: u64,
    },
    /// An MQTT session was ended, because its backlog was about to set off the disk alarm.
    SessionEvicted {
        /// Its client, who has no name if the queue is a shared subscription that no session holds.
        client: ClientName,
        /// The queue with that backlog.
        queue: Arc<str>,
        /// The messages that were deleted with it.
        messages: u64,
    },
}

/// Counts since the term began; none ever goes down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Messages published, routed or not.
    pub published: u64,
    /// Messages that no queue was bound for.
    pub unroutable: u64,
    /// Those of them that their publishers wanted back.
    pub returned: u64,
    /// Deliveries to consumers, those below included.
    pub delivered: u64,
    /// Deliveries to consumers that do not acknowledge.
    pub delivered_settled: u64,
    /// Messages fetched without a consumer, to be acknowledged.
    pub fetched: u64,
    /// Messages fetched without a consumer or an acknowledgement.
    pub fetched_settled: u64,
    /// Deliveries of messages that had been delivered before.
    pub redelivered: u64,
    /// Messages accepted.
    pub acknowledged: u64,
    /// Notifications of SNS topics that went straight into subscribed queues.
    pub notified: u64,
    /// Duplicates that were not routed, or not enqueued.
    pub deduplicated: u64,
    /// Messages that expired.
    pub expired: u64,
    /// Messages that left a queue for a dead-letter exchange.
    pub dead_lettered: u64,
    /// Messages dropped: rejected, expired or over a limit, with no dead-letter target.
    pub dropped: u64,
    /// All messages that were neither delivered nor dead-lettered, the dropped ones included.
    pub discarded: Discards,
    /// Bytes of the bodies of messages published.
    pub published_bytes: u64,
    /// Bytes of the bodies of messages delivered.
    pub delivered_bytes: u64,
    /// Sessions of clients that were opened ([`OpenSession`](isthmus_model::OpenSession)).
    pub sessions_opened: u64,
    /// Those that ended because their client stayed away for longer than they are kept.
    pub sessions_expired: u64,
    /// Declarations of queues, those of existing ones included.
    pub queues_declared: u64,
    /// Queues that were created.
    pub queues_created: u64,
    /// Queues that were deleted, by whomever.
    pub queues_deleted: u64,
    /// Messages that retention has removed from streams.
    pub stream_trimmed: u64,
    /// Those that were removed before a consumer got them, counted for each consumer.
    pub stream_missed: u64,
}

/// What queues have together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueTotals {
    /// How many queues there are.
    pub queues: u64,
    /// Messages that wait for a consumer.
    pub ready: u64,
    /// Bytes of bodies that are ready.
    pub ready_bytes: u64,
    /// Messages that are delivered and not settled.
    pub unacked: u64,
    /// See [`QueueStats::delayed`].
    pub delayed: u64,
    /// The part of `ready` that streams keep. It is no backlog.
    pub stream_messages: u64,
    /// The part of `ready_bytes` that streams keep.
    pub stream_bytes: u64,
}

impl QueueTotals {
    /// See [`QueueStats::messages`].
    pub fn messages(&self) -> u64 {
        self.ready + self.unacked + self.delayed
    }
}
