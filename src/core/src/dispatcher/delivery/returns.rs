//! Messages that come back without a failure, or for a time that their consumer has chosen (ADR 70).

use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{ACQUIRED_COUNT, QueueId, Sequence, Settlement, TTL_MS_MAX, Table, Value};

use super::Deliverer;
use crate::dispatcher::queues::{Checkout, Queue, Requeue};
use crate::leases::LeasedRun;
use crate::policy::Retry;
use crate::{Ledger, MessageRun};

/// The annotation with which an AMQP 1.0 consumer asks for a retry time.
const DELIVERY_TIME: &str = "x-opt-delivery-time";

fn acquired(count: i64) -> Table {
    Table(vec![(ACQUIRED_COUNT.to_owned(), Value::Int(count))])
}

impl Deliverer<'_> {
    #[inline]
    pub(super) fn follows_4_3(&self, id: QueueId) -> bool {
        self.queues.get(id).is_some_and(Queue::follows_4_3)
    }

    /// The first run of the messages from `at` to `end`; `None` at the end, or if its page must be
    /// read first.
    pub(super) fn run_at(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        at: Sequence,
        end: Sequence,
    ) -> Option<MessageRun> {
        let part = self.queues.get(id).filter(|_| at < end)?.find(ledger, at, end - at)?;
        self.queues.fetch(id, part)
    }

    /// Requeues messages whose delivery has not failed. The queue's retry delay replaces `how`.
    pub(super) fn requeue_returned(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        first: Sequence,
        len: u64,
        how: Requeue,
    ) {
        self.count_returns(ledger, id, first, len);
        let Some(retry) = self.retry_of(id).filter(|retry| retry.returned) else {
            if let Some(queue) = self.queues.get_mut(id) {
                queue.requeue_as(ledger, first, len, how);
            }
            return self.queues.mark_dirty(id);
        };
        let (mut at, end) = (first, first + len);
        while at < end
            && let Some(part) = self.queues.get(id).and_then(|it| it.find(ledger, at, end - at))
        {
            let failed = part.delivery_count(0);
            let rest = 1..(part.end() - at) as u32;
            let len = rest.take_while(|i| part.delivery_count(*i) == failed).count() as u64 + 1;
            let lease = retry.lease(self.turn.clock.log, failed.into());
            self.queues.hide(self.turn, id, LeasedRun { first: at, len, lease });
            at += len;
        }
    }

    fn count_returns(&mut self, ledger: &Ledger, id: QueueId, first: Sequence, len: u64) {
        if !self.follows_4_3(id) {
            return;
        }
        let mut at = first;
        // Pages were read for the settlement, unless its session is closing.
        while let Some(run) = self.run_at(ledger, id, at, first + len) {
            self.queues.annotate_run(
                self.turn,
                id,
                &run,
                &acquired(run.returns().saturating_add(1)),
            );
            at = run.end();
        }
    }

    /// Messages as their consumer gets them: with their failures in [`ACQUIRED_COUNT`] too.
    #[inline]
    pub(super) fn with_acquired_count(&self, id: QueueId, mut run: MessageRun) -> MessageRun {
        if run.delivery_count > 0 && self.follows_4_3(id) {
            let count = acquired(run.acquired_count());
            Arc::make_mut(run.annotations.get_or_insert_default()).headers.merge(&count);
        }
        run
    }

    /// Notes the retry time among `headers` for the settlement that follows. Unlike the header, it
    /// ends with this delivery.
    pub(super) fn note_retry_time(&mut self, deliveries: &[Settlement], headers: &Table) {
        let unix_ms = match headers.get(DELIVERY_TIME) {
            Some(Value::Timestamp(ms)) => Some(*ms),
            other => other.and_then(Value::as_i64),
        };
        let Some(unix_ms) = unix_ms.and_then(|ms| u64::try_from(ms).ok()) else { return };
        let delay_ms = unix_ms.saturating_sub(self.turn.unix_time().as_millis()).min(TTL_MS_MAX);
        let retry_at = self.turn.clock.log + Duration::from_millis(delay_ms);
        for delivery in deliveries {
            let queue = self.queues.get_mut(delivery.queue);
            let Some(checkouts) = queue.and_then(|queue| queue.checkouts.as_mut()) else {
                continue;
            };
            for checkout in checkouts.take(delivery.first, delivery.len, delivery.epoch) {
                checkouts.insert(Checkout { retry_at, ..checkout });
            }
        }
    }

    /// Requeues deliveries for their own retry time, which replaces the queue's delay.
    pub(super) fn postpone(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        c: &Checkout,
        has_failed: bool,
    ) {
        self.turn.budget.add_steps(1);
        let (first, len, now) = (c.first, u64::from(c.len), self.turn.clock.log);
        let retry = Retry::after(c.retry_at.since(now));
        let lease = retry.lease(now, 1);
        if !has_failed {
            self.count_returns(ledger, id, first, len);
            self.queues.hide(self.turn, id, LeasedRun { first, len, lease });
        } else if self.retries_only_poison(id) {
            self.requeue_counted(ledger, id, first, len, Requeue::Hidden(lease));
        } else {
            self.requeue_within_limit(ledger, id, first, len, Some(retry), false);
        }
    }
}
