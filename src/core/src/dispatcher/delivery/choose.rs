//! Consumers that choose: those with a filter take what they want and leave the rest to others,
//! and those that browse take nothing.
//!
//! Each has a cursor (`Ready`) and looks at each message once, in the order of the
//! queue, and again at requeued ones. Pages are read for it as for others. The number of looks in a
//! turn is bounded (`Budget`), and an expensive filter counts more than one for each message
//! ([`Filter::looks`](isthmus_model::Filter::looks)).

use isthmus_model::{AttachMode, DeathReason, QueueId, Sequence};

use super::Deliverer;
use super::deliver::fair_turn;
use super::scan::{Allowance, Scan, Stretch, Verdict};
use crate::dispatcher::queues::Range;
use crate::dispatcher::stats::count_delivery;
use crate::{Ledger, MessageRun, Part};

/// What came of serving a queue.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Served {
    /// No consumer can take more now.
    Fully,
    /// There is more to look at, once other queues have had their turn.
    InPart,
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
}

impl Deliverer<'_> {
    /// Delivers from a queue with consumers that choose, or with strict groups.
    pub(crate) fn serve_choosing(&mut self, ledger: &Ledger, id: QueueId) -> Served {
        self.wake_choosing(id);
        let looks_end = self.turn.budget.looks() + self.turn.budget.looks_of_queue;
        let mut waiting = Vec::new();
        let served = loop {
            if self.turn.is_budget_spent() {
                break Served::Enough;
            }
            if !self.dead_letters().expire_front(ledger, id) || !self.look_at_groups(ledger, id) {
                break if self.turn.is_budget_spent() { Served::Enough } else { Served::Fully };
            }
            let Some(queue) = self.queues.get(id) else { return Served::Fully };
            let is_strict = queue.ready.groups().is_some();
            let all_wait = match queue.ready.groups() {
                Some(groups) => groups.is_empty() && !queue.ready.is_chosen_from(),
                None => queue.waits_for_returns(),
            };
            if queue.ready.is_empty() || all_wait {
                break Served::Fully;
            }
            if self.turn.budget.looks() >= looks_end {
                break Served::InPart;
            }
            let Some((key, credit, room)) = self.consumer_manager().next_consumer(id) else {
                break Served::Fully;
            };
            let chooses = self.queues.get(id).is_some_and(|queue| queue.ready.is_choosing(key));
            let by_groups = is_strict && self.consumers[key].mode != AttachMode::Browse;
            let turn = if by_groups {
                self.deliver_groups(ledger, id, key, credit, room)
            } else if chooses {
                let looks = looks_end - self.turn.budget.looks();
                let allowance = Allowance { messages: u64::from(credit), bytes: room, looks };
                self.choose(ledger, id, key, allowance)
            } else if self.queues.front_is_here(ledger, id) {
                self.deliver(ledger, id, key, credit, room);
                ConsumerTurn::Used
            } else {
                ConsumerTurn::WaitsForPage
            };
            if turn == ConsumerTurn::Used {
                continue;
            }
            let consumer = &mut self.consumers[key];
            if let Some(queue) = self.queues.get_mut(id) {
                queue.turns.take_back(consumer.priority);
            }
            consumer.has_seen_all = turn == ConsumerTurn::HasSeenAll;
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

    /// Lets one consumer look at the next messages that it has not seen.
    fn choose(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        key: usize,
        allowance: Allowance,
    ) -> ConsumerTurn {
        let Some(queue) = self.queues.get_mut(id) else { return ConsumerTurn::HasSeenAll };
        let Some(range) = queue.ready.peek_unseen(key) else { return ConsumerTurn::HasSeenAll };
        let filter = self.consumers[key].filter.as_ref();
        let wanted = filter.map(|filter| filter.0.next(range.priority, range.first));
        let wanted = wanted.unwrap_or(range.first..Sequence::MAX);
        if wanted.start > range.first {
            let passed_over = range.len.min(wanted.start - range.first);
            queue.ready.leave(key, range.part(0, passed_over));
            self.turn.budget.add_looks(1);
            return ConsumerTurn::Used;
        }
        let below = queue.redelivered_below(ledger);
        let mut len = range.len.min(allowance.looks).min(wanted.end - range.first);
        if range.first < below {
            len = len.min(below - range.first);
        }
        let turns = fair_turn(queue.ready.len(), queue.consumers.len());
        let Some(part) = queue.find(ledger, range.first, len) else {
            panic!("queue {id}: message {} is ready and nowhere", range.first);
        };
        let is_paged = matches!(part, Part::Paged(_));
        let Some(run) = self.queues.fetch(id, part) else {
            self.queues.read_ahead_from(ledger, id, range.first);
            return ConsumerTurn::WaitsForPage;
        };
        let redelivered = range.returned() || run.first < below;
        let is_held = range.returned() && self.clients.is_held(id);
        let allowance = Allowance { messages: allowance.messages.min(turns), ..allowance };
        let Some(queue) = self.queues.get(id) else { return ConsumerTurn::HasSeenAll };
        let consumer = &self.consumers[key];
        let owners = queue.owners().filter(|_| consumer.mode != AttachMode::Browse);
        let scan = Scan {
            filter: consumer.filter.as_ref(),
            declined: consumer.declined.as_deref(),
            groups: owners.map(|owners| (owners, consumer.number, self.turn.options.encodings)),
            redelivered,
            expires_below: if queue.can_expire && !is_held { queue.new_from } else { 0 },
            ttl_ms: queue.options().message_ttl_ms,
            now: self.turn.clock.log,
        };
        let (stretches, looks) = scan.judge(&run, allowance);
        self.turn.budget.add_looks(looks);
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
        ConsumerTurn::Used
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
                self.stats.counters.expired += range.len;
                queue.counters_mut().expired += range.len;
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
