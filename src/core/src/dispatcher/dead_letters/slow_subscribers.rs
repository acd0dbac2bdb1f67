//! `pending-message-limit`: a slow subscriber loses its oldest messages. As in ActiveMQ, the persistent
//! ones are dead-lettered.

use isthmus_model::QueueId;

use super::discard::MOVES_MAX;
use super::{Cause, DeadLetters};
use crate::Ledger;

impl DeadLetters<'_> {
    /// Removes messages from the head while more than `max` are ready.
    pub(crate) fn evict_pending(&mut self, ledger: &Ledger, id: QueueId, max: u64) {
        while let Some(queue) = self.queues.get(id).filter(|queue| queue.ready.len() > max)
            && let Some(range) = queue.ready.peek()
        {
            if self.turn.is_budget_spent() {
                return self.queues.postpone_queue(id);
            }
            let len = range.len.min(queue.ready.len() - max).min(MOVES_MAX);
            let part = queue.find(ledger, range.first, len);
            let Some(run) = part.and_then(|part| self.queues.fetch(id, part)) else { return };
            if self.dead_letters_any(id, &run, Cause::SlowSubscriber)
                && !self.queues.may_move_from(self.turn, id)
            {
                return;
            }
            let Some(queue) = self.queues.get_mut(id) else { return };
            queue.ready.take(range.priority, run.len.into());
            queue.ready_bytes -= run.body_bytes();
            self.turn.budget.add_steps(1);
            self.discard(id, &run, Cause::SlowSubscriber);
        }
    }
}
