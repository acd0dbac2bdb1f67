//! Counts the messages that leave queues, and those that are discarded.

use std::sync::Arc;

use isthmus_model::internal::Internal;
use isthmus_model::loss::{Loss, LossReason, Subject};
use isthmus_model::{Author, DeathReason, DiscardReason};

use super::{Stats, Warning};
use crate::dispatcher::queues::{Exit, Queue};

impl Stats {
    /// Counts discarded messages that are in no queue.
    #[inline]
    pub(crate) fn count_discards(&mut self, reason: DiscardReason, count: u64) {
        self.count_discards_of(|| Subject::others(""), reason, count);
    }

    /// Counts discarded messages. If nobody has asked for that, they are a loss of `subject`.
    #[inline]
    pub(crate) fn count_discards_of(
        &mut self,
        subject: impl FnOnce() -> Subject,
        reason: DiscardReason,
        count: u64,
    ) {
        if reason.author() == Author::Nobody {
            self.record_loss(Loss::new(subject(), LossReason::Discarded(reason), count));
        }
        self.counters.discarded.add(reason, count);
        if reason == DiscardReason::Duplicate {
            self.counters.deduplicated += count;
        }
    }

    /// Counts messages that leave a queue, or that it has refused and dead-letters.
    #[inline]
    pub(crate) fn count_exit(&mut self, queue: &mut Queue, exit: Exit, count: u64) {
        match exit {
            Exit::Acknowledged => {
                self.counters.acknowledged += count;
                queue.counters_mut().acknowledged += count;
            }
            // The queue has counted them as deliveries without acknowledgement.
            Exit::AutoAcknowledged => self.counters.acknowledged += count,
            Exit::Transferred | Exit::Released => {}
            Exit::DeadLettered(_) => {
                self.counters.dead_lettered += count;
                queue.counters_mut().dead_lettered += count;
            }
            Exit::Dropped(_, reason) => self.count_dropped(queue, reason, count),
            Exit::Discarded(reason) => self.count_discards_of(|| queue.subject(), reason, count),
        }
        if let Exit::DeadLettered(DeathReason::Expired)
        | Exit::Dropped(DeathReason::Expired, _)
        | Exit::Discarded(DiscardReason::Retention) = exit
        {
            self.counters.expired += count;
            queue.counters_mut().expired += count;
        }
    }

    fn count_dropped(&mut self, queue: &mut Queue, reason: DiscardReason, count: u64) {
        self.count_discards_of(|| queue.subject(), reason, count);
        self.counters.dropped += count;
        queue.counters_mut().dropped += count;
        if matches!(reason, DiscardReason::DeadLetterUnroutable | DiscardReason::DeadLetterCycle) {
            // Requested, but recorded for the finding that names the queue.
            if reason.author() != Author::Nobody {
                self.record_loss(Loss::new(queue.subject(), LossReason::Discarded(reason), count));
            }
            let rare = queue.rare_mut();
            rare.lost_dead_letters += count;
            let total = rare.lost_dead_letters;
            if total.is_power_of_two() {
                let (vhost, queue) = (Arc::clone(&queue.vhost), Arc::clone(&queue.def.name));
                self.warnings.push(Warning::NoDeadLetterTarget { vhost, queue, total });
            }
        }
    }

    /// Counts the messages of a queue that is being deleted, in whatever state they are.
    pub(crate) fn count_deleted(&mut self, queue: &Queue) {
        let count = queue.messages();
        let reason = if queue.rare().is_some_and(|rare| rare.has_expired) {
            if count > 0 && queue.is_durable() && Internal::of(&queue.def).is_none() {
                let (vhost, queue) = queue.full_name();
                self.warnings.push(Warning::QueueExpired { vhost, queue, messages: count });
            }
            DiscardReason::QueueExpired
        } else if queue.rare().is_some_and(|rare| rare.is_evicted) {
            DiscardReason::SessionEvicted
        } else if queue.was_released() {
            DiscardReason::SessionEnded
        } else {
            DiscardReason::QueueDeleted
        };
        self.count_discards_of(|| queue.subject(), reason, count);
    }
}
