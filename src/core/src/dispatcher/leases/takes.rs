//! One-shot receive requests ([`Take`]).
//!
//! The receiver is not a consumer: it has no credit, and its messages are not tied to a connection.
//! A lease hides them in their queue instead. If no message is available, the request waits without
//! polling. Waiting requests are served in arrival order, and before consumers, except that both
//! take turns under a delivery rate.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use isthmus_model::{
    CommandError, ConsumerId, Delivery, Event, IdMap, LeaseEpoch, QueueId, Reply, Sequence,
    SessionId, Take, Taken, Time, Token,
};

use super::LeaseManager;
use crate::dispatcher::delivery::{Found, Search};
use crate::dispatcher::queues::Attempt;
use crate::dispatcher::stats::is_polling;
use crate::dispatcher::turn::Effect;
use crate::leases::{Lease, LeasedRun};
use crate::{Fact, Ledger};

/// Messages of a queue that may be taken at a time, as in Amazon SQS.
const TAKEN_MAX: u64 = 120_000;

/// Messages in one answer at the most.
const MESSAGES_MAX: u32 = 1000;

/// Bytes of messages in one answer, beyond which no other message is added.
const BYTES_MAX: u64 = 4 << 20;

/// How long a request may be repeated.
const REPEATABLE: Duration = Duration::from_secs(300);

/// A session counts as a poller of a queue for its wait and its lease, and at least this long.
const POLLING_MIN: Duration = Duration::from_secs(60);

/// The lease under which a message is taken that only this leader knows. Its sequence may be given to
/// another message in a later term, which must not be deleted in its place. Others have even numbers.
fn of_this_term(epoch: LeaseEpoch) -> LeaseEpoch {
    LeaseEpoch(epoch.0 | 1)
}

/// Whether a message that was taken under `epoch` is gone with the term in which that was.
pub(super) fn is_lost(epoch: LeaseEpoch, term: u64) -> bool {
    epoch == of_this_term(epoch) && epoch < LeaseEpoch::new(term, 0)
}

/// A request that waits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiting {
    session: SessionId,
    token: Token,
    queue: QueueId,
    max: u32,
    lease_ms: u64,
    attempt: u64,
    /// How long it waits, in monotonic time.
    until: Time,
}

/// The requests that wait, of all queues.
#[derive(Debug, Default)]
pub(crate) struct Takes {
    /// The number of the latest.
    last: u64,
    waiting: IdMap<u64, Waiting>,
    by_name: BTreeMap<(SessionId, Token), u64>,
    /// Those for which nothing was there, by the end of their time.
    by_end: BTreeSet<(Time, u64)>,
}

impl Takes {
    fn add(&mut self, waiting: Waiting) -> u64 {
        self.last += 1;
        self.by_name.insert((waiting.session, waiting.token), self.last);
        self.waiting.insert(self.last, waiting);
        self.last
    }

    fn remove(&mut self, number: u64) -> Option<Waiting> {
        let waiting = self.waiting.remove(&number)?;
        self.by_name.remove(&(waiting.session, waiting.token));
        self.by_end.remove(&(waiting.until, number));
        Some(waiting)
    }

    /// When the time of the next is over, in monotonic time.
    pub(crate) fn next_end(&self) -> Time {
        self.by_end.first().map_or(Time::NEVER, |(end, _)| *end)
    }
}

impl LeaseManager<'_> {
    /// Takes messages, or lets the request wait for them.
    pub(crate) fn take(&mut self, ledger: &Ledger, id: SessionId, take: &Take) {
        let token = take.token;
        // Nobody would hear of the messages.
        if token == Token::SILENT || self.sessions.get(id).is_none_or(|s| s.has_left) {
            return;
        }
        let queue = match self.catalog.usable_queue(self.sessions, id, &take.queue) {
            Ok((queue, _)) => queue,
            Err(error) => return self.sessions.answer(self.turn, id, token, Err(error)),
        };
        self.queues.mark_used(self.turn, queue);
        let waiting = Waiting {
            session: id,
            token,
            queue,
            max: take.max.clamp(1, MESSAGES_MAX),
            lease_ms: take.lease_ms,
            attempt: take.attempt,
            until: self.turn.clock.monotonic + Duration::from_millis(take.wait_ms.into()),
        };
        if take.attempt != 0 && self.take_again(ledger, &waiting) {
            return;
        }
        let number = self.takes.add(waiting);
        if let Some(queue) = self.queues.get_mut(queue) {
            let (leased, now) = (queue.leased_mut(), self.turn.clock.monotonic);
            leased.takers.insert(number);
            let until =
                (waiting.until + Duration::from_millis(take.lease_ms)).max(now + POLLING_MIN);
            leased.pollers.note(id, until, is_polling(self.sessions, now));
        }
        self.queues.mark_dirty(queue);
    }

    /// Gives the same messages again to a request that is repeated, if none of them was changed since.
    fn take_again(&mut self, ledger: &Ledger, waiting: &Waiting) -> bool {
        let (id, now) = (waiting.queue, self.turn.clock.log);
        let leased = self.queues.get(id).and_then(|queue| queue.leased());
        let attempt = leased.and_then(|leased| leased.attempts.get(waiting.attempt, now));
        let Some(Attempt { epoch, runs, .. }) = attempt.cloned() else { return false };
        let Some(queue) = self.queues.get(id) else { return false };
        let is_held = |(first, len): &(u64, u64)| {
            let run = queue.leased().and_then(|leased| leased.hidden.next_from(*first));
            run.is_some_and(|run| {
                run.first == *first
                    && run.len >= *len
                    && of_this_term(run.lease.epoch) == of_this_term(epoch)
            })
        };
        if !runs.iter().all(is_held) {
            return false;
        }
        let mut found = Vec::new();
        for (first, len) in runs {
            let (mut at, end) = (first, first + len);
            while at < end {
                let part = self.queues.get(id).and_then(|q| q.find(ledger, at, end - at));
                // Where a page must be read first, the request is a new one: its client finds the
                // messages again when their lease ends.
                let Some(run) = part.and_then(|part| self.queues.fetch(id, part)) else {
                    return false;
                };
                at = run.end();
                found.push(Found { run, redelivered: true });
            }
        }
        for Found { run, .. } in &found {
            let (first, len) = (run.first, u64::from(run.len));
            self.stats.counters.delivered += len;
            self.stats.counters.delivered_bytes += run.body_bytes();
            if let Some(queue) = self.queues.get_mut(id) {
                queue.leased_mut().hidden.take_out(first, len);
            }
            if waiting.lease_ms == 0 {
                self.queues.log_lease_end(self.turn, id, first, len);
            }
        }
        self.answer_take(ledger, waiting, found, epoch);
        true
    }

    /// Serves the waiting receive requests of a queue.
    pub(crate) fn serve_takes(&mut self, ledger: &Ledger, id: QueueId) {
        loop {
            let takers = self.queues.get(id).and_then(|queue| queue.leased());
            let Some(number) = takers.and_then(|leased| leased.takers.first().copied()) else {
                return;
            };
            if self.turn.is_budget_spent() {
                return self.queues.postpone_queue(id);
            }
            let waiting = self.takes.waiting.get(&number).copied();
            let is_there = |waiting: &Waiting| {
                self.sessions.get(waiting.session).is_some_and(|session| !session.has_left)
            };
            let Some(waiting) = waiting.filter(is_there) else {
                self.end_take(id, number);
                continue;
            };
            self.turn.budget.add_steps(1);
            match self.search(ledger, id, &waiting) {
                Ok(Search::Found(found)) => {
                    self.end_take(id, number);
                    if let Some(queue) = self.queues.get_mut(id) {
                        let count = found.iter().map(|one| one.run.len).sum();
                        queue.spend_rate(count, self.turn.clock.monotonic, true);
                    }
                    let epoch = self.turn.begin_even_epoch();
                    self.answer_take(ledger, &waiting, found, epoch);
                }
                Ok(Search::Nothing) => break,
                Ok(Search::Later) => return,
                Err(error) => {
                    self.end_take(id, number);
                    self.sessions.answer(self.turn, waiting.session, waiting.token, Err(error));
                }
            }
        }
        self.begin_waiting(id);
    }

    fn end_take(&mut self, id: QueueId, number: u64) -> Option<Waiting> {
        if let Some(leased) = self.queues.get_mut(id).and_then(|queue| queue.leased_if_any()) {
            leased.takers.remove(&number);
        }
        self.queues.mark_used(self.turn, id);
        self.queues.note_poll(self.turn, id, None, false);
        self.takes.remove(number)
    }

    /// Starts the wait time of requests that arrived since the queue was last served and found no
    /// message.
    fn begin_waiting(&mut self, id: QueueId) {
        loop {
            let Some(leased) = self.queues.get_mut(id).and_then(|queue| queue.leased_if_any())
            else {
                return;
            };
            let Some(number) = leased.takers.range(leased.waiting_upto + 1..).next().copied()
            else {
                return;
            };
            if self.turn.is_budget_spent() {
                return self.queues.postpone_queue(id);
            }
            if let Some(leased) = self.queues.get_mut(id).and_then(|queue| queue.leased_if_any()) {
                leased.waiting_upto = number;
            }
            self.turn.budget.add_steps(1);
            let until = self.takes.waiting.get(&number).map_or(Time(0), |waiting| waiting.until);
            if until <= self.turn.clock.monotonic {
                self.answer_empty(id, number);
            } else {
                self.takes.by_end.insert((until, number));
            }
        }
    }

    /// Ends a request without messages.
    fn answer_empty(&mut self, id: QueueId, number: u64) {
        let Some(waiting) = self.end_take(id, number) else { return };
        if self.sessions.get(waiting.session).is_none_or(|session| session.has_left) {
            return;
        }
        if let Some(leased) = self.queues.get_mut(id).and_then(|queue| queue.leased_if_any()) {
            leased.pollers.empty_takes += 1;
        }
        let nothing = Ok(Reply::Taken(Taken::default()));
        self.sessions.answer(self.turn, waiting.session, waiting.token, nothing);
    }

    /// Ends the requests whose time is over, as many as one turn may.
    pub(crate) fn end_takes(&mut self) {
        while !self.turn.is_budget_spent()
            && let Some((until, number)) = self.takes.by_end.first().copied()
            && until <= self.turn.clock.monotonic
        {
            self.turn.budget.add_steps(1);
            let queue = self.takes.waiting.get(&number).map(|waiting| waiting.queue);
            let Some(queue) = queue else {
                self.takes.by_end.remove(&(until, number));
                continue;
            };
            self.answer_empty(queue, number);
        }
    }

    /// A session does not wait any more for messages.
    pub(crate) fn cancel_take(&mut self, id: SessionId, take: Token) {
        let number = self.takes.by_name.get(&(id, take)).copied();
        let Some(number) = number else { return };
        let Some(queue) = self.takes.waiting.get(&number).map(|waiting| waiting.queue) else {
            return;
        };
        self.answer_empty(queue, number);
    }

    /// Ends one request of a session that has ended; returns whether there was any.
    pub(crate) fn end_take_of(&mut self, id: SessionId) -> bool {
        let mut of_session = self.takes.by_name.range((id, Token(0))..=(id, Token(u64::MAX)));
        let Some((name, number)) = of_session.next().map(|(name, number)| (*name, *number)) else {
            return false;
        };
        self.takes.by_name.remove(&name);
        if let Some(queue) = self.takes.waiting.get(&number).map(|waiting| waiting.queue) {
            self.end_take(queue, number);
        }
        true
    }

    /// Ends a request whose queue was deleted.
    pub(crate) fn refuse_take(&mut self, number: u64, queue: &str) {
        let Some(waiting) = self.takes.remove(number) else { return };
        let error = CommandError::NotFound(format!("the queue '{queue}' was deleted"));
        self.sessions
            .tell(waiting.session, Event::Done { token: waiting.token, result: Err(error) });
    }

    /// Takes messages for a request out of those that are ready.
    fn search(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        waiting: &Waiting,
    ) -> Result<Search, CommandError> {
        let Some(queue) = self.queues.get(id).filter(|queue| !queue.is_paused()) else {
            return Ok(Search::Nothing);
        };
        let now = self.turn.clock.monotonic;
        let max = waiting.max.min(queue.rate_allowance(now).unwrap_or(u32::MAX));
        if max == 0 {
            if !queue.ready.is_empty() {
                self.queues.wait_for_rate(id, now);
            }
            return Ok(Search::Nothing);
        }
        let taken = queue.leased().map_or(0, |leased| leased.hidden.taken());
        let is_full = taken >= TAKEN_MAX;
        if queue.ready.groups().is_some() {
            // As many as may be taken are looked at.
            return Ok(match is_full {
                true => Search::Nothing,
                false => self.deliverer().search_groups(ledger, id, max, BYTES_MAX, None),
            });
        }
        if is_full {
            let name = &queue.def.name;
            let text = format!("{TAKEN_MAX} messages of queue '{name}' are taken and not deleted");
            return Err(CommandError::Limit(text));
        }
        let mut left = u64::from(max).min(TAKEN_MAX - taken);
        let mut room = BYTES_MAX;
        let mut found = self.deliverer().search_fairly(ledger, id, &mut left, &mut room);
        let is_later = loop {
            if left == 0 || room == 0 {
                break false;
            }
            if !self.dead_letters().expire_front(ledger, id) {
                break true;
            }
            if self.queues.get(id).is_none_or(|queue| queue.ready.is_empty()) {
                break false;
            }
            let Some(front) = self.deliverer().take_front(ledger, id, None, left, room) else {
                break true;
            };
            left -= u64::from(front.run.len);
            room = room.saturating_sub(front.cost);
            if front.is_paged {
                self.queues.read_ahead(ledger, id);
            }
            found.push(Found { run: front.run, redelivered: front.redelivered });
        };
        // Each run is hidden and logged by itself.
        self.turn.budget.add_steps(found.len() as u64);
        Ok(match (found.is_empty(), is_later) {
            (false, _) => Search::Found(found),
            (true, true) => Search::Later,
            (true, false) => Search::Nothing,
        })
    }

    /// When the durable ones among `found` were first taken. Logs it for those that never were.
    fn first_taken(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        found: &[Found],
    ) -> Vec<(Range<Sequence>, Time)> {
        let (mut times, at) = (Vec::new(), self.turn.clock.log);
        let (Some(queue), Some(stored)) = (self.queues.get(id), ledger.queue(id)) else {
            return times;
        };
        let parts =
            found.iter().flat_map(|one| queue.by_durability(one.run.first, one.run.len.into()));
        for (first, len, _) in parts.filter(|(.., is_durable)| *is_durable) {
            for (part, known) in stored.first_taken.parts(first, len) {
                match times.last_mut() {
                    Some((last, time))
                        if last.end == part.start && *time == known.unwrap_or(at) =>
                    {
                        last.end = part.end
                    }
                    _ => times.push((part, known.unwrap_or(at))),
                }
            }
        }
        for (part, _) in times.iter().filter(|(_, time)| *time == at) {
            let (first, len) = (part.start, part.end - part.start);
            self.turn.proposals.add(Fact::FirstTaken { queue: id, first, len, at }, 32);
        }
        for (_, time) in &mut times {
            *time = self.turn.calendar.to_unix(*time);
        }
        times
    }

    /// Answers a request with messages, which are hidden for as long as it asked.
    fn answer_take(&mut self, ledger: &Ledger, to: &Waiting, found: Vec<Found>, epoch: LeaseEpoch) {
        let (id, mark, now) = (to.queue, self.turn.proposals.mark(), self.turn.clock.log);
        let length = Duration::from_millis(to.lease_ms);
        let first_taken = self.first_taken(ledger, id, &found);
        let (mut deliveries, mut runs) = (Vec::with_capacity(found.len()), Vec::new());
        for Found { run, redelivered } in found {
            let (first, len) = (run.first, u64::from(run.len));
            self.stats.counters.fetched += len;
            self.stats.traffic.count_delivered(self.sessions, id, to.session, len);
            self.stats.counters.redelivered += if redelivered { len } else { 0 };
            let mut epoch = epoch;
            if let Some(queue) = self.queues.get_mut(id) {
                if queue.volatile().run(first).is_some() {
                    epoch = of_this_term(epoch);
                }
                let checkouts = queue.checkouts_mut();
                checkouts.delivered_below = checkouts.delivered_below.max(run.end());
                let counters = queue.counters_mut();
                counters.fetched += len;
                counters.redelivered += if redelivered { len } else { 0 };
            }
            let lease = Lease { until: now + length, epoch, attempt: to.attempt };
            if to.lease_ms > 0 {
                self.queues.hide(self.turn, id, LeasedRun { first, len, lease });
            }
            runs.push((first, len));
            deliveries.push(Delivery {
                consumer: ConsumerId(0),
                queue: id,
                salt: ledger.salt_of(id, first),
                first,
                len: run.len,
                epoch,
                deadline: self.turn.clock.monotonic + length,
                batch: run.batch,
                record: run.record,
                redelivered,
                delivery_count: run.delivery_count,
                waited_ms: now.since(run.enqueued_at).as_millis() as u64,
                appended_at: None,
                annotations: run.annotations,
            });
        }
        if to.lease_ms == 0 {
            runs.iter()
                .for_each(|(first, len)| self.deliverer().requeue_failed(ledger, id, *first, *len));
        } else if let Some(queue) = self.queues.get_mut(id).filter(|_| to.attempt != 0) {
            let attempt = Attempt { until: now + REPEATABLE, epoch, runs };
            queue.leased_mut().attempts.remember(to.attempt, attempt, now);
        }
        let result = Ok(Reply::Taken(Taken { deliveries, first_taken }));
        let event = Event::Done { token: to.token, result };
        // A group must not be leased twice, even after a failover. In other queues a message may
        // then be received twice, as if its lease had expired.
        let is_strict = self.queues.get(id).is_some_and(|queue| queue.ready.groups().is_some());
        if is_strict && self.turn.proposals.has_grown_since(mark) {
            self.turn.proposals.after_next(Effect::Tell { session: to.session, event });
        } else {
            self.sessions.tell(to.session, event);
        }
    }
}
