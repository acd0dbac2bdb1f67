//! Why messages are discarded. `docs/reliability.md` lists every case.

use crate::DeathReason;

/// Why a message was neither delivered nor dead-lettered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiscardReason {
    /// Its time to live ran out.
    Expired,
    /// A consumer rejected it.
    Rejected,
    /// Its queue was over its length limit.
    MaxLength,
    /// It exceeded its queue's delivery limit.
    DeliveryLimit,
    /// Its dead-letter exchange is missing, or routes it to no queue.
    DeadLetterUnroutable,
    /// It would be dead-lettered in a cycle that no consumer takes part in.
    DeadLetterCycle,
    /// No queue is bound for it.
    Unroutable,
    /// Its publish was refused. A publisher that waits for no confirmation may not notice.
    Refused,
    /// Its exchange or queue deduplicates, and has seen it.
    Duplicate,
    /// A newer message with its key has reached its last-value queue.
    Replaced,
    /// It is older than its queue's retention period.
    Retention,
    /// Its queue was purged.
    Purged,
    /// An operator has deleted it.
    Deleted,
    /// Its queue was deleted.
    QueueDeleted,
    /// Its queue was unused for its expiry time.
    QueueExpired,
    /// The persistent session that held its queue has ended or unsubscribed.
    SessionEnded,
    /// It is a will or has QoS 0, and there was no room to retain it.
    RetainedLimit,
    /// It exceeds an MQTT subscriber's maximum packet size.
    TooLarge,
    /// Its routing key is not a valid MQTT topic name.
    InvalidTopic,
    /// Its subscriber may not read its topic.
    Forbidden,
    /// Its consumer does not acknowledge messages, and was closed before it could be sent.
    ConsumerClosed,
    /// It has QoS 0, and its MQTT subscriber is offline.
    Offline,
    /// Its subscriber did not read, and its session was ended before that set off the disk alarm.
    SessionEvicted,
}

/// Who has decided that a message is discarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Author {
    /// A user asked for it, with a request, a limit or a policy.
    User,
    /// A protocol's specification, or AWS's documentation, requires it.
    Specification,
    /// The broker alone. This is a loss, which is recorded until an operator acknowledges it.
    Nobody,
}

impl DiscardReason {
    /// Who asks for discards with this reason. A default of the broker asks for nothing, so a message
    /// that only a default would discard must be parked instead.
    pub fn author(self) -> Author {
        match self {
            DiscardReason::Expired
            | DiscardReason::Rejected
            | DiscardReason::MaxLength
            | DiscardReason::DeliveryLimit
            | DiscardReason::DeadLetterUnroutable
            | DiscardReason::DeadLetterCycle
            | DiscardReason::Refused
            | DiscardReason::Duplicate
            | DiscardReason::Replaced
            | DiscardReason::Purged
            | DiscardReason::Deleted
            | DiscardReason::QueueDeleted
            | DiscardReason::QueueExpired
            | DiscardReason::SessionEnded
            | DiscardReason::Forbidden
            | DiscardReason::ConsumerClosed => Author::User,
            DiscardReason::Unroutable
            | DiscardReason::Retention
            | DiscardReason::RetainedLimit
            | DiscardReason::TooLarge
            | DiscardReason::InvalidTopic
            | DiscardReason::Offline => Author::Specification,
            DiscardReason::SessionEvicted => Author::Nobody,
        }
    }

    /// Its value in metrics.
    pub fn label(self) -> &'static str {
        LABELS[self as usize].1
    }

    /// Every reason.
    pub fn all() -> impl Iterator<Item = DiscardReason> {
        LABELS.into_iter().map(|(reason, _)| reason)
    }
}

/// The value of each reason in metrics.
const LABELS: [(DiscardReason, &str); 23] = [
    (DiscardReason::Expired, "expired"),
    (DiscardReason::Rejected, "rejected"),
    (DiscardReason::MaxLength, "maxlen"),
    (DiscardReason::DeliveryLimit, "delivery_limit"),
    (DiscardReason::DeadLetterUnroutable, "dead_letter_unroutable"),
    (DiscardReason::DeadLetterCycle, "dead_letter_cycle"),
    (DiscardReason::Unroutable, "unroutable"),
    (DiscardReason::Refused, "refused"),
    (DiscardReason::Duplicate, "duplicate"),
    (DiscardReason::Replaced, "replaced"),
    (DiscardReason::Retention, "retention"),
    (DiscardReason::Purged, "purged"),
    (DiscardReason::Deleted, "deleted"),
    (DiscardReason::QueueDeleted, "queue_deleted"),
    (DiscardReason::QueueExpired, "queue_expired"),
    (DiscardReason::SessionEnded, "session_ended"),
    (DiscardReason::RetainedLimit, "retained_limit"),
    (DiscardReason::TooLarge, "too_large"),
    (DiscardReason::InvalidTopic, "invalid_topic"),
    (DiscardReason::Forbidden, "forbidden"),
    (DiscardReason::ConsumerClosed, "consumer_closed"),
    (DiscardReason::Offline, "offline"),
    (DiscardReason::SessionEvicted, "session_evicted"),
];

impl From<DeathReason> for DiscardReason {
    fn from(reason: DeathReason) -> DiscardReason {
        match reason {
            DeathReason::Rejected => DiscardReason::Rejected,
            DeathReason::Expired => DiscardReason::Expired,
            DeathReason::MaxLength => DiscardReason::MaxLength,
            DeathReason::DeliveryLimit => DiscardReason::DeliveryLimit,
        }
    }
}

/// Counts of discarded messages, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Discards([u64; LABELS.len()]);

impl Discards {
    /// Counts `count` more messages.
    #[inline]
    pub fn add(&mut self, reason: DiscardReason, count: u64) {
        self.0[reason as usize] += count;
    }

    /// The label and the count of every reason.
    pub fn by_label(&self) -> impl Iterator<Item = (&'static str, u64)> {
        LABELS.into_iter().map(|(reason, label)| (label, self.0[reason as usize]))
    }
}
