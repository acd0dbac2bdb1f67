//! Publishing a message to the dead-letter exchange of its queue.

use std::sync::Arc;

use isthmus_model::internal::LINK_DEAD_LETTERS;
use isthmus_model::jms::DEAD_LETTER_QUEUE;
use isthmus_model::{Annotations, DeathReason, DiscardReason, QueueId, Time, attributes};

use super::deaths::is_cycle;
use super::{Cause, DeadLetters};
use crate::MessageRun;
use crate::dispatcher::advisories::Fate;
use crate::dispatcher::queues::Exit;
use crate::dispatcher::routing::{Arrival, Move, Origin, Targets};
use crate::dispatcher::stats::Stop;
use crate::topology::SERVICE_QUEUE_PREFIX;

/// When the next log entry has this many bytes, dead letters that would have to be copied into it
/// wait, or are dropped if a full queue has refused them. The log takes entries of up to 1 GiB, and a
/// larger one would end the process.
const COPIED_BYTES_MAX: u64 = 512 << 20;

impl DeadLetters<'_> {
    /// Moves one message to the first that takes it: its queue's dead-letter exchange, the queue that
    /// its policy names, the fallback for JMS, that for links, or its queue's parked messages.
    pub(crate) fn dead_letter(
        &mut self,
        id: QueueId,
        run: &MessageRun,
        from: Origin,
        cause: Cause,
    ) {
        let reason = cause.reason();
        if from != Origin::Log
            && self.turn.proposals.bytes() + run.payload_bytes() > COPIED_BYTES_MAX
            && self.turn.proposals.has_facts()
        {
            if from == Origin::Memory {
                self.hold_dead_letter(id, run, cause);
            } else if let Some(queue) = self.queues.get_mut(id) {
                self.stats.count_exit(queue, Exit::Dropped(reason, reason.into()), 1);
            }
            return;
        }
        let Some(queue) = self.queues.get(id) else { return };
        let may_hold = from != Origin::Publisher && queue.holds_unroutable(cause);
        let mut annotations = self.with_death(run, queue, reason);
        annotations
            .exchange
            .take_if(|_| cause == Cause::Retention || queue.prefers_expiry_queue(cause));
        let vhost = Arc::clone(&queue.vhost);
        // CC and BCC keys count unless the queue replaces the routing key.
        let record = &run.batch.records[run.record as usize];
        let keeps_keys = queue.options().dead_letter_routing_key.is_none()
            && annotations.routing_key.as_deref() == Some(run.batch.routing_key(record));
        let mut keeps = self.keeps_history(id, run, reason);
        // Each round takes a consumer then that has failed: nobody expects the message to be
        // dropped.
        let may_return = keeps.is_some() && reason == DeathReason::DeliveryLimit;
        let mut routed = match annotations.exchange {
            Some(_) => self.dead_letter_targets(&vhost, run, &annotations, keeps_keys, may_return),
            None => Err(reason.into()),
        };
        let mut stored = None;
        if routed.is_err()
            && let Some(named) = self.route_to_named_queue(id, run, cause, &mut annotations)
        {
            routed = named.map(Targets::of);
            if from != Origin::Log && routed.is_ok() {
                stored = self.stored_copy(id, run);
            }
        }
        let run = stored.as_ref().unwrap_or(run);
        if may_hold && matches!(routed, Err(DiscardReason::DeadLetterUnroutable)) {
            return self.hold_dead_letter(id, run, cause);
        }
        if routed.is_err()
            && self.fallback_takes(id, run, cause)
            && let Some(fallback) =
                self.route_to_queue(&vhost, DEAD_LETTER_QUEUE, run, &mut annotations)
        {
            routed = Ok(Targets::of(fallback));
        }
        if let Err(why) = routed
            && self.link_fallback_takes(id, run, cause, why)
            && let Some(fallback) =
                self.route_to_queue(&vhost, LINK_DEAD_LETTERS, run, &mut annotations)
        {
            routed = Ok(Targets::of(fallback));
        }
        // Its exchange may retain a dead letter that no queue is bound for.
        let mut as_published = None;
        if let Err(why) = routed
            && self.parks(id, run, cause, why)
        {
            as_published = Some(Arc::new(annotations.clone()));
            let Some(parking) = self.route_to_parking(id, run, why, &mut annotations) else {
                return self.hold_dead_letter(id, run, cause);
            };
            (routed, keeps) = (Ok(Targets::of(parking)), None);
        }
        let (exit, targets) = match routed {
            Ok(targets) => (Exit::DeadLettered(reason), targets),
            Err(why) => (Exit::Dropped(reason, why), Targets::default()),
        };
        let (arrival, bytes) =
            (Arrival::DeadLetter, self.router().move_bytes(run, from, &targets.queues));
        // A refused message takes the space that it would have had in its queue.
        if from != Origin::Publisher && !self.router().has_space(arrival, bytes) {
            return self.hold_dead_letter(id, run, cause);
        }
        if !targets.queues.is_empty() {
            self.stats.note_messages(self.queues, id, run, Fate::DeadLettered);
        }
        for target in &targets.queues {
            self.stats.traffic.count_passed(Stop::Queue(id), *target, 1);
        }
        let annotations = Arc::new(annotations);
        let is_delayed = self.queues.is_holding_queue(&targets.queues);
        let moved = Move { queue: id, run, from, exit, arrival, annotations: &annotations, keeps };
        let full = self.router().move_message(moved, targets);
        debug_assert!(full.is_empty(), "length limits do not apply to dead letters");
        let annotations = as_published.unwrap_or(annotations);
        if let (Some(exchange), Some(key)) = (&annotations.exchange, &annotations.routing_key)
            && !is_delayed
        {
            self.router().retain_moved(&vhost, exchange, key, run, &annotations);
        }
    }

    /// When a dead letter came, and how often its delivery has failed, if that counts on where it goes:
    /// where the queue has its target as an attribute, as Amazon SQS does it.
    fn keeps_history(
        &self,
        id: QueueId,
        run: &MessageRun,
        reason: DeathReason,
    ) -> Option<(Time, u32)> {
        let queue = self.queues.get(id)?;
        queue.attributes()?.get(attributes::DEAD_LETTER_QUEUE)?;
        let has_failed = u32::from(reason == DeathReason::DeliveryLimit);
        // In strict queues its time begins anew.
        let is_strict = queue.ready.is_fifo();
        let since = if is_strict { self.turn.clock.log } else { run.enqueued_at };
        Some((since, run.delivery_count.saturating_add(has_failed)))
    }

    /// The queues that a dead letter goes to. Queues that it came from are left out if it would go
    /// round in a circle without any consumer, unless it `may_return`.
    fn dead_letter_targets(
        &mut self,
        vhost: &Arc<str>,
        run: &MessageRun,
        annotations: &Annotations,
        keeps_keys: bool,
        may_return: bool,
    ) -> Result<Targets, DiscardReason> {
        let (Some(exchange), Some(key)) = (&annotations.exchange, &annotations.routing_key) else {
            return Err(DiscardReason::DeadLetterUnroutable);
        };
        let mut head = self.turn.routed(&run.batch, run.record);
        let more = if keeps_keys { head.more_keys() } else { Vec::new() };
        let keys: Vec<&str> = std::iter::once(&**key).chain(more.iter().map(|k| &**k)).collect();
        let mut targets = Vec::new();
        let routed = if annotations.delay_spent {
            self.catalog.topology().route_now(vhost, exchange, &keys, &mut head, &mut targets)
        } else {
            self.catalog.topology().route(vhost, exchange, &keys, &mut head, &mut targets)
        };
        let mut why = DiscardReason::DeadLetterUnroutable;
        routed.map_err(|_| why)?;
        self.router().narrow(Arrival::DeadLetter, vhost, (exchange, key), &mut head, &mut targets);
        targets.retain(|id| {
            let Some(name) = self.queues.get(*id).filter(|q| !q.is_closed()).map(|q| &q.def.name)
            else {
                return false;
            };
            // A dead letter keeps its subscription's mark, so SNS would take it for a new notification.
            let is_forbidden = exchange.is_empty() && name.starts_with(SERVICE_QUEUE_PREFIX);
            if !may_return && is_cycle(name, &annotations.deaths) {
                why = DiscardReason::DeadLetterCycle;
                return false;
            }
            !is_forbidden
        });
        let marks = self.router().end_routing(head, &targets);
        if targets.is_empty() { Err(why) } else { Ok(Targets { marks, queues: targets }) }
    }
}
