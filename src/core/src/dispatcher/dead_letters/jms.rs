//! `ActiveMQ.DLQ`: the fallback for JMS messages that no dead-letter exchange takes.
//!
//! Queues are shared between protocols, so the clients decide whose rules apply: the consumer for a
//! poison message, and the publisher for an expired one. See ADR 17.

use std::sync::Arc;

use isthmus_model::jms::{DEAD_LETTER_QUEUE, FAILURE_CAUSE, ORIGINAL_EXPIRATION};
use isthmus_model::{
    Annotations, DeathReason, EncodingId, QueueId, RecordFlags, Table, Time, Value,
};

use super::{Cause, DeadLetters};
use crate::MessageRun;
use crate::dispatcher::queues::Queue;
use crate::topology::SERVICE_QUEUE_PREFIX;

impl DeadLetters<'_> {
    /// Whether any message that leaves `queue` for this cause can go to the fallback.
    pub(super) fn has_fallback(&self, queue: &Queue, cause: Cause) -> bool {
        let applies = match cause {
            Cause::Plain(DeathReason::DeliveryLimit) => queue.retries_poison(),
            Cause::Plain(DeathReason::Expired) if queue.discards_expired() => false,
            Cause::Plain(DeathReason::Expired)
            | Cause::FullWhenDue
            | Cause::Poison
            | Cause::SlowSubscriber => true,
            Cause::Plain(_) | Cause::FullForLink | Cause::FullForTopic | Cause::Retention => false,
        };
        let name = &*queue.def.name;
        applies && name != DEAD_LETTER_QUEUE && !name.starts_with(SERVICE_QUEUE_PREFIX)
    }

    /// Whether the fallback takes any message of `run`.
    pub(super) fn fallback_takes(&self, id: QueueId, run: &MessageRun, cause: Cause) -> bool {
        let Some(queue) = self.queues.get(id).filter(|queue| self.has_fallback(queue, cause))
        else {
            return false;
        };
        let (batch, ttl_ms) = (&*run.batch, queue.ttl_ms_at(run.enqueued_at));
        let encoding = self.turn.options.encodings.get(batch.encoding);
        // Plain AMQP 1.0 clients show ActiveMQ's conventions only by creating queues on first use.
        let are_all_jms = batch.encoding == EncodingId::AMQP_1_0 && queue.is_sticky();
        // Copies for non-durable subscribers and MQTT sessions would flood the queue.
        let keeps_copies = queue.is_durable() && !self.clients.is_held(id);
        let forwarded_to = run.annotations.as_deref().and_then(|it| it.exchange.as_deref());
        (0..run.len).any(|i| {
            let record = &batch.records[(run.record + i) as usize];
            let is_jms = || {
                (keeps_copies || forwarded_to.map_or(record.exchange.len == 0, str::is_empty))
                    && (are_all_jms || encoding.is_some_and(|e| e.is_jms(batch.head(record))))
            };
            record.flags.has(RecordFlags::DURABLE)
                && match cause {
                    Cause::SlowSubscriber
                    | Cause::Poison
                    | Cause::Plain(DeathReason::DeliveryLimit) => true,
                    Cause::FullWhenDue => is_jms(),
                    Cause::FullForLink | Cause::FullForTopic | Cause::Retention => false,
                    // An operator sets a queue's time to live to get rid of messages.
                    Cause::Plain(_) => {
                        run.expires_at(i, None) == run.expires_at(i, ttl_ms) && is_jms()
                    }
                }
        })
    }

    /// Addresses a dead letter to a queue, and returns that queue. It is created if necessary.
    pub(super) fn route_to_queue(
        &mut self,
        vhost: &Arc<str>,
        name: &str,
        run: &MessageRun,
        annotations: &mut Annotations,
    ) -> Option<QueueId> {
        let id = self.topology_editor().ensure_durable_queue(vhost, name)?;
        let id = self.catalog.recipient(self.queues, id);
        self.catalog.ensure_policies(self.turn, self.queues, id);
        annotations.exchange = Some("".into());
        annotations.routing_key = Some(name.into());
        let expires_at = self.turn.calendar.to_unix(run.expires_at(0, None));
        // JMS applications expect it in every poison message. OpenWire adds it to its own.
        let needs_zero = run.batch.encoding == EncodingId::STOMP
            && annotations.headers.get(FAILURE_CAUSE).is_some()
            && annotations.headers.get(ORIGINAL_EXPIRATION).is_none();
        let ms = (expires_at != Time::NEVER).then(|| expires_at.as_millis());
        if let Some(ms) = ms.or(needs_zero.then_some(0)) {
            let ms = Value::Int(ms.cast_signed());
            annotations.headers.merge(&Table(vec![(ORIGINAL_EXPIRATION.to_owned(), ms)]));
        }
        Some(id)
    }
}
