//! Dropping or dead-lettering runs of messages, from the head of a queue or wherever they are.

use isthmus_model::{DeathReason, Overflow, QueueId, Sequence, Time};

use super::{Cause, DeadLetters};
use crate::dispatcher::advisories::Fate;
use crate::dispatcher::queues::Exit;
use crate::dispatcher::routing::Origin;
use crate::{Ledger, MessageRun, Part};

/// Messages that are dead-lettered in one step, to bound a turn.
pub(super) const MOVES_MAX: u64 = 64;

impl DeadLetters<'_> {
    /// Drops or dead-letters up to `len` messages from the head of the queue: of the highest
    /// priority that is not above `priority`. Returns how many it took, which may be fewer; `None` if
    /// a page must be read first. `moves` says whether any of them is dead-lettered.
    pub(super) fn drop_from_front(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        priority: u8,
        len: u64,
        reason: DeathReason,
        moves: bool,
    ) -> Option<u64> {
        let queue = self.queues.get(id)?;
        let range = queue.ready.peek_up_to(priority)?;
        let len = if moves { len.min(MOVES_MAX) } else { len };
        let Some(mut part) = queue.find(ledger, range.first, range.len.min(len)) else {
            panic!("queue {id}: message {} is ready and nowhere", range.first);
        };
        if moves {
            part = Part::Here(self.queues.fetch(id, part)?);
        }
        if !moves {
            // Finding each run takes time, however long it is.
            self.turn.budget.add_steps(1);
        }
        let queue = self.queues.get_mut(id)?;
        queue.ready.take(range.priority, part.len());
        queue.ready_bytes -= part.body_bytes();
        match &part {
            Part::Here(run) if moves => self.discard(id, run, reason),
            _ => self.drop_range(id, part.first(), part.len(), reason),
        }
        Some(part.len())
    }

    /// Drops messages that are neither ready nor checked out.
    fn drop_range(&mut self, id: QueueId, first: Sequence, len: u64, why: DeathReason) {
        let removal = Exit::Dropped(why, why.into()).of(id, first, len);
        self.queues.remove_messages(self.turn, self.stats, removal);
    }

    /// Whether any message of `run` is dead-lettered or parked when it leaves its queue for this cause.
    pub(super) fn dead_letters_any(&self, id: QueueId, run: &MessageRun, cause: Cause) -> bool {
        self.queues.get(id).is_some_and(|queue| {
            queue.has_target_for(cause) || self.parks_without_target(queue, cause, run.enqueued_at)
        }) || self.fallback_takes(id, run, cause)
    }

    /// Drops or dead-letters messages that are neither ready nor checked out.
    pub(crate) fn discard(&mut self, id: QueueId, run: &MessageRun, cause: impl Into<Cause>) {
        let cause = cause.into();
        if cause.reason() == DeathReason::Expired {
            self.stats.note_messages(self.queues, id, run, Fate::Expired);
        }
        self.drop_or_move(id, run, cause);
    }

    /// As [`DeadLetters::discard`], without repeating the advisory.
    pub(super) fn drop_or_move(&mut self, id: QueueId, run: &MessageRun, cause: Cause) {
        if !self.dead_letters_any(id, run, cause) {
            return self.drop_range(id, run.first, u64::from(run.len), cause.reason());
        }
        for i in 0..run.len {
            let one = MessageRun {
                first: run.first + u64::from(i),
                len: 1,
                record: run.record + i,
                ..run.clone()
            };
            let from = match self.queues.get(id) {
                Some(queue) if queue.volatile().run(one.first).is_some() => Origin::Memory,
                _ => Origin::Log,
            };
            self.dead_letter(id, &one, from, cause);
        }
    }

    /// Drops or dead-letters messages from the head while a queue with `drop-head` is over its limits.
    /// A queue that refuses publishes keeps all that it has confirmed, even if requeued messages
    /// exceed the limits.
    pub(crate) fn drop_overflow(&mut self, ledger: &Ledger, id: QueueId) {
        loop {
            let Some(queue) = self.queues.get(id) else { return };
            let options = queue.options();
            if options.overflow != Overflow::DropHead {
                return;
            }
            if self.turn.is_budget_spent() {
                return self.queues.postpone_queue(id);
            }
            let moves = queue.has_dead_letter_target();
            let excess = options.length_max.map_or(0, |max| queue.ready.len().saturating_sub(max));
            let bytes_over = options.bytes_max.is_some_and(|max| queue.ready_bytes > max);
            let excess = excess.max(u64::from(bytes_over && !queue.ready.is_empty()));
            if excess == 0 || !self.queues.may_discard(self.turn, id) {
                return;
            }
            let step = if moves { 1 } else { excess };
            if self.evict_qos0(id, step) || self.evict_newest(ledger, id, step) {
                continue;
            }
            let reason = DeathReason::MaxLength;
            if self.drop_from_front(ledger, id, u8::MAX, excess, reason, moves).is_none() {
                return;
            }
            // The new head may have expired, or need a timer.
            self.expire_front(ledger, id);
        }
    }

    /// Drops or dead-letters messages that are neither ready nor delivered any more. Those whose page
    /// must be read first follow once it is.
    pub(crate) fn discard_range(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        first: Sequence,
        len: u64,
        cause: impl Into<Cause>,
    ) {
        let cause = cause.into();
        let (mut at, end) = (first, first + len);
        while at < end {
            let Some(queue) = self.queues.get(id) else { return };
            if !queue.has_target_for(cause)
                && !self.has_fallback(queue, cause)
                && !self.parks_without_target(queue, cause, Time(0))
            {
                return self.drop_range(id, at, end - at, cause.reason());
            }
            let Some(part) = queue.find(ledger, at, end - at) else {
                panic!("queue {id}: message {at} is to leave and nowhere");
            };
            let (from, to) = (part.first(), part.end());
            match self.queues.fetch(id, part) {
                Some(run) => {
                    at = run.end();
                    self.discard(id, &run, cause);
                }
                None => {
                    at = to;
                    if let Some(queue) = self.queues.get_mut(id) {
                        queue.rare_mut().awaiting_pages.push_back((from, to - from, cause));
                    }
                }
            }
        }
    }

    /// Drops or dead-letters messages that have waited for their page.
    pub(crate) fn discard_awaiting_pages(&mut self, ledger: &Ledger, id: QueueId) {
        let Some(queue) = self.queues.get_mut(id) else { return };
        if queue.rare().is_none_or(|rare| rare.awaiting_pages.is_empty()) {
            return;
        }
        for (first, len, cause) in std::mem::take(&mut queue.rare_mut().awaiting_pages) {
            self.discard_range(ledger, id, first, len, cause);
        }
    }
}
