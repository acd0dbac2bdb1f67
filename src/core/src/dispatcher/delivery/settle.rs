//! Settling deliveries.

use std::sync::Arc;
use std::time::Duration;

use isthmus_model::jms::Failure;
use isthmus_model::{
    Command, DeathReason, DiscardReason, Outcome, QueueId, Reply, Sequence, SessionId, Settlement,
    Time, Token, Value, attributes,
};

use super::Deliverer;
use crate::Ledger;
use crate::dispatcher::cleanup::DeliveryRule;
use crate::dispatcher::queues::{Checkout, Exit, Need, QueueEffect, Requeue};
use crate::dispatcher::sessions::{Request, ResumeOn};
use crate::dispatcher::stats::Warning;
use crate::leases::LeasedRun;
use crate::policy::{Retry, is_quorum};

/// Messages that are rejected or requeued between two checks of the turn's budget.
const SLICE: u32 = 1000;

impl Deliverer<'_> {
    /// Settles deliveries. Those that are settled already, or were delivered under another epoch,
    /// are ignored.
    pub(crate) fn settle(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        token: Token,
        settlements: Vec<Settlement>,
    ) {
        let mark = self.turn.proposals.mark();
        let Some((settlements, when)) = self.settle_slice(ledger, session, settlements) else {
            return self.sessions.answer_since(self.turn, mark, session, token, Ok(Reply::Ok));
        };
        // The answer waits for what is done already.
        self.sessions.follow_facts_since(self.turn, mark, session);
        let rest = Command::Settle { token, settlements, transaction: None };
        self.sessions.suspend(session, Request::Command(rest), when);
        if when == ResumeOn::MovesAllowed && self.bring_forward(session) {
            self.sessions.suspended.end_waiting_to_move(session);
        }
    }

    /// Settles as much as one turn may, and returns the rest with when it goes on. Accepting costs next
    /// to nothing; other messages are moved one by one. Rejections that wait for memory hold up none of
    /// the others.
    fn settle_slice(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        settlements: Vec<Settlement>,
    ) -> Option<(Vec<Settlement>, ResumeOn)> {
        let all_at_once = self.sessions.get(session).is_none_or(|s| s.closing)
            || settlements.iter().all(|s| s.outcome == Outcome::Accept);
        if all_at_once {
            self.settle_now(ledger, session, &settlements);
            return None;
        }
        // Until its consumers are gone, they keep others from their queues. That must not wait for memory.
        let has_left = self.sessions.get(session).is_some_and(|s| s.has_left);
        let mut held: Vec<Settlement> = Vec::new();
        let mut left = settlements.into_iter();
        while let Some(next) = left.next() {
            let mut next = next;
            while next.len > 0 {
                let len =
                    if next.outcome == Outcome::Accept { next.len } else { next.len.min(SLICE) };
                let slice = [Settlement { len, ..next }];
                let when = if self.turn.is_budget_spent() {
                    Some(ResumeOn::NextTurn)
                } else if !has_left && !self.turn.may_move() && self.queues.is_move(&next) {
                    held.push(next);
                    break;
                } else {
                    // What needs too many pages at once is settled page by page.
                    let lacks_pages = self.queues.need_pages(ledger, &slice) == Need::Awaited;
                    lacks_pages.then_some(ResumeOn::PagesLoaded)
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
        (!held.is_empty()).then_some((held, ResumeOn::MovesAllowed))
    }

    /// Settles deliveries at once. The session's later effects wait for the commit only if a message
    /// is requeued or moved; an accepted message is gone for everybody already.
    pub(crate) fn settle_now(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        settlements: &[Settlement],
    ) {
        let mark = self.turn.proposals.mark();
        for s in settlements {
            let Some(queue) = self.queues.get_mut(s.queue) else { continue };
            if queue.stream().is_some() {
                self.stream_manager().settle(s);
                continue;
            }
            let taken = queue.checkouts_mut().take(s.first, s.len, s.epoch);
            for checkout in taken {
                self.consumer_manager().refund_credit(s.queue, &checkout);
                self.settle_checkout(ledger, s.queue, &checkout, s.outcome);
            }
        }
        if settlements.iter().any(|s| s.outcome != Outcome::Accept) {
            self.sessions.follow_facts_since(self.turn, mark, session);
        }
    }

    /// Moves the deadlines of deliveries that are still checked out under the epochs named.
    pub(crate) fn extend(
        &mut self,
        session: SessionId,
        token: Token,
        deliveries: &[Settlement],
        deadline: Time,
    ) {
        for d in deliveries {
            let Some(queue) = self.queues.get_mut(d.queue) else { continue };
            let checkouts = queue.checkouts_mut();
            for checkout in checkouts.take(d.first, d.len, d.epoch) {
                checkouts.insert(Checkout { deadline, ..checkout });
            }
            self.queues.wake_at(deadline, d.queue);
        }
        self.sessions.answer(self.turn, session, token, Ok(Reply::Ok));
    }

    pub(super) fn settle_checkout(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        c: &Checkout,
        outcome: Outcome,
    ) {
        // An AMQP 0-9-1 session requeues its deliveries itself when a node stops.
        let is_interrupted = outcome == Outcome::Requeue && self.is_interrupted(c.holder.session);
        #[cfg(test)]
        let is_interrupted = is_interrupted && !crate::testing::Fault::CountedStops.is_planted();
        if is_interrupted {
            return self.requeue_interrupted(ledger, id, c);
        }
        if matches!(outcome, Outcome::Requeue | Outcome::Nack | Outcome::Fail)
            && c.holder.is_link
            && self.queues.get(id).is_some_and(|queue| queue.is_in_mesh())
        {
            // A broken link says nothing about the message, so the delivery limit must not drop it.
            self.turn.budget.add_steps(1);
            return self.requeue_counted(ledger, id, c.first, c.len.into(), Requeue::InPlace);
        }
        let outcome = self.queues.effective_outcome(id, outcome);
        if matches!(outcome, Outcome::Modify { undeliverable_here: true, .. }) {
            self.consumer_manager().decline(c);
        }
        if let Outcome::Modify { delivery_failed, .. } = outcome
            && c.retry_at > self.turn.clock.log
        {
            return self.postpone(ledger, id, c, delivery_failed);
        }
        self.settle_range(ledger, id, c.first, c.len.into(), outcome);
    }

    /// Settles messages that are neither ready, hidden nor checked out any more.
    pub(crate) fn settle_range(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        first: Sequence,
        len: u64,
        outcome: Outcome,
    ) {
        if outcome != Outcome::Accept {
            self.turn.budget.add_steps(1);
        }
        match outcome {
            #[cfg(test)]
            Outcome::Delete if crate::testing::Fault::UncountedDeletions.is_planted() => {
                self.settle_range(ledger, id, first, len, Outcome::Accept);
            }
            Outcome::Accept => {
                let removal = Exit::Acknowledged.of(id, first, len);
                self.queues.remove_messages(self.turn, self.stats, removal);
            }
            Outcome::Delete => {
                let removal = Exit::Discarded(DiscardReason::Deleted).of(id, first, len);
                self.queues.remove_messages(self.turn, self.stats, removal);
            }
            Outcome::Nack if self.follows_4_3(id) => {
                let how =
                    if self.requeues_at_back(id) { Requeue::AtBack } else { Requeue::InPlace };
                self.requeue_returned(ledger, id, first, len, how);
            }
            Outcome::Nack | Outcome::Fail if !self.follows_4_3(id) && self.requeues_at_back(id) => {
                self.requeue_counted(ledger, id, first, len, Requeue::AtBack);
            }
            Outcome::Requeue | Outcome::Nack | Outcome::Fail => {
                self.requeue_failed(ledger, id, first, len)
            }
            Outcome::Modify { delivery_failed: true, .. } if self.retries_only_poison(id) => {
                self.requeue_counted(ledger, id, first, len, Requeue::InPlace);
            }
            Outcome::Modify { delivery_failed: true, .. } => {
                self.requeue_failed(ledger, id, first, len);
            }
            Outcome::Modify { .. } => {
                self.requeue_returned(ledger, id, first, len, Requeue::InPlace)
            }
            Outcome::Reject => {
                self.dead_letters().discard_range(ledger, id, first, len, DeathReason::Rejected);
            }
            Outcome::DeadLetter(Failure::Expired) => {
                self.dead_letters().discard_range(ledger, id, first, len, DeathReason::Expired);
            }
            Outcome::DeadLetter(failure) => self.settle_poison(ledger, id, first, len, failure),
        }
    }

    /// Whether nacked messages go to the back, as in RabbitMQ's quorum queues. Without a delivery
    /// limit or a retry delay, a message that always fails would otherwise block the queue.
    fn requeues_at_back(&self, id: QueueId) -> bool {
        let Some(queue) = self.queues.get(id) else { return false };
        is_quorum(&queue.def)
            && queue.options().delivery_limit.is_none()
            && self.retry_of(id).is_none_or(|retry| !retry.failed || queue.follows_4_3())
            // Groups promise their order.
            && queue.owners().is_none()
            && queue.ready.groups().is_none()
    }

    /// Requeues messages with one more failed delivery, and drops or dead-letters those that exceed
    /// the queue's delivery limit. The queue's retry delay applies, if it has one.
    pub(crate) fn requeue_failed(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        first: Sequence,
        len: u64,
    ) {
        let retry = self.retry_of(id).filter(|retry| retry.failed);
        self.requeue_within_limit(ledger, id, first, len, retry, false);
    }

    /// The same with the delays of `retry`.
    pub(super) fn requeue_within_limit(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        first: Sequence,
        len: u64,
        retry: Option<Retry>,
        is_poison: bool,
    ) {
        let Some(queue) = self.queues.get(id) else { return };
        let has_limit = queue.options().delivery_limit.is_some() && !self.lacks_dead_letters(id);
        if !has_limit && retry.is_none() {
            return self.requeue_counted(ledger, id, first, len, Requeue::InPlace);
        }
        let mut at = first;
        while at < first + len {
            let Some(queue) = self.queues.get_mut(id) else { return };
            let Some(part) = queue.find(ledger, at, first + len - at) else {
                panic!("queue {id}: message {at} is checked out and nowhere");
            };
            let count = part.delivery_count(0);
            let counts_poison = is_poison && retry.is_some_and(|retry| !retry.failed);
            let rest = if counts_poison { 1 } else { (part.end() - at) as u32 };
            let alike =
                (1..rest).take_while(|i| part.delivery_count(*i) == count).count() as u64 + 1;
            let from = at;
            at += alike;
            // A move resets the delivery count, but keeps the property.
            let retries = counts_poison.then(|| self.poison_retries(ledger, id, from)).flatten();
            let failed = retries.unwrap_or(u64::MAX).min(count.into()) + 1;
            let Some(queue) = self.queues.get_mut(id) else { return };
            if !has_limit || queue.options().delivery_limit.is_none_or(|limit| failed <= limit) {
                if let Some(retry) = retry.filter(|_| is_poison) {
                    self.note_redelivery_delay(
                        ledger,
                        id,
                        from,
                        alike,
                        retry.delay_ms(failed),
                        failed,
                    );
                }
                let lease = retry.map(|retry| retry.lease(self.turn.clock.log, failed));
                let how = lease.map_or(Requeue::InPlace, Requeue::Hidden);
                self.requeue_counted(ledger, id, from, alike, how);
                continue;
            }
            if !queue.has_dead_letter_target()
                && !queue.retries_poison()
                && !queue.has_default_delivery_limit()
            {
                let undeliverable = &mut queue.rare_mut().undeliverable;
                *undeliverable += alike;
                let total = *undeliverable;
                self.stats.warn(Warning::Undeliverable {
                    vhost: Arc::clone(&queue.vhost),
                    queue: Arc::clone(&queue.def.name),
                    total,
                });
            }
            self.dead_letters().discard_range(ledger, id, from, alike, DeathReason::DeliveryLimit);
        }
    }

    /// Counts a failed delivery of each message and requeues it. A durable message is ready again once
    /// the count is committed, so that no delivery shows a count that a failover could take back.
    pub(super) fn requeue_counted(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        first: Sequence,
        len: u64,
        how: Requeue,
    ) {
        let Some(queue) = self.queues.get_mut(id) else { return };
        for (first, len, durable) in queue.by_durability(first, len) {
            if durable {
                self.turn.log_failed(id, first, len);
                if let Requeue::Hidden(lease) = how {
                    self.turn.log_lease(id, LeasedRun { first, len, lease });
                }
                self.turn.proposals.after_next(QueueEffect::Requeue { queue: id, first, len, how });
                if let Some(queue) = self.queues.get_mut(id) {
                    queue.rare_mut().returning += len;
                    if let Some(leased) = queue.leased_if_any() {
                        leased.returning.add(first, len);
                    }
                }
            } else if let Some(queue) = self.queues.get_mut(id) {
                queue.volatile_mut().count_failed(first, len);
                queue.requeue_as(ledger, first, len, how);
                self.queues.mark_dirty(id);
            }
        }
    }

    /// When messages of a queue are tried again that come back.
    pub(super) fn retry_of(&self, id: QueueId) -> Option<Retry> {
        self.queues.get(id)?.rare()?.retry
    }

    /// Whether the dead-letter queue for messages over the delivery limit is missing. They then
    /// stay in their queue, because configuring one means that they should not be dropped.
    fn lacks_dead_letters(&self, id: QueueId) -> bool {
        let Some(queue) = self.queues.get(id) else { return false };
        let target = queue.attributes().and_then(|set| set.get(attributes::DEAD_LETTER_QUEUE));
        let target = target.and_then(Value::as_str);
        target.is_some_and(|target| {
            let found = self.catalog.topology().queue(&queue.vhost, target).ok();
            found.is_none_or(|found| self.catalog.is_dying(found.id))
        })
    }

    /// Whether a session ends in a way that says nothing about its messages.
    fn is_interrupted(&self, session: SessionId) -> bool {
        self.sessions.get(session).is_some_and(|it| it.rules().deliveries != DeliveryRule::Counted)
    }

    /// Requeues deliveries that a node's stop or failure has cut off. As after a leader change, they are
    /// marked but not counted, because clients apply their own limits to the count.
    pub(super) fn requeue_interrupted(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        checkout: &Checkout,
    ) {
        self.turn.budget.add_steps(1);
        let Some(queue) = self.queues.get_mut(id) else { return };
        if let Some(ms) = queue.rare().and_then(|rare| rare.disconnected_timeout_ms)
            && let Some(session) = self.sessions.get(checkout.holder.session)
            && session.rules().deliveries == DeliveryRule::Held
        {
            let deadline = self.turn.clock.monotonic + Duration::from_millis(ms);
            return self.consumer_manager().check_out(id, checkout.disconnected_until(deadline));
        }
        let checkouts = queue.checkouts_mut();
        checkouts.interrupted_below = checkouts.interrupted_below.max(checkout.end());
        queue.requeue(ledger, checkout.first, checkout.len.into());
        self.queues.mark_dirty(id);
    }

    /// Requeues a session's deliveries from one queue: `max` runs at the most. They count as failed
    /// unless the session was interrupted. Returns whether that was all.
    pub(crate) fn requeue_some_of(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        session: SessionId,
        max: usize,
    ) -> bool {
        let queue = self.queues.get_mut(id);
        let Some(checkouts) = queue.and_then(|queue| queue.checkouts.as_mut()) else { return true };
        let taken = checkouts.take_of(session, max);
        if !taken.is_empty() {
            self.queues.note_settled(self.turn, id);
        }
        let is_interrupted = self.is_interrupted(session);
        // ActiveMQ's redelivery plugin limits only poison messages.
        let is_exempt = self.retries_only_poison(id);
        for checkout in &taken {
            if is_interrupted {
                self.requeue_interrupted(ledger, id, checkout);
            } else if is_exempt {
                self.turn.budget.add_steps(1);
                self.requeue_counted(
                    ledger,
                    id,
                    checkout.first,
                    checkout.len.into(),
                    Requeue::InPlace,
                );
            } else {
                self.settle_checkout(ledger, id, checkout, Outcome::Requeue);
            }
        }
        self.stats.update_queue(self.turn, self.queues, id);
        taken.len() < max
    }
}
