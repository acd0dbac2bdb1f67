//! Counting messages that are neither delivered nor dead-lettered.

use std::sync::Arc;

use isthmus_model::{DiscardReason, QueueId};

use super::{Stats, Warning};
use crate::dispatcher::queues::{Queue, Queues};

impl Stats {
    pub(crate) fn count_discards(&mut self, reason: DiscardReason, count: u64) {
        self.counters.discarded.add(reason, count);
    }

    pub(crate) fn count_duplicate(&mut self) {
        self.counters.deduplicated += 1;
        self.count_discards(DiscardReason::Duplicate, 1);
    }

    /// Counts messages that a dead-letter target would have saved.
    pub(crate) fn count_dropped(
        &mut self,
        queues: &mut Queues,
        id: QueueId,
        reason: DiscardReason,
        count: u64,
    ) {
        self.count_discards(reason, count);
        self.counters.dropped += count;
        let Some(queue) = queues.get_mut(id) else { return };
        queue.counters_mut().dropped += count;
        if matches!(reason, DiscardReason::DeadLetterUnroutable | DiscardReason::DeadLetterCycle) {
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
        let stats = queue.stats();
        let mut count = stats.ready + stats.unacked + stats.delayed + queue.pending;
        count += queue.delays.as_ref().map_or(0, |delays| delays.count());
        if let Some(rare) = queue.rare() {
            count += rare.awaiting_pages.iter().map(|(_, len, _)| len).sum::<u64>();
        }
        let reason = if queue.rare().is_some_and(|rare| rare.has_expired) {
            DiscardReason::QueueExpired
        } else if queue.was_released() {
            DiscardReason::SessionEnded
        } else {
            DiscardReason::QueueDeleted
        };
        self.count_discards(reason, count);
    }
}
