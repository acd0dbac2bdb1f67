//! `federation.dead-letters`: the last resort for messages that may have crossed a link.
//!
//! Their publisher got its confirm from another broker, which knows neither this broker's dead-letter
//! targets nor its full queues.

use std::sync::Arc;

use isthmus_model::internal::LINK_DEAD_LETTERS;
use isthmus_model::loss::{Loss, LossReason};
use isthmus_model::{DiscardReason, QueueId};

use super::{Cause, DeadLetters};
use crate::MessageRun;
use crate::dispatcher::routing::Origin;

/// The messages and bytes up to which it takes copies for full queues. A subscriber that never returns
/// must not fill the disk.
const DIVERTED_MAX: (u64, u64) = (1_000_000, 1 << 30);

impl DeadLetters<'_> {
    /// Dead-letters a link's message that a full queue has refused, and tells the link.
    pub(crate) fn divert(&mut self, id: QueueId, run: &MessageRun) {
        let dropped_before = self.stats.counters.dropped;
        self.dead_letter(id, run, Origin::Publisher, Cause::FullForLink);
        self.stats.update_queue(self.turn, self.queues, id);
        if let (Some(halt), Some(queue)) = (run.batch.marks.halt(), self.queues.get(id)) {
            let is_discarded = self.stats.counters.dropped > dropped_before;
            halt.count_diverted(Arc::clone(&queue.def.name), is_discarded);
            if is_discarded {
                self.stats.record_loss(Loss::new(queue.subject(), LossReason::LinkQueueFull, 1));
            }
        }
    }

    /// Whether it takes a dead letter that would otherwise be discarded for the reason `why`.
    pub(super) fn link_fallback_takes(
        &self,
        id: QueueId,
        run: &MessageRun,
        cause: Cause,
        why: DiscardReason,
    ) -> bool {
        let Some(queue) = self.queues.get(id) else { return false };
        let (vhost, def) = (&queue.vhost, &queue.def);
        let entry = self.catalog.topology().queue(vhost, LINK_DEAD_LETTERS).ok();
        let fallback = entry.and_then(|entry| self.queues.get(entry.id));
        if fallback.is_some_and(|fallback| {
            !fallback.is_durable() || !fallback.has_room_for_all(1, run.body_bytes())
        }) {
            return false;
        }
        if cause == Cause::FullForLink {
            let (len, bytes) = fallback.map_or((0, 0), |fallback| fallback.waiting());
            // Copies for temporary subscribers would flood the queue.
            return queue.is_durable() && len < DIVERTED_MAX.0 && bytes < DIVERTED_MAX.1;
        }
        // Messages can expire before a new leader's links start, so this relies on stored settings.
        let has_links = || {
            queue.policies().definition().is_some_and(|policy| policy.upstreams.is_some())
                || self.catalog.policies().mesh.shares(vhost, &def.name)
        };
        why == DiscardReason::DeadLetterUnroutable && has_links() && def.is_federable()
    }
}
