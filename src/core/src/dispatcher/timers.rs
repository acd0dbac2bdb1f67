//! Timers: messages and queues that expire, leases and credit that run out.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use isthmus_model::{DeathReason, QueueId, Time};

use super::Dispatcher;
use crate::{Ledger, MessageRun, Part};

/// When which queue is to be served. An outdated timer does no harm: the queue is served and nothing
/// is due.
#[derive(Debug, Default)]
pub(super) struct Timers {
    /// In log time: the message at the head of the queue may have expired.
    expiry: BinaryHeap<Reverse<(Time, QueueId)>>,
    /// In monotonic time: credit is given up, a lease runs out, or the queue itself expires.
    other: BinaryHeap<Reverse<(Time, QueueId)>>,
}

impl Timers {
    /// Serves a queue at log time `at`, when the message at its head expires.
    pub(super) fn expiry_at(&mut self, at: Time, queue: QueueId) {
        self.expiry.push(Reverse((at, queue)));
    }

    /// Serves a queue at monotonic time `at`; never, if that is [`Time::NEVER`].
    pub(super) fn wake_at(&mut self, at: Time, queue: QueueId) {
        if at != Time::NEVER {
            self.other.push(Reverse((at, queue)));
        }
    }
}

impl Dispatcher {
    /// The monotonic time at which the dispatcher wants a turn even if nothing comes in;
    /// [`Time::NEVER`] if it wants none.
    pub fn next_timeout(&self) -> Time {
        let is_reading_pages = self.pages_awaited() > 0;
        if self.agenda.is_due(is_reading_pages)
            || self.policy_round.is_under_way()
            || self.has_remains()
            || !self.dying.is_empty()
        {
            return self.clock.monotonic;
        }
        let expiry = self.timers.expiry.peek().map_or(Time::NEVER, |Reverse((at, _))| *at);
        let expiry = match expiry.min(self.retained.next_expiry()) {
            Time::NEVER => Time::NEVER,
            at => self.clock.monotonic + at.since(self.clock.log),
        };
        let takes = self.takes.next_end();
        let other = self.timers.other.peek().map_or(Time::NEVER, |Reverse((at, _))| *at);
        let clients = match self.clients.next_due() {
            Time::NEVER => Time::NEVER,
            at => self.clock.monotonic + at.since(self.clock.log),
        };
        expiry.min(other).min(clients).min(takes)
    }

    /// Marks the queues whose time has come. If too many leases or queues end at once, the rest does with
    /// the next turn.
    pub(super) fn fire_timers(&mut self, ledger: &Ledger) {
        while let Some(Reverse((at, queue))) = self.timers.expiry.peek().copied()
            && at <= self.clock.log
        {
            self.timers.expiry.pop();
            if let Some(q) = self.queues.get_mut(&queue)
                && q.timer_at == at
            {
                q.timer_at = Time::NEVER;
            }
            self.mark_dirty(queue);
        }
        while !self.has_gathered_enough()
            && let Some(Reverse((at, queue))) = self.timers.other.peek().copied()
            && at <= self.clock.monotonic
        {
            self.timers.other.pop();
            if !self.expire_leases(ledger, queue) {
                self.timers.wake_at(at, queue);
            }
            self.delete_if_unused(queue);
            self.mark_dirty(queue);
        }
    }

    /// Drops or dead-letters expired messages at the head of the queue, and sets the timer for the
    /// next. Like RabbitMQ, it looks at the head only: a message that expires behind one that does not
    /// stays until it gets there, so a long queue needs no scan. Each priority has a head of its own.
    /// In a queue that a lasting session holds, requeued messages do not expire: their delivery is
    /// repeated when the client is back.
    ///
    /// Returns whether the first message may be delivered: not if expired ones are left there.
    pub(super) fn expire_front(&mut self, ledger: &Ledger, id: QueueId) -> bool {
        let mut priority = u8::MAX;
        let goes_on = self.clients.lasting.is_held(id);
        loop {
            if self.has_gathered_enough() {
                self.postpone_queue(id);
                return false;
            }
            let Some(queue) = self.queues.get_mut(&id).filter(|q| q.can_expire) else {
                return true;
            };
            let Some(range) = queue.ready.peek_up_to(priority) else { return true };
            if goes_on && range.returned() {
                let Some(lower) = range.priority.checked_sub(1) else { return true };
                priority = lower;
                continue;
            }
            let Some(part) = queue.find(ledger, range.first, range.len) else { return true };
            let ttl_ms = queue.options().message_ttl_ms;
            let now = self.clock.log;
            let is_new = part.first() >= queue.new_from;
            // A delivery needs the page, too.
            let Some((at, expired)) = self.expired(id, part, ttl_ms, now) else { return true };
            let Some(queue) = self.queues.get_mut(&id) else { return true };
            let Some(expired) = expired.filter(|_| !is_new) else {
                if !is_new && at < queue.timer_at {
                    queue.timer_at = at;
                    self.timers.expiry_at(at, id);
                }
                let Some(lower) = range.priority.checked_sub(1) else { return true };
                priority = lower;
                continue;
            };
            let reason = DeathReason::Expired;
            let moves = self.dead_letters_any(id, &expired, reason.into());
            if moves && !self.may_move_from(id) {
                let front = self.queues.get(&id).and_then(|queue| queue.ready.peek());
                return front.is_some_and(|front| front.priority != range.priority);
            }
            let taken =
                self.drop_from_front(ledger, id, priority, expired.len.into(), reason, moves);
            let Some(taken) = taken else { return true };
            self.counters.expired += taken;
            if let Some(queue) = self.queues.get_mut(&id) {
                queue.counters_mut().expired += taken;
            }
        }
    }

    /// When the first message of a part expires (or a time before), and which messages from there
    /// on have expired by `now`. A page is read only once something in it may have expired; `None` if
    /// it must be read first.
    fn expired(
        &mut self,
        id: QueueId,
        part: Part,
        ttl_ms: Option<u64>,
        now: Time,
    ) -> Option<(Time, Option<MessageRun>)> {
        if let Part::Paged(paged) = &part {
            let from = paged.expires_from(ttl_ms);
            if from > now {
                return Some((from, None));
            }
        }
        let run = self.fetch(id, part)?;
        let expired = (0..run.len).take_while(|i| run.expires_at(*i, ttl_ms) <= now).count();
        Some((
            run.expires_at(0, ttl_ms),
            (expired > 0).then_some(MessageRun { len: expired as u32, ..run }),
        ))
    }

    /// A queue is used: if it expires when unused, its time begins anew.
    pub(super) fn mark_used(&mut self, id: QueueId) {
        let now = self.clock.monotonic;
        let Some(queue) = self.queues.get_mut(&id) else { return };
        let Some(expires_ms) = queue.options().expires_ms else { return };
        let expiry = queue.rare_mut().expiry.get_or_insert_default();
        expiry.used_at = now;
        // One timer for each queue, however often it is used; it is set anew when it runs out.
        if expiry.timer_at == Time::NEVER {
            expiry.timer_at = now + Duration::from_millis(expires_ms);
            self.timers.wake_at(expiry.timer_at, id);
        }
    }

    /// Deletes a queue that was unused for its whole expiry time.
    fn delete_if_unused(&mut self, id: QueueId) {
        let now = self.clock.monotonic;
        let Some(queue) = self.queues.get_mut(&id) else { return };
        let Some(expires_ms) = queue.options().expires_ms else { return };
        let is_waited_for = queue.leased().is_some_and(|leased| !leased.takers.is_empty());
        let is_used =
            !queue.consumers.is_empty() || is_waited_for || self.clients.lasting.is_held(id);
        let expiry = queue.rare_mut().expiry.as_mut();
        let Some(expiry) = expiry.filter(|e| e.timer_at <= now) else { return };
        let due = expiry.used_at + Duration::from_millis(expires_ms);
        if !is_used && due <= now {
            queue.rare_mut().has_expired = true;
            self.let_die(id);
            return;
        }
        // While it has consumers or is held, no timer is needed: the end of that counts as a use.
        expiry.timer_at = if is_used { Time::NEVER } else { due };
        self.timers.wake_at(expiry.timer_at, id);
    }
}
