//! Deletes messages in any state, including in flight: those past the retention period, or all
//! messages of a queue.

use std::time::Duration;

use isthmus_model::{DiscardReason, QueueId, Sequence, Time};

use super::Deliverer;
use crate::dispatcher::dead_letters::Cause;
use crate::dispatcher::queues::{Exit, IN_DOUBT, Queue};
use crate::{Ledger, Part};

/// Runs of messages that are looked at for their age in one go.
const LOOKED_AT_ONCE: usize = 1000;

/// A queue is looked through once in a hundredth of the time that its messages are kept, so that one
/// removal is for many, and at least once in this time.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The pause before another look at messages that are being parked.
const PARKING_PAUSE: Duration = Duration::from_millis(100);

/// How long the messages of a queue are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Retention {
    pub(crate) ms: u64,
    /// When they are next looked at, in log time.
    next_at: Time,
    /// Where that goes on if it was begun: what lies before is deleted, though the log may not say
    /// so yet.
    looked_upto: Sequence,
}

impl Retention {
    pub(crate) fn new(ms: u64) -> Retention {
        Retention { ms, next_at: Time(0), looked_upto: 0 }
    }
}

/// Which messages of a queue are too old.
struct Old {
    /// Those below this sequence.
    end: Sequence,
    /// When the first came that is not; [`Time::NEVER`] if there is none.
    next: Time,
    /// Whether there may be more of them.
    are_more: bool,
}

impl Old {
    /// Messages from `first` on, which came at `since`, are left: they are younger than `until`, or
    /// for a later look.
    fn leave_from(&mut self, first: Sequence, since: Time, until: Time) {
        self.end = self.end.min(first);
        if since > until {
            self.next = self.next.min(since);
        } else {
            self.are_more = true;
        }
    }
}

impl Deliverer<'_> {
    /// Deletes messages that are older than their queue keeps them, taken or not.
    pub(crate) fn delete_old(&mut self, ledger: &Ledger, id: QueueId) {
        let now = self.turn.clock.log;
        let retention = self.queues.get(id).and_then(|queue| queue.rare()?.retention);
        let Some(Retention { ms, next_at, looked_upto }) = retention else { return };
        if now < next_at {
            return self.queues.serve_by(id, next_at);
        }
        let age = Duration::from_millis(ms);
        let until = Time(now.0.saturating_sub(Time::from_millis(ms).0));
        if !self.park_old(ledger, id, until) {
            return;
        }
        // The queue is served again once the page is read that comes next.
        let Some(old) = self.find_old(ledger, id, looked_upto, until) else { return };
        let exit = Exit::Discarded(DiscardReason::Retention);
        let (_, is_all) = self.drop_some_below(ledger, id, old.end, exit, false);
        let retention = if !is_all || old.are_more {
            self.queues.postpone_queue(id);
            Retention { ms, next_at, looked_upto: if is_all { old.end } else { looked_upto } }
        } else {
            // Messages that are on their way back were left.
            let rare = self.queues.get(id).and_then(|queue| queue.rare());
            let are_back_soon = rare.is_some_and(|rare| rare.returning > 0);
            let next = if are_back_soon { now } else { old.next.min(now) + age };
            let next_at = next.max(now + (age / 100).min(PAUSE_MAX));
            self.queues.serve_by(id, next_at);
            Retention { ms, next_at, looked_upto: 0 }
        };
        if let Some(queue) = self.queues.get_mut(id) {
            queue.rare_mut().retention = Some(retention);
        }
    }

    /// Parks the messages that have arrived until `until`, if a wrong clock may have aged them. Returns
    /// whether none of them is left. Otherwise the queue is served again.
    fn park_old(&mut self, ledger: &Ledger, id: QueueId, until: Time) -> bool {
        let Some(before) = self.turn.time_jump.as_ref().map(|jump| jump.start) else { return true };
        if !self.dead_letters().parks_past_retention(id) {
            return true;
        }
        let Some(old) = self.find_old(ledger, id, 0, until.min(before)) else { return false };
        let Some(queue) = self.queues.get(id) else { return false };
        let first = ledger.queue(id).and_then(|stored| stored.runs.first_from(0));
        if first.is_none_or(|first| first >= old.end) {
            return true;
        }
        // They stay in the ledger until their moves are committed, so this may look at them again.
        let mut next = self.turn.clock.log + PARKING_PAUSE;
        if queue.rare().is_none_or(|rare| rare.awaiting_pages.is_empty())
            && self.queues.may_move_from(self.turn, id)
        {
            let park = |this: &mut Self, first, len| {
                this.dead_letters().discard_range(ledger, id, first, len, Cause::Retention);
            };
            if self.remove_some_below(ledger, id, old.end, false, park).0 > 0 {
                next = self.turn.clock.log;
            }
        }
        self.queues.serve_by(id, next);
        false
    }

    /// The first messages from `from` on that came until `until`; `None` if a page must be read
    /// first.
    ///
    /// Each is looked at: dead letters keep their age, so that a message can be younger than those
    /// behind it, and of a page only the time of its oldest message is known.
    fn find_old(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        from: Sequence,
        until: Time,
    ) -> Option<Old> {
        let queue = self.queues.get(id)?;
        let mut old = Old { end: queue.next, next: Time::NEVER, are_more: false };
        for (looked_at, part) in queue.volatile().iter_from(from).enumerate() {
            let since = part.enqueued_from();
            if since > until || looked_at >= LOOKED_AT_ONCE {
                old.leave_from(part.first(), since, until);
                break;
            }
        }
        let logged = ledger.queue(id).map(|queue| queue.runs.iter_from(from));
        let mut looked_at = 0;
        for part in logged.into_iter().flatten() {
            let since = part.enqueued_from();
            if since > until || looked_at >= LOOKED_AT_ONCE {
                old.leave_from(part.first(), since, until);
                break;
            }
            let Part::Paged(paged) = part else {
                looked_at += 1;
                continue;
            };
            for stretch in paged.parts() {
                let mut at = stretch.first;
                while let Some(rest) = stretch.part(at, u64::MAX) {
                    let Some(run) = self.queues.fetch(id, Part::Paged(rest)) else {
                        self.queues.read_ahead_from(ledger, id, at);
                        old.leave_from(at, since, until);
                        return (looked_at > 0).then_some(old);
                    };
                    if run.enqueued_at > until {
                        old.leave_from(at, run.enqueued_at, until);
                        return Some(old);
                    }
                    looked_at += 1;
                    at = run.end();
                }
            }
        }
        Some(old)
    }

    /// Deletes messages below `end`, including those in flight, within the turn's budget unless
    /// `all_at_once`. Uncommitted ones are skipped. Returns the count, and whether no others
    /// remain.
    pub(super) fn drop_some_below(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        end: Sequence,
        exit: Exit,
        all_at_once: bool,
    ) -> (u64, bool) {
        let remove = |this: &mut Self, first, len| {
            this.queues.remove_messages(this.turn, this.stats, exit.of(id, first, len));
        };
        let mut count = 0;
        while (all_at_once || !self.turn.is_budget_spent())
            && let Some(sequence) =
                self.queues.get_mut(id).and_then(|it| it.pop_held_dead_letter(end))
        {
            self.turn.budget.add_steps(1);
            count += 1;
            remove(self, sequence, 1);
        }
        let (others, is_all) = self.remove_some_below(ledger, id, end, all_at_once, remove);
        (count + others, is_all)
    }

    /// The same without held dead letters. `remove` gets each range once it has no state any more.
    fn remove_some_below(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        end: Sequence,
        all_at_once: bool,
        remove: impl Fn(&mut Self, Sequence, u64),
    ) -> (u64, bool) {
        let (mut count, mut hidden_from) = (0, 0);
        loop {
            if self.turn.is_budget_spent() && !all_at_once {
                return (count, false);
            }
            let Some(queue) = self.queues.get_mut(id) else { return (count, true) };
            self.turn.budget.add_steps(1);
            if let Some(range) = queue.ready.peek_below(end) {
                let Some(part) = queue.find(ledger, range.first, range.len) else {
                    panic!("queue {id}: message {} is ready and nowhere", range.first);
                };
                queue.ready.take(range.priority, part.len());
                queue.ready_bytes -= part.body_bytes();
                count += part.len();
                remove(self, range.first, part.len());
                continue;
            }
            let leased = queue.leased_if_any();
            let hidden = leased.and_then(|leased| {
                // What a prepared transaction has consumed must be there for its rollback.
                let run = loop {
                    let run = leased.hidden.next_from(hidden_from).filter(|run| run.first < end)?;
                    if run.lease != IN_DOUBT {
                        break run;
                    }
                    hidden_from = run.end();
                };
                leased.hidden.take_out(run.first, run.len.min(end - run.first)).pop()
            });
            if let Some(run) = hidden {
                count += run.len;
                remove(self, run.first, run.len);
                continue;
            }
            let checkouts = queue.checkouts.as_mut();
            let held = checkouts.and_then(|checkouts| {
                let (first, len) = checkouts.next_from(0).filter(|(first, _)| *first < end)?;
                checkouts.take_any(first, len.min(end - first)).pop()
            });
            let Some(held) = held else { return (count, true) };
            count += u64::from(held.len);
            self.consumer_manager().refund_credit(id, &held);
            remove(self, held.first, held.len.into());
        }
    }
}

impl Queue {
    /// A message comes in that was in another queue since `since`, and is as old here.
    pub(crate) fn note_age(&mut self, since: Time) {
        if self.rare().is_some()
            && let Some(retention) = &mut self.rare_mut().retention
        {
            let too_old_at = since + Duration::from_millis(retention.ms);
            retention.next_at = retention.next_at.min(too_old_at);
        }
    }
}
