//! Why messages are discarded. `docs/reliability.md` lists every case.

use crate::DeathReason;

/// Why a message was neither delivered nor dead-lettered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    /// There was no room to retain it.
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
}

/// The value of each reason in metrics.
const LABELS: [(DiscardReason, &str); 22] = [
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
