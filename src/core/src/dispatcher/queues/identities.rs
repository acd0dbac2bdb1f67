//! The identities of enqueued messages, by which a queue recognises a repeated request.

use std::time::Duration;

use isthmus_model::{QueueId, Time};

use super::Queues;
use super::effects::QueueEffect;
use crate::answers::Answer;
use crate::dedup::{DedupKey, DedupScope};
use crate::dispatcher::turn::Turn;
use crate::{Fact, Ledger};

/// Identities that are forgotten at a time.
const FORGOTTEN_AT_ONCE: usize = 1000;

/// Identities are forgotten once in this time, so that one fact is for many.
const PAUSE: Duration = Duration::from_secs(1);

/// As long is waited where many are left to forget.
const SHORT_PAUSE: Duration = Duration::from_millis(5);

impl Queues {
    /// The answer to an earlier message with this key, committed or not.
    pub(crate) fn known_answer(
        &self,
        turn: &Turn,
        ledger: &Ledger,
        id: QueueId,
        key: &DedupKey,
    ) -> Option<Answer> {
        let now = turn.clock.log;
        let leased = self.table.get(&id)?.leased();
        let recent = leased.and_then(|leased| leased.answers.get(key, now));
        let is_forgetting = leased.is_some_and(|leased| leased.forgetting > 0);
        let known = || ledger.answers().get(&DedupScope::Queue(id))?.get(key, now);
        recent.or_else(|| known().filter(|_| !is_forgetting)).copied()
    }

    /// How many identities a queue remembers.
    pub(crate) fn identities(&self, ledger: &Ledger, id: QueueId) -> usize {
        let leased = self.table.get(&id).and_then(|queue| queue.leased());
        let logged = ledger.answers().get(&DedupScope::Queue(id));
        leased.map_or(0, |leased| leased.answers.len()) + logged.map_or(0, |known| known.len())
    }

    /// Forgets identities whose time is over, some at a time.
    pub(crate) fn forget_answers(&mut self, turn: &mut Turn, ledger: &Ledger, id: QueueId) {
        let now = turn.clock.log;
        let Some(leased) = self.table.get_mut(&id).and_then(|queue| queue.leased_if_any()) else {
            return;
        };
        if now < leased.forgets_at {
            let at = leased.forgets_at;
            return self.serve_by(id, at);
        }
        let (mut next, mut is_enough) = (leased.answers.next_end(), true);
        if let Some((until, count)) = leased.answers.some_end_by(now, FORGOTTEN_AT_ONCE) {
            leased.answers.forget_until(until);
            is_enough = count < FORGOTTEN_AT_ONCE;
        }
        if let Some(known) = ledger.answers().get(&DedupScope::Queue(id)) {
            next = next.min(known.next_end());
            if let Some((until, count)) = known.some_end_by(now, FORGOTTEN_AT_ONCE) {
                let of = DedupScope::Queue(id);
                turn.proposals.add(Fact::ForgetAnswers { of, until }, 64);
                is_enough &= count < FORGOTTEN_AT_ONCE;
            }
        }
        if next != Time::NEVER {
            let next = next.max(now + if is_enough { PAUSE } else { SHORT_PAUSE });
            leased.forgets_at = next;
            self.serve_by(id, next);
        }
    }

    /// Forgets every identity.
    pub(crate) fn forget_all_answers(&mut self, turn: &mut Turn, ledger: &Ledger, id: QueueId) {
        let Some(queue) = self.table.get_mut(&id) else { return };
        let of = DedupScope::Queue(id);
        let leased = queue.leased_mut();
        // Those that are on their way into the log are forgotten there, too.
        if leased.answers.is_empty() && !ledger.answers().contains_key(&of) {
            return;
        }
        leased.answers.forget_until(Time::NEVER);
        if queue.is_durable() {
            queue.leased_mut().forgetting += 1;
            turn.proposals.add(Fact::ForgetAnswers { of, until: Time::NEVER }, 64);
            turn.proposals.after_next(QueueEffect::Forgotten { queue: id });
        }
    }
}
