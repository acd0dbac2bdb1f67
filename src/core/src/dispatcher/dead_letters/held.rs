//! Dead letters that wait in their source queue until they can be moved, because of
//! `dead-letter-strategy: at-least-once`, full disks, or an upgrade that parking waits for.
//!
//! Nothing is logged for them. After a restart or failover they are ordinary messages again.

use std::collections::VecDeque;
use std::time::Duration;

use isthmus_model::jms::DEAD_LETTER_QUEUE;
use isthmus_model::{QueueId, Sequence, Time};

use super::{Cause, DeadLetters};
use crate::dispatcher::queues::Queue;
use crate::{Ledger, MessageRun};

/// The shortest and the longest pause between two rounds of retries, in milliseconds. Within these it
/// is one millisecond per message, so that retries take a small share of the CPU.
const PAUSE_MS: (u64, u64) = (1000, 180_000);

/// The waiting dead letters of one queue.
#[derive(Debug, Default)]
pub(crate) struct HeldDeadLetters {
    /// Each with the size of its body.
    messages: VecDeque<(Sequence, u64, Cause)>,
    bytes: u64,
    /// How many are left to retry in this round.
    due: usize,
    /// When the next round begins, in log time.
    next_round: Time,
}

impl Queue {
    /// Whether it holds a dead letter that its exchange routes to no queue.
    pub(crate) fn holds_unroutable(&self, cause: Cause) -> bool {
        // The fallback for poison messages has no fallback itself.
        self.rare().is_some_and(|rare| rare.at_least_once)
            || cause == Cause::Poison && &*self.def.name == DEAD_LETTER_QUEUE
    }

    /// How many dead letters it holds, and the bytes of their bodies.
    pub(crate) fn held_dead_letters(&self) -> (u64, u64) {
        let held = self.rare().and_then(|rare| rare.held_dead_letters.as_deref());
        held.map_or((0, 0), |held| (held.messages.len() as u64, held.bytes))
    }

    /// Takes out the next dead letter that it holds, if its sequence is below `end`.
    pub(crate) fn pop_held_dead_letter(&mut self, end: Sequence) -> Option<Sequence> {
        self.rare()?;
        let held = self.rare_mut().held_dead_letters.as_mut()?;
        let (sequence, bytes, _) = held.messages.pop_front_if(|next| next.0 < end)?;
        held.bytes -= bytes;
        held.due = held.due.saturating_sub(1);
        Some(sequence)
    }
}

impl DeadLetters<'_> {
    /// Keeps one message, which is neither ready nor checked out, for a later attempt.
    pub(super) fn hold_dead_letter(&mut self, id: QueueId, run: &MessageRun, cause: Cause) {
        self.turn.budget.add_steps(2);
        let Some(queue) = self.queues.get_mut(id) else { return };
        // Its consumers will not get it, so it must not keep new work out.
        queue.release_keys(run.first, 1);
        let held = queue.rare_mut().held_dead_letters.get_or_insert_default();
        held.messages.push_back((run.first, run.body_bytes(), cause));
        held.bytes += run.body_bytes();
        let at = held.next_round;
        self.queues.serve_by(id, at);
    }

    /// Retries as many dead letters as one turn may, if their round has come.
    pub(crate) fn retry_dead_letters(&mut self, ledger: &Ledger, id: QueueId) {
        while let Some(queue) = self.queues.get_mut(id)
            && let Some(held) = &mut queue.rare_mut().held_dead_letters
        {
            let Some(&(sequence, _, cause)) = held.messages.front() else {
                queue.rare_mut().held_dead_letters = None;
                return;
            };
            if held.due == 0 {
                let at = held.next_round;
                if self.turn.clock.log < at {
                    return self.queues.serve_by(id, at);
                }
                held.due = held.messages.len();
                let pause_ms = (held.due as u64).clamp(PAUSE_MS.0, PAUSE_MS.1);
                held.next_round = self.turn.clock.log + Duration::from_millis(pause_ms);
            }
            let Some(part) = queue.find(ledger, sequence, 1) else {
                panic!("queue {id}: message {sequence} is held and nowhere");
            };
            if self.turn.is_budget_spent() {
                return self.queues.postpone_queue(id);
            }
            if !self.queues.may_discard(self.turn, id) {
                return;
            }
            let Some(run) = self.queues.fetch(id, part) else { return };
            if let Some(queue) = self.queues.get_mut(id) {
                queue.pop_held_dead_letter(Sequence::MAX);
            }
            self.drop_or_move(id, &run, cause);
        }
    }
}
