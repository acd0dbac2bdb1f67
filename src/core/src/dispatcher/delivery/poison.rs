//! Poison messages of JMS consumers, which a policy may retry as ActiveMQ's redelivery plugin does.

use isthmus_model::jms::{Failure, REDELIVERY_DELAY, RETRY_COUNT};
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
        let retry = self.retry_of(id);
        match retry.filter(|retry| retry.poison && failure != Failure::Duplicate) {
            Some(retry) => self.requeue_within_limit(ledger, id, first, len, Some(retry), true),
            None => self.dead_letters().discard_range(ledger, id, first, len, Cause::Poison),
        }
    }

    /// Whether a queue leaves it to JMS clients to decide when processing has failed.
    pub(super) fn retries_only_poison(&self, id: QueueId) -> bool {
        self.retry_of(id).is_some_and(|retry| retry.poison && !retry.failed)
    }

    /// How often the message at `first` has been retried as poison.
    pub(super) fn poison_retries(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        first: Sequence,
    ) -> Option<u64> {
        let part = self.queues.get(id)?.find(ledger, first, 1)?;
        let added = self.queues.fetch(id, part)?.annotations;
        let count = added.and_then(|added| added.headers.get(RETRY_COUNT)?.as_i64());
        count.unwrap_or(0).try_into().ok()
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
        retries: u64,
    ) {
        let header = |(name, n): (&str, u64)| (name.to_owned(), Value::Int(n.cast_signed()));
        let headers =
            Table([(REDELIVERY_DELAY, delay_ms), (RETRY_COUNT, retries)].map(header).into());
        let (mut at, end) = (first, first + len);
        // Pages were read for the settlement, unless its session is closing.
        while let Some(run) = self.run_at(ledger, id, at, end) {
            self.queues.annotate_run(self.turn, id, &run, &headers);
            at = run.end();
        }
    }
}
