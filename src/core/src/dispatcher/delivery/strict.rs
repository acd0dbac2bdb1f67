//! Strict message groups: a message is not delivered while an earlier one of its group is in flight
//! or delayed.

use isthmus_model::{Candidate, DeathReason, QueueId, Sequence};

use super::Deliverer;
use super::choose::ConsumerTurn;
use super::deliver::{Found, Search, outbox_cost};
use crate::dispatcher::stats::count_delivery;
use crate::groups::{OrderKey, group_of};
use crate::{Ledger, MessageRun, Part};

/// Messages whose groups are read in one go.
const LOOKED_AT_ONCE: u64 = 100;

/// Keys that are read in the time of one step of the budget.
const KEYS_IN_A_STEP: u64 = 4;

/// Messages of a group that a consumer gets in one turn of it.
const GIVEN_AT_ONCE: u32 = 1000;

/// Groups that are looked at for one consumer or request: with a filter, it may want none of them.
const OFFERED_MAX: usize = 2000;

/// What came of taking messages of a group.
pub(super) enum Taking {
    /// These, and what they count in an outbox.
    Taken(MessageRun, u64),
    /// The first is not wanted.
    Unwanted,
    /// The first had expired and is gone.
    Expired,
    /// A page must be read first.
    Later,
}

/// What came of looking at the groups of further messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Looked {
    More,
    /// There are no more, or there is no room for them.
    All,
    /// A page must be read first, or the turn has done enough. The queue is served again.
    Later,
}

impl Deliverer<'_> {
    /// Looks at the groups of all messages that came into a FIFO queue, as far as there is room.
    /// Returns whether that is done; if not, the queue is served again.
    pub(super) fn look_at_groups(&mut self, ledger: &Ledger, id: QueueId) -> bool {
        while self.queues.get(id).is_some_and(|queue| queue.ready.is_fifo()) {
            match self.look_further(ledger, id) {
                Looked::More => {}
                looked => return looked == Looked::All,
            }
        }
        true
    }

    /// Looks at the groups of the next few messages.
    pub(super) fn look_further(&mut self, ledger: &Ledger, id: QueueId) -> Looked {
        let Some(queue) = self.queues.get(id) else { return Looked::All };
        let Some(groups) = queue.ready.groups().filter(|groups| groups.has_room()) else {
            return Looked::All;
        };
        let (upto, key) = (groups.looked_upto(), groups.key().cloned());
        // What was being requeued before the queue got its order is in none of the lists below.
        if key.is_some() && upto == 0 && queue.rare().is_some_and(|rare| rare.returning > 0) {
            return Looked::Later;
        }
        let ready = queue.ready.next_from(upto).map(|(first, len)| (first, len, true));
        let hidden = queue.leased().and_then(|leased| leased.hidden.next_from(upto));
        let hidden = hidden.map(|run| (run.first, run.len, false));
        let returning = queue.leased().and_then(|leased| leased.returning.next_from(upto));
        let returning = returning.map(|(first, len)| (first, len, false));
        let delivered = queue.checkouts.as_ref().and_then(|checkouts| checkouts.next_from(upto));
        let delivered = delivered.map(|(first, len)| (first, len, false));
        let late = groups.late().map(|(first, len)| (first, len, true));
        let next = [ready, hidden, returning, delivered].into_iter().flatten().min();
        let Some((first, len, is_ready)) = late.or(next) else { return Looked::All };
        if self.turn.is_budget_spent() {
            self.queues.postpone_queue(id);
            return Looked::Later;
        }
        let Some(part) = queue.find(ledger, first, len.min(LOOKED_AT_ONCE)) else {
            panic!("queue {id}: message {first} is there and nowhere");
        };
        let is_paged = matches!(part, Part::Paged(_));
        let numbers = self.groups_of(id, part, key.as_ref());
        if is_paged && key.is_some() {
            self.queues.read_ahead_from(ledger, id, first);
        }
        let Some(numbers) = numbers else { return Looked::Later };
        let in_a_step = if key.is_some() { KEYS_IN_A_STEP } else { 1 };
        self.turn.budget.add_steps((numbers.len() as u64).div_ceil(in_a_step));
        if let Some(groups) = self.queues.get_mut(id).and_then(|queue| queue.ready.groups_mut()) {
            for (sequence, number) in (first..).zip(numbers) {
                groups.add(sequence, number, is_ready);
            }
        }
        Looked::More
    }

    /// The groups of messages, or their keys; `None` if their page must be read first.
    fn groups_of(&mut self, id: QueueId, part: Part, key: Option<&OrderKey>) -> Option<Vec<u64>> {
        if let (Part::Paged(paged), None) = (&part, key)
            && let Some(groups) = &paged.page.groups
        {
            let positions = paged.position..paged.position + paged.len;
            return Some(positions.map(|position| groups.get(position).into()).collect());
        }
        let run = self.queues.fetch(id, part)?;
        let records = &run.batch.records[run.record as usize..(run.record + run.len) as usize];
        let encodings = self.turn.options.encodings;
        let number = |record| match key {
            Some(key) => key.number(encodings, &run, record),
            None => group_of(encodings, &run.batch, record).into(),
        };
        Some(records.iter().map(number).collect())
    }

    /// Delivers to one consumer what is available.
    pub(super) fn deliver_groups(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        key: usize,
        credit: u32,
        room: u64,
    ) -> ConsumerTurn {
        let max = credit.min(GIVEN_AT_ONCE);
        let found = match self.search_groups(ledger, id, max, room, Some(key)) {
            Search::Found(found) => found,
            Search::Nothing => return ConsumerTurn::HasSeenAll,
            Search::Later => return ConsumerTurn::WaitsForPage,
        };
        for Found { run, redelivered } in found {
            let records = &run.batch.records[run.record as usize..(run.record + run.len) as usize];
            let cost: u64 = records.iter().map(outbox_cost).sum();
            let consumer = &self.consumers[key];
            if let Some(queue) = self.queues.get_mut(id) {
                let len = u64::from(run.len);
                count_delivery(&mut self.stats.counters, queue, consumer, len, redelivered);
            }
            self.consumer_manager().spend_credit(key, run.len, cost);
            self.send_delivery(ledger, id, key, redelivered, run, cost);
        }
        ConsumerTurn::Used
    }

    /// Takes available messages out of those that are ready, for a consumer or a request: as much of a
    /// group as there is, then of the next.
    pub(crate) fn search_groups(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        max: u32,
        mut room: u64,
        consumer: Option<usize>,
    ) -> Search {
        if !self.dead_letters().expire_front(ledger, id) || !self.look_at_groups(ledger, id) {
            return Search::Later;
        }
        if !self.queues.get(id).is_some_and(|queue| queue.ready.is_fifo()) {
            return self.search_keys(ledger, id, max, room, consumer);
        }
        let (mut found, mut left, mut place) = (Vec::new(), u64::from(max), 0);
        let mut is_later = false;
        let below = self.queues.get(id).map_or(0, |queue| queue.redelivered_below(ledger));
        for _ in 0..OFFERED_MAX {
            let groups = self.queues.get(id).and_then(|queue| queue.ready.groups());
            let Some(groups) = groups.filter(|_| left > 0 && room > 0) else { break };
            let Some((at, number)) = groups.next_from(place) else { break };
            place = at + 1;
            let had = found.len();
            'group: for (first, len, again) in groups.available(number, left as usize) {
                let (mut at, end) = (first, first + len);
                while at < end && room > 0 {
                    match self.take_of_group(ledger, id, at, end - at, room, consumer) {
                        Taking::Taken(run, cost) => {
                            at = run.end();
                            left -= u64::from(run.len);
                            room = room.saturating_sub(cost);
                            let redelivered = again || run.first < below;
                            found.push(Found { run, redelivered });
                        }
                        Taking::Expired => at += 1,
                        // What comes behind it waits as well.
                        Taking::Unwanted => break 'group,
                        Taking::Later => {
                            is_later = true;
                            break 'group;
                        }
                    }
                }
            }
            let had_any = found.len() > had;
            let queue = self.queues.get_mut(id).filter(|_| had_any);
            if let Some(groups) = queue.and_then(|queue| queue.ready.groups_mut()) {
                groups.had_its_turn(number);
            }
            // The next group is for the next consumer.
            if had_any && consumer.is_some() {
                break;
            }
        }
        self.turn.budget.add_steps(found.len() as u64);
        self.end_search(found, is_later)
    }

    /// Counts what a search has found as delivered.
    pub(super) fn end_search(&mut self, found: Vec<Found>, is_later: bool) -> Search {
        self.stats.counters.delivered +=
            found.iter().map(|one| u64::from(one.run.len)).sum::<u64>();
        self.stats.counters.delivered_bytes +=
            found.iter().map(|one| one.run.body_bytes()).sum::<u64>();
        match (found.is_empty(), is_later) {
            (false, _) => Search::Found(found),
            (true, true) => Search::Later,
            (true, false) => Search::Nothing,
        }
    }

    /// Takes the first of some neighbours of one group, as far as they lie in one run, fit into `room`
    /// bytes, live and are wanted.
    pub(super) fn take_of_group(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        first: Sequence,
        len: u64,
        room: u64,
        consumer: Option<usize>,
    ) -> Taking {
        let Some(queue) = self.queues.get(id) else { return Taking::Unwanted };
        let Some(part) = queue.find(ledger, first, len) else {
            panic!("queue {id}: message {first} is ready and nowhere");
        };
        let Some(run) = self.queues.fetch(id, part) else { return Taking::Later };
        let Some(queue) = self.queues.get(id) else { return Taking::Unwanted };
        let now = self.turn.clock.log;
        let ttl_ms = queue.ttl_ms_at(run.enqueued_at);
        let may_expire = queue.can_expire && first < queue.new_from;
        let is_over = |at: u32| may_expire && run.expires_at(at, ttl_ms) <= now;
        let filter = consumer.and_then(|key| self.consumers[key].filter.as_ref());
        let declined = consumer.and_then(|key| self.consumers[key].declined.as_deref());
        let wants = |at: u32| {
            if declined.is_some_and(|all| all.contains(first + u64::from(at))) {
                return false;
            }
            filter.is_none_or(|filter| {
                let sequence = first + u64::from(at);
                let record = &run.batch.records[(run.record + at) as usize];
                filter.0.next(0, sequence).contains(&sequence)
                    && filter.0.wants(&Candidate {
                        batch: &run.batch,
                        record,
                        redelivered: run.delivery_count > 0,
                        delivery_count: run.delivery_count,
                        annotations: run.annotations.as_deref(),
                        context: self.turn.filter_context(run.enqueued_at),
                    })
            })
        };
        let (mut count, mut cost) = (0, 0);
        let expired = is_over(0);
        while !expired && count < run.len && !is_over(count) && wants(count) {
            let own = outbox_cost(&run.batch.records[(run.record + count) as usize]);
            if count > 0 && cost + own > room {
                break;
            }
            cost += own;
            count += 1;
        }
        if count == 0 && !expired {
            return Taking::Unwanted;
        }
        let run = MessageRun { len: count.max(1), ..run };
        let (len, bytes) = (u64::from(run.len), run.body_bytes());
        if let Some(queue) = self.queues.get_mut(id) {
            queue.ready.take_at(first, len);
            queue.ready_bytes -= bytes;
        }
        if expired {
            self.dead_letters().discard(id, &run, DeathReason::Expired);
            return Taking::Expired;
        }
        Taking::Taken(run, cost)
    }
}
