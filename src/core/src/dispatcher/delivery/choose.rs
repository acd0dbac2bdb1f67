//! Delivery to selective ("choosing") consumers: those with a filter take only matching messages,
//! and browsers remove none.
//!
//! Each has a cursor (`Ready`) and examines every message once, in queue order, and again if it is
//! requeued. Pages are loaded as for other consumers. The number of evaluations per turn is limited
//! (`Budget`), and an expensive filter counts as several per message
//! ([`Filter::looks`](isthmus_model::Filter::looks)).

use std::cell::OnceCell;

use isthmus_model::{AttachMode, DeathReason, QueueId};

use super::Deliverer;
use super::deliver::fair_turn;
use super::scan::{Allowance, Scan, Stretch, Verdict};
use crate::dispatcher::queues::{Next, Range};
use crate::dispatcher::stats::count_delivery;
use crate::{Ledger, MessageRun, Part};

/// Consumers whose numbers of groups are compared in the time of one look.
const COMPARED_IN_A_LOOK: u64 = 64;

/// What came of serving a queue.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Served {
    /// No consumer can take more now.
    Fully,
    /// There is more to look at, once other queues have had their turn.
    InPart,
    /// The rest waits until a higher watermark is committed.
    UpToWatermark,
    /// The budget of the turn is spent.
    Enough,
}

/// What came of a consumer's turn.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConsumerTurn {
    Used,
    /// It has looked at every message.
    HasSeenAll,
    /// A page must be read first.
    WaitsForPage,
    /// It has met a new group, and this consumer, which has fewer groups, comes first.
    YieldsTo(usize),
}

impl Deliverer<'_> {
    /// Delivers from a queue with consumers that choose, or with strict groups.
    pub(crate) fn serve_choosing(&mut self, ledger: &Ledger, id: QueueId) -> Served {
        self.wake_choosing(id);
        let looks_end = self.turn.budget.looks() + self.turn.budget.looks_of_queue;
        let (mut waiting, mut preferred) = (Vec::new(), None);
        let served = loop {
            if self.turn.is_budget_spent() {
                break Served::Enough;
            }
            if !self.dead_letters().expire_front(ledger, id) || !self.look_at_groups(ledger, id) {
                break if self.turn.is_budget_spent() { Served::Enough } else { Served::Fully };
            }
            let Some(queue) = self.queues.get(id) else { return Served::Fully };
            let (is_strict, is_fifo) = (queue.ready.groups().is_some(), queue.ready.is_fifo());
            let all_wait = match queue.ready.groups() {
                Some(_) => queue.ready.all_groups_wait() && !queue.ready.is_chosen_from(),
                None => queue.waits_for_returns(),
            };
            if all_wait {
                break Served::Fully;
            }
            if queue.ready.is_empty() {
                break self.browse_held(ledger, id, looks_end);
            }
            // Otherwise a yield could use up each turn, and the preferred consumer never get one.
            if self.turn.budget.looks() >= looks_end && preferred.is_none() {
                break Served::InPart;
            }
            if let Some(key) = preferred.take()
                && let Some(queue) = self.queues.get_mut(id)
            {
                queue.turns.move_to_front(self.consumers[key].priority, key);
            }
            let Some((key, credit, room)) = self.consumer_manager().next_consumer(id) else {
                break Served::Fully;
            };
            let chooses = self.queues.get(id).is_some_and(|queue| queue.ready.is_choosing(key));
            let by_groups = match is_fifo {
                true => self.consumers[key].mode != AttachMode::Browse,
                false => is_strict && self.consumers[key].obeys_pause(),
            };
            let turn = if by_groups {
                self.deliver_groups(ledger, id, key, credit, room)
            } else if chooses {
                let looks = looks_end.saturating_sub(self.turn.budget.looks()).max(1);
                let allowance = Allowance { messages: u64::from(credit), bytes: room, looks };
                self.choose(ledger, id, key, allowance)
            } else if self.queues.front_is_here(ledger, id) {
                self.deliver(ledger, id, key, credit, room);
                ConsumerTurn::Used
            } else {
                ConsumerTurn::WaitsForPage
            };
            if let ConsumerTurn::YieldsTo(other) = turn {
                preferred = Some(other);
            }
            if turn == ConsumerTurn::Used || preferred.is_some() {
                continue;
            }
            let consumer = &mut self.consumers[key];
            if let Some(queue) = self.queues.get_mut(id) {
                queue.turns.take_back(consumer.priority);
            }
            // Only those that choose are reset when a policy ends the order.
            consumer.has_seen_all = turn == ConsumerTurn::HasSeenAll && (chooses || is_fifo);
            // With strict groups it keeps its turn: what is available changes with every settlement.
            consumer.has_turn = by_groups || turn == ConsumerTurn::WaitsForPage;
            if consumer.has_turn {
                waiting.push((consumer.priority, key));
            }
        };
        if let Some(queue) = self.queues.get_mut(id) {
            waiting.into_iter().for_each(|(priority, key)| queue.turns.push(priority, key));
        }
        served
    }

    /// Serves the browsers of a queue whose messages are all with consumers.
    fn browse_held(&mut self, ledger: &Ledger, id: QueueId, looks_end: u64) -> Served {
        for key in
            self.queues.get(id).map(|queue| queue.ready.browsers_of_held()).unwrap_or_default()
        {
            loop {
                let (credit, bytes) = self.consumer_manager().credit_of(key);
                let looks = looks_end.saturating_sub(self.turn.budget.looks());
                if credit == 0 || bytes == 0 {
                    break;
                }
                if looks == 0 {
                    return Served::InPart;
                }
                let allowance = Allowance { messages: credit.into(), bytes, looks };
                if self.choose(ledger, id, key, allowance) != ConsumerTurn::Used {
                    break;
                }
            }
        }
        Served::Fully
    }

    /// If there are new messages, serves consumers again that had seen all.
    fn wake_choosing(&mut self, id: QueueId) {
        let Some(queue) = self.queues.get_mut(id) else { return };
        if !queue.ready.take_news() {
            return;
        }
        for key in queue.ready.choosing() {
            self.consumers[key].has_seen_all = false;
            self.consumer_manager().queue_for_turn(key);
        }
    }

    /// The next messages that a consumer has not seen and may want.
    fn next_wanted(&mut self, ledger: &Ledger, id: QueueId, key: usize, looks_max: u64) -> Next {
        let Some(queue) = self.queues.get_mut(id) else { return Next::End };
        let (next, looks) = queue.next_unseen(ledger, key, looks_max);
        self.turn.budget.add_looks(looks);
        let (Next::Look(range), Some(filter)) = (&next, &self.consumers[key].filter) else {
            return next;
        };
        let wanted = filter.0.next(range.priority, range.first);
        if wanted.start > range.first {
            queue.ready.leave(key, range.part(0, range.len.min(wanted.start - range.first)));
            return Next::Again;
        }
        Next::Look(range.part(0, range.len.min(wanted.end - range.first)))
    }

    /// Lets one consumer look at the next messages that it has not seen.
    fn choose(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        key: usize,
        allowance: Allowance,
    ) -> ConsumerTurn {
        let range = match self.next_wanted(ledger, id, key, allowance.looks) {
            Next::Look(range) => range,
            Next::Again => {
                self.turn.budget.add_looks(1);
                return ConsumerTurn::Used;
            }
            Next::End => return ConsumerTurn::HasSeenAll,
        };
        let Some(queue) = self.queues.get(id) else { return ConsumerTurn::HasSeenAll };
        let below = queue.redelivered_below(ledger);
        let mut len = range.len.min(allowance.looks);
        if range.first < below {
            len = len.min(below - range.first);
        }
        // With strict groups, new messages lie among the returned ones too.
        let (is_returned, alike) = match queue.ready.groups() {
            Some(groups) if range.returned() => groups.delivered_from(range.first),
            _ => (range.returned(), len),
        };
        let len = len.min(alike);
        let turns = fair_turn(queue.ready.len(), queue.competing_consumers());
        let Some(part) = queue.find(ledger, range.first, len) else {
            panic!("queue {id}: message {} is ready and nowhere", range.first);
        };
        let is_paged = matches!(part, Part::Paged(_));
        let Some(run) = self.queues.fetch(id, part) else {
            self.queues.read_ahead_from(ledger, id, range.first);
            return ConsumerTurn::WaitsForPage;
        };
        let is_held = range.returned() && self.clients.is_held(id);
        let allowance = Allowance { messages: allowance.messages.min(turns), ..allowance };
        let Some(queue) = self.queues.get(id) else { return ConsumerTurn::HasSeenAll };
        let redelivered = is_returned || run.first < below || queue.has_failed(&run);
        let consumer = &self.consumers[key];
        let owners = queue.owners().filter(|_| consumer.mode != AttachMode::Browse);
        // Looked for only when the scan meets a new group.
        let rival = OnceCell::new();
        let new_groups_max = || {
            let rival = rival.get_or_init(|| self.consumers.rival(queue, key));
            rival.map_or(u32::MAX, |rival| rival.new_groups_max)
        };
        let scan = Scan {
            new_groups_max: &new_groups_max,
            filter: consumer.filter.as_ref(),
            declined: consumer.declined.as_deref(),
            groups: owners.map(|owners| (owners, consumer.number, self.turn.options.encodings)),
            redelivered,
            expires_below: if queue.can_expire && !is_held { queue.new_from } else { 0 },
            ttl_ms: queue.ttl_ms_at(run.enqueued_at),
            now: self.turn.clock.log,
            calendar: &self.turn.calendar,
        };
        let (stretches, looks) = scan.judge(&run, allowance);
        let compared = rival.get().map_or(0, |_| queue.consumers.len() as u64);
        let yields_to = rival.into_inner().flatten().filter(|_| stretches.is_empty());
        self.turn.budget.add_looks(looks + compared / COMPARED_IN_A_LOOK);
        let mut at = 0;
        for stretch in stretches {
            let range = range.part(at, u64::from(stretch.len));
            let run = run.part(range.first, range.len);
            at += range.len;
            self.apply_verdict(ledger, key, range, run, redelivered, stretch);
        }
        if is_paged {
            self.queues.read_ahead_from(ledger, id, range.first + at);
        }
        yields_to.map_or(ConsumerTurn::Used, |rival| ConsumerTurn::YieldsTo(rival.key))
    }

    fn apply_verdict(
        &mut self,
        ledger: &Ledger,
        key: usize,
        range: Range,
        run: MessageRun,
        redelivered: bool,
        stretch: Stretch,
    ) {
        let id = self.consumers[key].queue;
        let browses = self.consumers[key].mode == AttachMode::Browse;
        let Some(queue) = self.queues.get_mut(id) else { return };
        if browses || stretch.verdict == Verdict::Leave {
            queue.ready.leave(key, range);
        } else {
            queue.ready.choose(key, range);
            queue.ready_bytes -= run.body_bytes();
        }
        match stretch.verdict {
            Verdict::Leave => {}
            Verdict::Expired if browses => {}
            Verdict::Expired => {
                self.dead_letters().discard(id, &run, DeathReason::Expired);
            }
            Verdict::Take => {
                if !browses {
                    self.stats.counters.delivered += range.len;
                    self.stats.counters.delivered_bytes += run.body_bytes();
                    let consumer = &self.consumers[key];
                    count_delivery(
                        &mut self.stats.counters,
                        queue,
                        consumer,
                        range.len,
                        redelivered,
                    );
                }
                if !browses {
                    self.consumer_manager().give_groups(id, key, &run);
                }
                self.consumer_manager().spend_credit(key, run.len, stretch.cost);
                self.send_delivery(ledger, id, key, redelivered, run, stretch.cost);
            }
        }
    }
}
