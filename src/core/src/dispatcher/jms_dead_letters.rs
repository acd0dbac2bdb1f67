//! `ActiveMQ.DLQ`: the fallback for JMS messages that no dead-letter exchange takes.
//!
//! Queues are shared between protocols, so the clients decide whose rules apply: the consumer for a
//! poison message, and the publisher for an expired one. See ADR 17.

use std::sync::Arc;

use isthmus_model::jms::{DEAD_LETTER_QUEUE, Failure, ORIGINAL_EXPIRATION};
use isthmus_model::{
    Annotations, Behaviour, DeathReason, EncodingId, Outcome, QueueId, RecordFlags, Table, Time,
    Value,
};

use super::Dispatcher;
use super::deadletter::Cause;
use super::queue::Queue;
use crate::topology::SERVICE_QUEUE_PREFIX;
use crate::{Ledger, MessageRun};

pub(super) fn is_enabled(ledger: &Ledger) -> bool {
    ledger.settings().is_enabled(Behaviour::JmsDeadLetters)
}

impl Dispatcher {
    /// What an outcome means for a message of this queue.
    #[inline]
    pub(super) fn effective_outcome(&self, id: QueueId, outcome: Outcome) -> Outcome {
        let Outcome::DeadLetter(failure) = outcome else { return outcome };
        // A dead letter that fails again has nowhere to go, so it stays for other consumers.
        let is_last_stop = self.queues.get(&id).is_some_and(|queue| {
            &*queue.def.name == DEAD_LETTER_QUEUE && queue.options().dead_letter_exchange.is_none()
        });
        match failure {
            Failure::Undeliverable { delivery_failed }
                if is_last_stop || !self.jms_dead_letters =>
            {
                Outcome::Modify { delivery_failed, undeliverable_here: true }
            }
            Failure::Poison if is_last_stop && self.jms_dead_letters => {
                Outcome::Modify { delivery_failed: true, undeliverable_here: true }
            }
            _ => outcome,
        }
    }

    /// Whether any message that leaves `queue` for this cause can go to the fallback.
    pub(super) fn has_fallback(&self, queue: &Queue, cause: Cause) -> bool {
        let applies = match cause {
            // Whoever has set an exchange wants poison messages kept, on an upgraded broker too.
            Cause::Poison => {
                self.jms_dead_letters || queue.options().dead_letter_exchange.is_some()
            }
            Cause::Plain(DeathReason::Expired) | Cause::FullWhenDue => self.jms_dead_letters,
            Cause::Plain(_) => false,
        };
        let name = &*queue.def.name;
        applies && name != DEAD_LETTER_QUEUE && !name.starts_with(SERVICE_QUEUE_PREFIX)
    }

    /// Whether the fallback takes any message of `run`.
    pub(super) fn fallback_takes(&self, id: QueueId, run: &MessageRun, cause: Cause) -> bool {
        let Some(queue) = self.queues.get(&id).filter(|queue| self.has_fallback(queue, cause))
        else {
            return false;
        };
        let (batch, ttl_ms) = (&*run.batch, queue.options().message_ttl_ms);
        let encoding = self.options.encodings.get(batch.encoding);
        // Plain AMQP 1.0 clients show ActiveMQ's conventions only by creating queues on first use.
        let are_all_jms = batch.encoding == EncodingId::AMQP_1_0 && queue.is_sticky();
        // Copies for non-durable subscribers and MQTT sessions would flood the queue.
        let keeps_copies = queue.is_durable() && !self.clients.lasting.is_held(id);
        (0..run.len).any(|i| {
            let record = &batch.records[(run.record + i) as usize];
            let is_jms = || {
                (keeps_copies || record.exchange.len == 0)
                    && (are_all_jms || encoding.is_some_and(|e| e.is_jms(batch.head(record))))
            };
            record.flags.has(RecordFlags::DURABLE)
                && match cause {
                    Cause::Poison => true,
                    Cause::FullWhenDue => is_jms(),
                    // An operator sets a queue's time to live to get rid of messages.
                    Cause::Plain(_) => {
                        run.expires_at(i, None) == run.expires_at(i, ttl_ms) && is_jms()
                    }
                }
        })
    }

    /// Addresses a dead letter to the fallback, and returns that queue. It is created if necessary.
    pub(super) fn route_to_fallback(
        &mut self,
        vhost: &Arc<str>,
        run: &MessageRun,
        annotations: &mut Annotations,
    ) -> Option<QueueId> {
        let id = self.ensure_durable_queue(vhost, DEAD_LETTER_QUEUE)?;
        self.ensure_policies(id);
        annotations.exchange = Some("".into());
        annotations.routing_key = Some(DEAD_LETTER_QUEUE.into());
        let expires_at = run.expires_at(0, None);
        if expires_at != Time::NEVER && self.logs_attributes {
            let ms = Value::Int(expires_at.as_millis().cast_signed());
            annotations.headers.merge(&Table(vec![(ORIGINAL_EXPIRATION.to_owned(), ms)]));
        }
        Some(id)
    }
}
