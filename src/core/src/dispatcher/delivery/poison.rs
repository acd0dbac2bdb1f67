//! Poison messages of JMS consumers, which a policy may retry as ActiveMQ's redelivery plugin does.

use isthmus_model::jms::{Failure, REDELIVERY_DELAY};
use isthmus_model::{QueueId, Sequence, Table, Value};

use super::Deliverer;
use crate::Ledger;
use crate::dispatcher::dead_letters::Cause;

impl Deliverer<'_> {
    /// Retries or dead-letters messages that their consumer has given up on.
    pub(super) fn settle_poison(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        first: Sequence,
        len: u64,
        failure: Failure,
    ) {
        // A client would refuse a duplicate again and again.
        let retry = self.retry_of(ledger, id);
        match retry.filter(|retry| retry.poison && failure != Failure::Duplicate) {
            Some(retry) => self.requeue_within_limit(ledger, id, first, len, Some(retry), true),
            None => self.dead_letters().discard_range(ledger, id, first, len, Cause::Poison),
        }
    }

    /// Adds the delay to messages that are retried. Without it, ActiveMQ's client returns a message
    /// unseen once its count exceeds the client's own limit.
    pub(super) fn note_redelivery_delay(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        first: Sequence,
        len: u64,
        delay_ms: u64,
    ) {
        let headers =
            Table(vec![(REDELIVERY_DELAY.to_owned(), Value::Int(delay_ms.cast_signed()))]);
        let (mut at, end) = (first, first + len);
        // Pages were read for the settlement, unless its session is closing.
        while at < end
            && let Some(part) = self.queues.get(id).and_then(|q| q.find(ledger, at, end - at))
            && let Some(run) = self.queues.fetch(id, part)
        {
            self.queues.annotate_run(self.turn, id, &run, &headers);
            at = run.end();
        }
    }
}
