//! Messages that a function or an HTTP API has failed: they are retried after a delay, until a limit
//! if there is one.
//!
//! If the source lends its messages, they go back to it, so that their count is durable and they
//! take no room here. Otherwise the pump keeps them, and keeps their groups closed.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use isthmus_backoff::backoff;
use tokio::time::Instant;

use super::Pump;
use super::function_health::FailedInvocation;
use crate::definition::Order;
use crate::end::{Failure, Verdict};
use crate::lanes::Closed;
use crate::message::{Message, Receipt, Reception};

/// The default, unless the source queue has a visibility timeout.
const DELAY: Duration = Duration::from_secs(30);

const UNLIMITED: u32 = u32::MAX;

/// Without a limit, one in this many attempts is a batch of its own.
const ALONE_EVERY: u32 = 5;

/// Messages that the pump keeps until a time, earliest first, with the lanes that wait for them.
pub(super) type Delayed = VecDeque<(Instant, Closed, Vec<Message>)>;

#[derive(Clone, Copy)]
pub(super) struct Policy {
    delay: Duration,
    /// Whether the delay starts at one second and doubles, so that a brief error holds no shard long.
    backs_off: bool,
    receives_max: u32,
    /// Whether messages wait at the source.
    gives_back: bool,
    /// Whether the source queue moves them to its own dead-letter queue.
    source_dead_letters: bool,
    /// What errors are attributed to.
    name: &'static str,
}

impl Pump<'_> {
    /// `None` unless the destination is a function.
    pub(super) fn redrive_policy(&self) -> Option<Policy> {
        let definition = &self.cx.definition;
        let function = definition.destination.function?;
        let terms = self.source.lease_terms();
        // Only a FIFO queue holds a group back behind a message that was returned to it.
        let gives_back = terms.is_some_and(|terms| {
            self.lanes.order() == Order::None || terms.is_fifo && definition.changes.group.is_none()
        });
        let terms = terms.unwrap_or_default();
        let limit = terms.receives_max.unwrap_or(UNLIMITED);
        let has_redrive = terms.dead_letters && terms.receives_max.is_some();
        let own = function.receives_max.unwrap_or(UNLIMITED);
        Some(Policy {
            delay: function.retry_delay.or(terms.visibility).unwrap_or(DELAY),
            backs_off: function.backs_off && function.retry_delay.is_none() && own == UNLIMITED,
            receives_max: own.min(limit),
            gives_back,
            source_dead_letters: gives_back && has_redrive && own >= limit,
            name: function.name,
        })
    }

    /// Starts to count how often a new message is given to the function.
    pub(super) fn receive(&self, message: &mut Message, policy: Policy) {
        let (count, now_ms) = (1 + u32::from(message.redelivered), self.cx.env().now_ms());
        message.reception.get_or_insert_with(|| Box::new(Reception::new(count, now_ms)));
        policy.isolate_last_attempt(message);
    }

    /// Deals with the messages that a batch has failed, each with its reason. The rest of the batch
    /// is back in the lanes.
    pub(super) fn redrive(&mut self, failed: Vec<(Message, String)>) {
        let Some(mut policy) = self.redrive_policy() else {
            return failed.into_iter().for_each(|(message, reason)| self.reject(message, reason));
        };
        let (now, mut retried) = (Instant::now(), Vec::new());
        // The destination works, so the bridge is neither stalled nor stuck.
        self.active_at = now;
        self.intake.note_progress(0, self.cx.definition.prefetch);
        if policy.backs_off {
            let attempts = failed[0].0.receive_count() - 1;
            policy.delay =
                backoff(Duration::from_secs(1), attempts.saturating_sub(1), policy.delay);
        }
        let error = Failure::temporary(&failed[0].1);
        self.cx.meter.note_error(error.at(policy.name), false, policy.delay);
        for (mut message, reason) in failed {
            let attempts = message.receive_count() - 1;
            if attempts >= policy.receives_max && !policy.source_dead_letters {
                self.reject(message, format!("it failed on attempt {attempts}: {reason}"));
            } else {
                policy.isolate_last_attempt(&mut message);
                retried.push(message);
            }
        }
        self.note_failure(error.text(), &retried, policy);
        if policy.gives_back {
            self.give_back(&retried, policy);
        } else if !retried.is_empty() {
            let due_at = now + policy.delay;
            let place = self.delayed.partition_point(|(at, ..)| *at <= due_at);
            self.delayed.insert(place, (due_at, self.lanes.close(&retried), retried));
        }
    }

    fn note_failure(&mut self, error: &str, retried: &[Message], policy: Policy) {
        for message in retried.iter().filter(|message| policy.is_exhausted(message)) {
            self.function_health.forget(&message.receipt);
        }
        // A message that blocks nothing and will be dead-lettered needs no attention yet.
        let blocks = self.lanes.order() != Order::None;
        let first = retried.iter().find(|message| !policy.is_exhausted(message));
        let delay = first.map_or(Duration::ZERO, |_| policy.delay);
        let first = first.filter(|_| blocks || policy.receives_max == UNLIMITED);
        let invocation = FailedInvocation {
            error,
            now_ms: self.cx.env().now_ms(),
            due_at: Instant::now() + delay,
            retried: first.map(|message| (message, blocks)),
        };
        self.function_health.note(&invocation, self.cx.meter.lock().counts.forwarded);
    }

    /// Returns failed messages to the source, and with them what follows in their groups or shards.
    fn give_back(&mut self, failed: &[Message], policy: Policy) {
        // SQS counts unsent messages too, so a dead letter would take the rest of its group along.
        let is_local = self.cx.definition.source.is_local_queue;
        let blocking = failed.iter().filter(|message| is_local || !policy.is_exhausted(message));
        let groups: HashSet<_> = blocking.map(Message::order_key).collect();
        let later = match self.lanes.order() {
            Order::None => Vec::new(),
            _ => self.lanes.remove(|each| groups.contains(&each.order_key())),
        };
        let mut returned: [Vec<Receipt>; 3] = Default::default();
        let [delayed, visible, unsent] = &mut returned;
        for message in failed {
            // After its last attempt the queue dead-letters it, which need not wait.
            let list = if policy.is_exhausted(message) { &mut *visible } else { &mut *delayed };
            list.push(message.receipt);
        }
        for message in &later {
            // A count would let a queue without a dead-letter queue drop it at its delivery limit.
            let counts = message.reception.as_ref().is_some_and(|reception| {
                reception.invocations > 0 && reception.count < policy.receives_max
            });
            let list =
                if counts && message.shard_record.is_none() { &mut *visible } else { &mut *unsent };
            list.push(message.receipt);
        }
        let delays = [Some(policy.delay), Some(Duration::ZERO), None];
        for (receipts, delay) in returned.iter().zip(delays).filter(|(all, _)| !all.is_empty()) {
            receipts.iter().for_each(|receipt| self.isolation.forget(receipt.tag));
            self.source.give_back(receipts, delay);
            self.let_go(receipts);
        }
    }

    /// Puts the messages whose delay is over back into their lanes.
    pub(super) fn resume_delayed(&mut self, now: Instant) {
        while let Some((_, closed, messages)) = self.delayed.pop_front_if(|(at, ..)| *at <= now) {
            self.lanes.finish(closed, messages);
        }
    }
}

impl Policy {
    /// Whether the source has delivered the message for the last time.
    fn is_exhausted(self, message: &Message) -> bool {
        message.reception.as_ref().map_or(1, |reception| reception.count) >= self.receives_max
    }

    /// The last attempt is a batch of its own, so that one bad message does not take the others of
    /// its batches to the dead-letter queue. Without a limit, it would hold them back forever.
    pub(super) fn isolate_last_attempt(self, message: &mut Message) {
        let count = message.receive_count();
        message.is_suspect |= count >= self.receives_max.max(2)
            || self.receives_max == UNLIMITED && count.is_multiple_of(ALONE_EVERY);
    }
}

/// Takes back the success of whatever follows a failed message of its group in an ordered batch.
pub(super) fn keep_order(order: Order, batch: &[Message], verdicts: &mut [Verdict]) {
    let mut failed = HashSet::new();
    for (message, verdict) in batch.iter().zip(verdicts).filter(|_| order != Order::None) {
        let group = message.order_key();
        match verdict {
            Verdict::Failed(_) => {
                failed.insert(group);
            }
            Verdict::Accepted if failed.contains(&group) => *verdict = Verdict::InDoubt,
            _ => {}
        }
    }
}
