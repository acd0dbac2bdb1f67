//! Throttles moves between queues (dead letters and due delayed messages) by memory use.
//!
//! Like a published message, a moved one stays in memory until it is paged out. Moving a million at
//! once would block all publishers until paging caught up, so moves pause before that point.

use isthmus_model::jms::{DEAD_LETTER_QUEUE, Failure};
use isthmus_model::{Outcome, QueueId, Settlement};

use super::Queues;
use crate::dispatcher::turn::Turn;

impl Queues {
    /// What an outcome means for a message of this queue.
    #[inline]
    pub(crate) fn effective_outcome(&self, id: QueueId, outcome: Outcome) -> Outcome {
        let Outcome::DeadLetter(failure) = outcome else { return outcome };
        // A dead letter that fails again has nowhere to go, so it stays for other consumers.
        let Some(queue) = self.table.get(&id) else { return outcome };
        let is_last_stop = &*queue.def.name == DEAD_LETTER_QUEUE && !queue.has_dead_letter_target();
        match failure {
            Failure::Declined { .. } if queue.has_dead_letter_target() => Outcome::Reject,
            Failure::Declined { delivery_failed } => {
                Outcome::Modify { delivery_failed, undeliverable_here: true }
            }
            Failure::Undeliverable { delivery_failed } if is_last_stop => {
                Outcome::Modify { delivery_failed, undeliverable_here: true }
            }
            Failure::Poison | Failure::Duplicate if is_last_stop => {
                Outcome::Modify { delivery_failed: true, undeliverable_here: true }
            }
            _ => outcome,
        }
    }

    /// Whether a settlement may dead-letter its messages. Dropping them takes no memory, and need not
    /// wait.
    pub(crate) fn is_move(&self, settlement: &Settlement) -> bool {
        match self.effective_outcome(settlement.queue, settlement.outcome) {
            Outcome::Reject => self.moves_from(settlement.queue),
            Outcome::DeadLetter(_) => self.table.contains_key(&settlement.queue),
            _ => false,
        }
    }

    /// Whether messages that leave a queue without being accepted are moved.
    fn moves_from(&self, id: QueueId) -> bool {
        self.table
            .get(&id)
            .is_some_and(|queue| queue.delays.is_some() || queue.has_dead_letter_target())
    }

    /// Whether messages may leave a queue now other than by being accepted. If not, the queue is served
    /// again when they may.
    pub(crate) fn may_discard(&mut self, turn: &Turn, id: QueueId) -> bool {
        !self.moves_from(id) || self.may_move_from(turn, id)
    }

    /// As [`Queues::may_discard`], for messages that are known to be moved.
    pub(crate) fn may_move_from(&mut self, turn: &Turn, id: QueueId) -> bool {
        let may_move = turn.may_move();
        if !may_move {
            self.movers.insert(id);
        }
        may_move
    }

    /// Serves the queues again that wait to move messages.
    pub(crate) fn wake_movers(&mut self) {
        while let Some(queue) = self.movers.pop_first() {
            self.mark_dirty(queue);
        }
    }
}
