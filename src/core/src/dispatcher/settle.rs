//! Settling deliveries.

use std::sync::Arc;

use isthmus_model::jms::Failure;
use isthmus_model::{
    Command, DeathReason, DetachReason, Outcome, QueueId, Reply, Sequence, SessionId, Settlement,
    Time, Token, TransactionId, Value, attributes,
};

use super::checkouts::{Checkout, Holder};
use super::commands::{GoesOn, Request};
use super::deadletter::Cause;
use super::formats::check_leases;
use super::pages::Need;
use super::proposals::Effect;
use super::session::CheckedOut;
use super::{Dispatcher, Warning};
use crate::leases::{Lease, LeasedRun};
use crate::policy::Retry;
use crate::{Fact, Ledger};

/// Queues with deliveries to one session at which those that were deleted are first forgotten.
const CHECKED_OUT_MIN: usize = 64;

/// Messages that are rejected or requeued between two checks of the turn's budget.
const SLICE: u32 = 1000;

/// Runs of deliveries whose lease ends between two checks of the turn's budget.
const LEASES_AT_ONCE: usize = 100;

impl Dispatcher {
    /// Settles deliveries. Those that are settled already, or were delivered under another epoch,
    /// are ignored.
    pub(super) fn settle(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        token: Token,
        settlements: Vec<Settlement>,
        transaction: Option<TransactionId>,
    ) {
        let mark = self.proposals.mark();
        let result = match transaction {
            Some(transaction) => self.settle_in(session, transaction, settlements),
            None => {
                let rest = self.settle_slice(ledger, session, settlements);
                if let Some((settlements, when)) = rest {
                    // The answer waits for what is done already.
                    self.follow_facts_since(mark, session);
                    let rest = Command::Settle { token, settlements, transaction };
                    return self.go_on_later(session, Request::Command(rest), when);
                }
                Ok(Reply::Ok)
            }
        };
        self.answer_since(ledger, mark, session, token, result);
    }

    /// Settles as much as one turn may, and returns the rest with when it goes on. Accepting costs next
    /// to nothing; other messages are moved one by one. Rejections that wait for memory hold up none of
    /// the others.
    fn settle_slice(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        settlements: Vec<Settlement>,
    ) -> Option<(Vec<Settlement>, GoesOn)> {
        let all_at_once = self.sessions.get(&session).is_none_or(|s| s.closing)
            || settlements.iter().all(|s| s.outcome == Outcome::Accept);
        if all_at_once {
            self.settle_now(ledger, session, &settlements);
            return None;
        }
        // Until its consumers are gone, they keep others from their queues. That must not wait for memory.
        let has_left = self.sessions.get(&session).is_some_and(|s| s.has_left);
        let mut held: Vec<Settlement> = Vec::new();
        let mut left = settlements.into_iter();
        while let Some(next) = left.next() {
            let mut next = next;
            while next.len > 0 {
                let len =
                    if next.outcome == Outcome::Accept { next.len } else { next.len.min(SLICE) };
                let slice = [Settlement { len, ..next }];
                let when = if self.has_gathered_enough() {
                    Some(GoesOn::NextTurn)
                } else if !has_left && !self.may_move() && self.is_move(&next) {
                    held.push(next);
                    break;
                } else {
                    // What needs too many pages at once is settled page by page.
                    let lacks_pages = self.need_pages(ledger, &slice) == Need::Awaited;
                    lacks_pages.then_some(GoesOn::WithPages)
                };
                if let Some(when) = when {
                    held.push(next);
                    held.extend(left);
                    return Some((held, when));
                }
                self.settle_now(ledger, session, &slice);
                next.first += u64::from(len);
                next.len -= len;
            }
        }
        (!held.is_empty()).then_some((held, GoesOn::WithMoves))
    }

    /// Settles deliveries at once. The session's later effects wait for the commit only if a message
    /// is requeued or moved; an accepted message is gone for everybody already.
    pub(super) fn settle_now(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        settlements: &[Settlement],
    ) {
        let mark = self.proposals.mark();
        for s in settlements {
            let Some(queue) = self.queues.get_mut(&s.queue) else { continue };
            let taken = queue.checkouts_mut().take(s.first, s.len, s.epoch);
            if s.outcome == Outcome::Accept && !taken.is_empty() {
                let len: u64 = taken.iter().map(|checkout| u64::from(checkout.len)).sum();
                queue.counters_mut().acknowledged += len;
            }
            for checkout in taken {
                self.refund_credit(s.queue, &checkout);
                self.settle_checkout(ledger, s.queue, &checkout, s.outcome);
            }
        }
        if settlements.iter().any(|s| s.outcome != Outcome::Accept) {
            self.follow_facts_since(mark, session);
        }
    }

    /// Moves the deadlines of deliveries that are still checked out under the epochs named.
    pub(super) fn extend(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        token: Token,
        deliveries: &[Settlement],
        deadline: Time,
    ) {
        for d in deliveries {
            let Some(queue) = self.queues.get_mut(&d.queue) else { continue };
            let checkouts = queue.checkouts_mut();
            for checkout in checkouts.take(d.first, d.len, d.epoch) {
                checkouts.insert(Checkout { deadline, ..checkout });
            }
            self.timers.wake_at(deadline, d.queue);
        }
        self.answer(ledger, session, token, Ok(Reply::Ok));
    }

    /// Requeues deliveries whose lease has run out, as failed ones: [`LEASES_AT_ONCE`] runs at the most.
    /// Returns whether that was all.
    pub(super) fn expire_leases(&mut self, ledger: &Ledger, id: QueueId) -> bool {
        let queue = self.queues.get_mut(&id);
        let Some(checkouts) = queue.and_then(|queue| queue.checkouts.as_mut()) else { return true };
        let due = checkouts.take_due(self.clock.monotonic, LEASES_AT_ONCE);
        if let Some(next) = checkouts.next_timer(self.clock.monotonic) {
            self.timers.wake_at(next, id);
        }
        for checkout in &due {
            self.refund_credit(id, checkout);
            self.settle_checkout(ledger, id, checkout, Outcome::Requeue);
        }
        for Holder { consumer, consumer_number, .. } in due.iter().map(|run| run.holder) {
            let late = self.consumers.get(consumer).filter(|c| c.number == consumer_number);
            if late.is_some_and(|late| late.times_out) {
                self.cancel_consumer(consumer, DetachReason::TimedOut);
                self.delete_if_abandoned(id);
            }
        }
        due.len() < LEASES_AT_ONCE
    }

    fn settle_checkout(&mut self, ledger: &Ledger, id: QueueId, c: &Checkout, outcome: Outcome) {
        let outcome = self.effective_outcome(id, outcome);
        if matches!(outcome, Outcome::Modify { undeliverable_here: true, .. }) {
            self.decline(c);
        }
        self.settle_range(ledger, id, c.first, c.len.into(), outcome);
    }

    /// Settles messages that are neither ready, hidden nor checked out any more.
    pub(super) fn settle_range(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        first: Sequence,
        len: u64,
        outcome: Outcome,
    ) {
        if outcome != Outcome::Accept {
            self.budget.add_steps(1);
        }
        match outcome {
            Outcome::Accept => {
                self.counters.acknowledged += len;
                self.remove_messages(id, first, len);
            }
            Outcome::Requeue => self.requeue_failed(ledger, id, first, len),
            Outcome::Modify { delivery_failed: true, .. } => {
                self.requeue_failed(ledger, id, first, len);
            }
            Outcome::Modify { .. } => {
                let retry = self.retry_of(ledger, id).filter(|retry| retry.returned);
                if let Some(retry) = retry {
                    let lease = retry.lease(self.clock.log, 1);
                    return self.hide(id, LeasedRun { first, len, lease });
                }
                if let Some(queue) = self.queues.get_mut(&id) {
                    queue.requeue(ledger, first, len);
                }
                self.mark_dirty(id);
            }
            Outcome::Reject => {
                self.discard_range(ledger, id, first, len, DeathReason::Rejected);
            }
            Outcome::DeadLetter(Failure::Expired) => {
                self.counters.expired += len;
                if let Some(queue) = self.queues.get_mut(&id) {
                    queue.counters_mut().expired += len;
                }
                self.discard_range(ledger, id, first, len, DeathReason::Expired);
            }
            Outcome::DeadLetter(_) => self.discard_range(ledger, id, first, len, Cause::Poison),
        }
    }

    /// Requeues messages with one more failed delivery, and drops or dead-letters those that exceed
    /// the queue's delivery limit. Where the queue says so, they are tried again after some time only.
    pub(super) fn requeue_failed(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        first: Sequence,
        len: u64,
    ) {
        let Some(queue) = self.queues.get(&id) else { return };
        let retry = self.retry_of(ledger, id).filter(|retry| retry.failed);
        let has_limit = queue.options().delivery_limit.is_some() && !self.lacks_dead_letters(id);
        if !has_limit && retry.is_none() {
            return self.requeue_counted(ledger, id, first, len, None);
        }
        let mut at = first;
        while at < first + len {
            let Some(queue) = self.queues.get_mut(&id) else { return };
            let Some(part) = queue.find(ledger, at, first + len - at) else {
                panic!("queue {id}: message {at} is checked out and nowhere");
            };
            let count = part.delivery_count(0);
            let rest = (part.end() - at) as u32;
            let alike =
                (1..rest).take_while(|i| part.delivery_count(*i) == count).count() as u64 + 1;
            let from = at;
            at += alike;
            let failed = u64::from(count) + 1;
            if !has_limit || queue.options().delivery_limit.is_none_or(|limit| failed <= limit) {
                let lease = retry.map(|retry| retry.lease(self.clock.log, failed));
                self.requeue_counted(ledger, id, from, alike, lease);
                continue;
            }
            if queue.options().dead_letter_exchange.is_none() {
                let undeliverable = &mut queue.rare_mut().undeliverable;
                *undeliverable += alike;
                let total = *undeliverable;
                self.warnings.push(Warning::Undeliverable {
                    vhost: Arc::clone(&queue.vhost),
                    queue: Arc::clone(&queue.def.name),
                    total,
                });
            }
            self.discard_range(ledger, id, from, alike, DeathReason::DeliveryLimit);
        }
    }

    /// Counts a failed delivery of each message and requeues it. A durable message is ready again once
    /// the count is committed, so that no delivery shows a count that a failover could take back.
    fn requeue_counted(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        first: Sequence,
        len: u64,
        lease: Option<Lease>,
    ) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        for (first, len, durable) in queue.by_durability(first, len) {
            if durable {
                self.log_failed(id, first, len);
                if let Some(lease) = lease {
                    self.log_lease(id, LeasedRun { first, len, lease });
                }
                self.proposals.after_next(Effect::Requeue { queue: id, first, len, lease });
                if let Some(queue) = self.queues.get_mut(&id) {
                    queue.rare_mut().returning += len;
                    if let Some(leased) = queue.leased_if_any() {
                        leased.returning.add(first, len);
                    }
                }
            } else if let Some(queue) = self.queues.get_mut(&id) {
                queue.volatile_mut().count_failed(first, len);
                match lease {
                    None => queue.requeue(ledger, first, len),
                    Some(lease) => queue.leased_mut().hidden.hide(LeasedRun { first, len, lease }),
                }
                self.mark_dirty(id);
            }
        }
    }

    /// When messages of a queue are tried again that come back. Before every member of the cluster reads
    /// what that needs, it is at once.
    fn retry_of(&self, ledger: &Ledger, id: QueueId) -> Option<Retry> {
        let retry = self.queues.get(&id)?.rare()?.retry?;
        check_leases(ledger).is_ok().then_some(retry)
    }

    /// Whether the queue is missing that is to get the messages which were delivered too often. They stay
    /// where they are then: whoever set it on the queue does not want them dropped.
    fn lacks_dead_letters(&self, id: QueueId) -> bool {
        let Some(queue) = self.queues.get(&id) else { return false };
        let target = queue.attributes().and_then(|set| set.get(attributes::DEAD_LETTER_QUEUE));
        let target = target.and_then(Value::as_str);
        target.is_some_and(|target| {
            let found = self.topology.queue(&queue.vhost, target).ok();
            found.is_none_or(|found| self.dying.contains(&found.id))
        })
    }

    /// Adds a fact about failed deliveries; neighbours are one fact.
    fn log_failed(&mut self, id: QueueId, first: Sequence, len: u64) {
        let is_neighbour = self.proposals.extend_last(0, |last| match last {
            Fact::Count { queue, first: f, len: l } if *queue == id && *f + *l == first => {
                *l += len;
                true
            }
            _ => false,
        });
        if !is_neighbour {
            self.proposals.add(Fact::Count { queue: id, first, len }, 24);
        }
    }

    /// Requeues what of a queue is delivered to a session, as failed deliveries: `max` runs at the most.
    /// Returns whether that was all.
    pub(super) fn requeue_some_of(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        session: SessionId,
        max: usize,
    ) -> bool {
        let queue = self.queues.get_mut(&id);
        let Some(checkouts) = queue.and_then(|queue| queue.checkouts.as_mut()) else { return true };
        let taken = checkouts.take_of(session, max);
        for checkout in &taken {
            self.settle_checkout(ledger, id, checkout, Outcome::Requeue);
        }
        self.note_figures(id);
        taken.len() < max
    }

    /// Remembers that a session has deliveries of a queue. Deleted queues are forgotten as the set
    /// grows: a session may outlive any number of them.
    pub(super) fn note_checkout(&mut self, id: SessionId, queue: QueueId) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        let CheckedOut { from, max } = &mut **session.checked_out.get_or_insert_default();
        if from.insert(queue) && from.len() > *max {
            from.retain(|id| self.queues.contains_key(id));
            *max = 2 * from.len() + CHECKED_OUT_MIN;
        }
    }

    /// Gives the credit of settled deliveries back to their consumer and its shared window.
    pub(super) fn refund_credit(&mut self, queue: QueueId, c: &Checkout) {
        let holder = c.holder;
        if let Some(consumer) = self.consumers.get_mut(holder.consumer)
            && consumer.number == holder.consumer_number
        {
            consumer.unsettled -= c.len;
            self.wake_consumer(holder.consumer);
        }
        self.mark_dirty(queue);
        let Some(window) = holder.window else { return };
        let Some(session) = self.sessions.get_mut(&holder.session) else { return };
        if let Some(window) = session.windows.get_mut(window) {
            window.used = window.used.saturating_sub(c.len);
            let waiting = std::mem::take(&mut window.waiting);
            self.wake_waiting(&waiting, |consumer| consumer.waits_for_window = false);
        }
    }
}
