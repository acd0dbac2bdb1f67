//! Parking: the last resort for messages that the broker gives up on although nobody has asked it to
//! (ADR 61).

use std::sync::Arc;

use isthmus_model::internal::{ERROR_HEADER, parking_queue};
use isthmus_model::{
    Annotations, CommandError, DeathReason, DiscardReason, EncodingId, QueueId, RecordFlags, Reply,
    SessionId, Table, Time, Value, attributes,
};

use super::{Cause, DeadLetters};
use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::Queue;
use crate::dispatcher::stats::Warning;
use crate::{Ledger, MessageRun};

impl Queue {
    /// Whether it has a delivery limit that nobody has set.
    pub(crate) fn has_default_delivery_limit(&self) -> bool {
        self.options().delivery_limit.is_some()
            && !self.policies().sets_delivery_limit(&self.def)
            && self.attributes().is_none_or(|set| set.get(attributes::DELIVERY_LIMIT).is_none())
    }

    /// Whether the first message of `run` must never be stored, which parking would do.
    fn forbids_storing(&self, run: &MessageRun) -> bool {
        !run.batch.records[run.record as usize].flags.has(RecordFlags::DURABLE)
            && (run.batch.encoding == EncodingId::MQTT || self.is_memory_only())
            && self.volatile().run(run.first).is_some()
    }
}

impl DeadLetters<'_> {
    /// Whether no policy asks for discarding what would be parked from the queue `source`.
    pub(crate) fn may_park(&self, vhost: &str, source: &str) -> bool {
        #[cfg(test)]
        if crate::testing::Fault::NoParking.is_planted() {
            return false;
        }
        let (policies, topology) = (self.catalog.policies(), self.catalog.topology());
        let queue = topology.queue(vhost, source).ok().and_then(|entry| self.queues.get(entry.id));
        policies.is_empty(vhost)
            || queue.is_none_or(|queue| !queue.policies().discards_undeliverable())
                && !policies.of_new_queue(vhost, &parking_queue(source)).discards_undeliverable()
    }

    /// Whether a queue parks the messages that have arrived by `since`, if they leave for this cause
    /// without a dead-letter target.
    pub(super) fn parks_without_target(&self, queue: &Queue, cause: Cause, since: Time) -> bool {
        let is_unrequested = match cause {
            Cause::Plain(DeathReason::DeliveryLimit) => queue.has_default_delivery_limit(),
            Cause::Plain(DeathReason::Expired) | Cause::Retention => {
                self.turn.time_jump.as_ref().is_some_and(|jump| since <= jump.start)
            }
            Cause::FullForTopic => true,
            _ => false,
        };
        is_unrequested
            && queue.is_listed()
            && !queue.is_parking()
            && self.may_park(&queue.vhost, &queue.def.name)
    }

    /// Whether a queue parks messages from before a jump of the clock when their retention ends.
    pub(crate) fn parks_past_retention(&self, id: QueueId) -> bool {
        let queue = self.queues.get(id);
        queue.is_some_and(|queue| self.parks_without_target(queue, Cause::Retention, Time(0)))
    }

    /// Whether a message is parked that would otherwise be discarded for the reason `why`.
    pub(super) fn parks(
        &self,
        id: QueueId,
        run: &MessageRun,
        cause: Cause,
        why: DiscardReason,
    ) -> bool {
        let Some(queue) = self.queues.get(id).filter(|it| !it.forbids_storing(run)) else {
            return false;
        };
        match why {
            // Parking the overflow would defeat the length limit. A FIFO topic's queue has asked for a
            // refusal instead, which came too late.
            DiscardReason::DeadLetterUnroutable | DiscardReason::DeadLetterCycle => {
                (cause.reason() != DeathReason::MaxLength || cause == Cause::FullForTopic)
                    && !queue.is_parking()
                    && self.may_park(&queue.vhost, &queue.def.name)
            }
            _ => self.parks_without_target(queue, cause, run.enqueued_at),
        }
    }

    /// Records the reason in a dead letter's annotations, and returns the queue in which it is parked.
    /// `None` while a member of the cluster would not protect that queue.
    pub(super) fn route_to_parking(
        &mut self,
        id: QueueId,
        run: &MessageRun,
        why: DiscardReason,
        annotations: &mut Annotations,
    ) -> Option<QueueId> {
        let queue = self.queues.get(id).filter(|_| self.turn.has_newest_format())?;
        let (vhost, source) = (Arc::clone(&queue.vhost), Arc::clone(&queue.def.name));
        let reason = self.reason_in_words(queue, why, annotations);
        let (parking, is_new) = self.topology_editor().ensure_parking_queue(&vhost, &source)?;
        for death in annotations.deaths.iter().skip(1) {
            if let Ok(earlier) = self.catalog.topology().queue(&vhost, &death.queue) {
                self.queues.note_parked_via(parking, earlier.id);
            }
        }
        if is_new {
            self.stats.warn(Warning::Parked { vhost, queue: source, reason: reason.clone() });
        }
        self.catalog.ensure_policies(self.turn, self.queues, parking);
        // It has passed no exchange on its way.
        let before = run.annotations.as_deref();
        annotations.exchange = before.and_then(|it| it.exchange.clone());
        annotations.routing_key = before.and_then(|it| it.routing_key.clone());
        annotations.headers.merge(&Table(vec![(ERROR_HEADER.to_owned(), Value::String(reason))]));
        Some(parking)
    }

    fn reason_in_words(&self, queue: &Queue, why: DiscardReason, dead: &Annotations) -> String {
        let death = match dead.deaths.first().map(|death| death.reason) {
            Some(DeathReason::Rejected) => "it was rejected",
            Some(DeathReason::Expired) => "it expired",
            Some(DeathReason::MaxLength) => "its queue was full",
            _ => "it reached its delivery limit",
        };
        let exchange = dead.exchange.as_deref().unwrap_or_default();
        let key = dead.routing_key.as_deref().unwrap_or_default();
        match why {
            DiscardReason::DeadLetterCycle => {
                format!(
                    "{death}, and its dead-letter target is a queue in which it has died before"
                )
            }
            DiscardReason::DeadLetterUnroutable if exchange.is_empty() => {
                format!("{death}, and the dead-letter queue '{key}' does not exist")
            }
            DiscardReason::DeadLetterUnroutable => {
                match self.catalog.topology().exchange(&queue.vhost, exchange) {
                    Ok(_) => format!(
                        "{death}, and the dead-letter exchange '{exchange}' routes the key '{key}' \
                         to no queue"
                    ),
                    Err(_) => {
                        format!("{death}, and the dead-letter exchange '{exchange}' does not exist")
                    }
                }
            }
            DiscardReason::DeliveryLimit => format!(
                "its delivery failed more than {} times, which is the default limit of quorum queues",
                queue.options().delivery_limit.unwrap_or_default()
            ),
            DiscardReason::MaxLength => format!("{death} when its FIFO topic passed it on"),
            _ => "it expired after the clock had advanced by days while the broker was stopped"
                .to_owned(),
        }
    }
}

impl Dispatcher {
    /// Executes [`ManageOp::OpenParking`](isthmus_model::ManageOp::OpenParking).
    pub(crate) fn open_parking(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        source: &str,
    ) -> Result<Reply, CommandError> {
        let vhost = self.sessions.vhost_of(session)?;
        if let Ok(id) = self.catalog.topology().queue(&vhost, source).map(|entry| entry.id) {
            self.catalog.ensure_policies(&self.turn, &mut self.queues, id);
        }
        if !self.dead_letters().may_park(&vhost, source) {
            return Ok(Reply::Ok);
        }
        ledger.formats().check_newest("a parked message")?;
        let opened = self.topology_editor().ensure_parking_queue(&vhost, source);
        let (id, is_new) =
            opened.ok_or_else(|| CommandError::NotFound(format!("vhost '{vhost}' not found")))?;
        self.queues.mark_used(&self.turn, id);
        Ok(self.declarations().queue_reply(id, parking_queue(source), is_new))
    }
}
