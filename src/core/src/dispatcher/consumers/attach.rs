//! Attaching and detaching consumers.

use std::sync::Arc;

use isthmus_model::advisory::is_subscription;
use isthmus_model::federation::ConsumerRole;
use isthmus_model::internal::Internal;
use isthmus_model::{
    Attach, AttachMode, CommandError, DetachReason, Event, QueueId, Sequence, SessionId, Value, jms,
};

use super::consumer::Consumer;
use super::timeouts::timeout_of;
use super::{ConsumerManager, YIELDING_CONSUMER};
use crate::dispatcher::advisories::{Change, Source};
use crate::dispatcher::queues::{Checkout, Queue, is_search};
use crate::policy::is_quorum;

/// Ranges of declined messages that are remembered for a consumer; the oldest are offered to it again.
const DECLINED_MAX: usize = 4096;

/// The priority that a consumer asks for.
fn priority_of(attach: &Attach) -> Result<i64, CommandError> {
    let Some(value) = attach.arguments.get("x-priority") else { return Ok(0) };
    value.as_i64().ok_or_else(|| {
        CommandError::Precondition(format!(
            "invalid arg 'x-priority' for consumer '{}': it must be an integer",
            attach.tag
        ))
    })
}

impl ConsumerManager<'_> {
    /// Attaches a consumer to a queue. If it `reclaims` the queue, those of other sessions are detached.
    /// Returns its key.
    pub(crate) fn add_consumer(
        &mut self,
        id: SessionId,
        queue_id: QueueId,
        attach: &Attach,
        reclaims: bool,
    ) -> Result<usize, CommandError> {
        let priority = priority_of(attach)?;
        self.apply_yielding(queue_id, attach)?;
        if reclaims {
            self.reclaim(id, queue_id);
        }
        let (Some(queue), Some(session)) =
            (self.queues.get_mut(queue_id), self.sessions.get_mut(id))
        else {
            return Err(CommandError::Invalid("the session is over".into()));
        };
        if session.consumers.get(attach.consumer).is_some() {
            return Err(CommandError::Invalid(format!(
                "consumer {} is attached already",
                attach.consumer
            )));
        }
        // RabbitMQ's quorum queues ignore the flag. Other protocols need it for subscriptions.
        let is_exclusive = attach.exclusive
            && !(is_quorum(&queue.def) && self.stats.traffic.is_amqp091(session.protocol));
        let one_at_a_time = queue.options().single_active_consumer;
        let taken =
            queue.is_exclusive || (is_exclusive && (one_at_a_time || !queue.consumers.is_empty()));
        if taken && !attach.look {
            return Err(CommandError::Refused(format!(
                "queue '{}' in vhost '{}' in exclusive use",
                attach.queue, session.vhost
            )));
        }
        let role = attach.role();
        let is_link = role == ConsumerRole::MeshLink;
        if let Some(reason) = queue.why_not_federated().filter(|_| is_link) {
            return Err(CommandError::Precondition(reason.to_owned()));
        }
        let protocol = self.stats.traffic.protocol_name(session.protocol);
        let timeout = timeout_of(attach, queue, protocol, self.turn.options.rabbitmq);
        self.consumers.last_number += 1;
        let number = self.consumers.last_number;
        let key = self.consumers.table.insert(Consumer {
            number,
            session: id,
            id: attach.consumer,
            queue: queue_id,
            mode: attach.mode,
            look: attach.look,
            no_local: attach.no_local,
            flags_failed_only: attach.asks_for(Attach::FLAGS_FAILED_ONLY),
            role,
            yields: attach.asks_for(YIELDING_CONSUMER),
            priority,
            credit: attach.credit,
            lease_ms: attach.lease_ms,
            timeout,
            unsettled: 0,
            progress_at: self.turn.clock.monotonic,
            slowest: std::time::Duration::ZERO,
            delivered: 0,
            declined: None,
            has_turn: false,
            filter: attach.filter.clone(),
            tag: Arc::clone(&attach.tag),
            reader: None,
            has_seen_all: false,
            served_at: self.consumers.deliveries,
            waits_for_window: false,
            waits_for_outbox: false,
        });
        self.consumers[key].set_credit(attach.credit);
        let browses = attach.mode == AttachMode::Browse;
        if queue.stream().is_some() {
            // Its reader has the position.
        } else if browses && !attach.asks_for(Attach::KEEPS_BROWSING) {
            // Later messages are not shown, so that browsing ends.
            queue.ready.begin_choosing(key, queue.next);
        } else if browses || attach.filter.is_some() || queue.owners().is_some() {
            queue.ready.begin_choosing(key, Sequence::MAX);
        }
        let searches = is_search(attach);
        let sees_held = searches || attach.asks_for(Attach::BROWSES_UNSETTLED);
        if browses && sees_held && queue.stream().is_none() {
            queue.ready.show_held_to(key, searches);
        }

        if is_link && !attach.look {
            queue.federation_mut().links.push(key);
        }
        session.consumers.insert(attach.consumer, key);
        if !attach.look {
            self.stats.advisories.note(&session.vhost, || Change::Consumer(key, number));
            self.stats.events.note_new_consumer(session, id, queue, attach);
        }
        if attach.no_local {
            session.no_local.get_or_insert_default().insert(queue_id);
        }
        if attach.look {
            queue.rare_mut().looks.push(key);
            self.queues.mark_used(self.turn, queue_id);
        } else {
            queue.add_consumer(key, self.consumers[key].seniority(), is_exclusive);
            if let Some(filter) = &attach.filter {
                queue.rare_mut().selectors.insert(key, filter.clone());
            }
            let by_policy = queue.policies().delivery().is_exclusive
                && !is_link
                && !is_subscription(&queue.def);
            if (by_policy || attach.asks_for(Attach::SOLE)) && !browses && !one_at_a_time {
                self.add_sole(queue_id, key);
            }
            if one_at_a_time && !browses {
                self.preempt(queue_id, priority);
            }
        }
        self.watch_drain(key);
        self.wake_consumer(key);
        Ok(key)
    }

    /// As in RabbitMQ 4, a quorum queue's active consumer gives way to one of a higher `priority`.
    fn preempt(&mut self, id: QueueId, priority: i64) {
        let Some(queue) = self.queues.get_mut(id).filter(|it| is_quorum(&it.def)) else {
            return;
        };
        let Some(key) = queue.active_consumer() else { return };
        let active = &mut self.consumers[key];
        if active.priority >= priority {
            return;
        }
        queue.outrank(active.seniority());
        if std::mem::take(&mut active.has_turn) {
            queue.turns.remove(active.priority, key);
        }
        self.give_way(key);
    }

    /// Replaces an outranked active consumer once it has settled everything, which keeps the order.
    #[inline]
    pub(super) fn give_way(&mut self, key: usize) {
        let Consumer { queue: id, number, unsettled, .. } = self.consumers[key];
        if unsettled == 0
            && let Some(queue) = self.queues.get_mut(id)
            && let Some(next) = queue.replace_outranked(key)
        {
            self.take_groups_back(id, |owner| owner == number);
            self.wake_consumer(next);
        }
    }

    /// Adds a consumer that wants its queue for itself. If it is the first, the others stand by.
    fn add_sole(&mut self, id: QueueId, key: usize) {
        let Some(queue) = self.queues.get_mut(id) else { return };
        let (sole, priority) = (&mut queue.rare_mut().sole, self.consumers[key].priority);
        let outranked =
            Vec::from_iter(sole.iter().filter(|other| self.consumers[*other].priority < priority));
        sole.push_back(key);
        for other in outranked {
            sole.remove(other);
            sole.push_back(other);
        }
        if queue.sole_consumer() != Some(key) {
            return;
        }
        let mut turns = std::mem::take(&mut queue.turns);
        while let Some(other) = turns.pop() {
            self.consumers[other].has_turn = false;
            self.queue_for_turn(other);
        }
        self.take_groups_back(id, |_| true);
    }

    /// A consumer has left. If it had its queue for itself, the next such consumer is served, or all.
    fn remove_sole(&mut self, id: QueueId, key: usize) {
        let Some(queue) = self.queues.get_mut(id) else { return };
        let Some(served) = queue.sole_consumer() else { return };
        queue.rare_mut().sole.remove(key);
        if served == key {
            let next = queue.sole_consumer().map_or_else(|| queue.receivers(), |next| vec![next]);
            next.into_iter().for_each(|next| self.wake_consumer(next));
        }
    }

    /// Keeps the messages of a delivery from its consumer from now on.
    pub(crate) fn decline(&mut self, delivery: &Checkout) {
        let (key, number) = (delivery.holder.consumer, delivery.holder.consumer_number);
        let Some(consumer) = self.consumers.get_mut(key).filter(|c| c.number == number) else {
            return;
        };
        let declined = consumer.declined.get_or_insert_default();
        declined.add(delivery.first, delivery.len.into());
        // An MQTT session declines a whole backlog while its permission is missing, and would get
        // the forgotten part again and again.
        let is_mqtt = |it: &Queue| Internal::of_name(&it.def.name).is_some_and(Internal::is_mqtt);
        if declined.count() > DECLINED_MAX
            && !self.queues.get(consumer.queue).is_some_and(is_mqtt)
            && let Some((first, len)) = declined.first()
        {
            declined.take(first, len);
        }
        if let Some(queue) = self.queues.get_mut(consumer.queue)
            && !queue.ready.is_choosing(key)
        {
            queue.ready.begin_choosing(key, Sequence::MAX);
        }
    }

    /// Detaches the consumers of other sessions from a queue when the persistent session that holds it is
    /// back. They may still settle their deliveries.
    fn reclaim(&mut self, id: SessionId, queue: QueueId) {
        let Some(queue) = self.queues.get(queue) else { return };
        let is_other = |key: &usize| self.consumers[*key].session != id;
        for key in queue.consumers.iter().filter(is_other).collect::<Vec<_>>() {
            self.cancel_consumer(key, DetachReason::Reclaimed);
        }
    }

    /// Removes a consumer from its queue and from the table. The caller has removed it from its
    /// session.
    pub(crate) fn remove_consumer(&mut self, key: usize) -> QueueId {
        self.stop_waiting(key);
        let mut consumer = self.consumers.table.remove(key);
        if let Some(session) = self.sessions.get(consumer.session).filter(|_| !consumer.look) {
            let ended = || Change::Ended(Source::Consumer(consumer.number));
            self.stats.advisories.note(&session.vhost, ended);
            self.stats.events.note_ended_consumer(session, self.queues, &consumer);
        }
        if consumer.waits_for_outbox
            && let Some(session) = self.sessions.get_mut(consumer.session)
        {
            session.paused.remove(key);
        }
        if consumer.no_local {
            self.end_no_local(&consumer);
        }
        let mut next_active = None;
        if let Some(queue) = self.queues.get_mut(consumer.queue) {
            if consumer.look {
                queue.rare_mut().looks.retain(|k| *k != key);
            } else {
                next_active = queue.remove_consumer(key, consumer.seniority());
            }
            if consumer.has_turn {
                queue.turns.remove(consumer.priority, key);
            }
            queue.ready.end_choosing(key);
            if consumer.filter.is_some() {
                queue.rare_mut().selectors.remove(&key);
            }
            if consumer.is_mesh_link() {
                queue.federation_mut().links.retain(|link| *link != key);
            }
            self.stats.note_demand(queue);
        }
        if consumer.reader.is_some() || self.queues.is_stream(consumer.queue) {
            self.stream_manager().detached(key, &mut consumer);
        }
        self.take_groups_back(consumer.queue, |owner| owner == consumer.number);
        self.remove_sole(consumer.queue, key);
        if let Some(next) = next_active {
            self.wake_consumer(next);
        }
        let session = self.sessions.get(consumer.session).filter(|_| !consumer.look);
        if session.is_some_and(|session| !session.rules().auto_deletes) {
            self.queues.await_consumer(self.turn, consumer.queue);
        }
        self.queues.mark_used(self.turn, consumer.queue);
        self.stats.update_queue(self.turn, self.queues, consumer.queue);
        consumer.queue
    }

    /// Messages of a session are enqueued in the queue of its consumer `gone` again, unless another of
    /// its consumers there has `no_local`, or the queue is a JMS subscription that has.
    fn end_no_local(&mut self, gone: &Consumer) {
        let Some(session) = self.sessions.get_mut(gone.session) else { return };
        let recorded = self.queues.get(gone.queue).and_then(|q| q.def.arguments.get(jms::NO_LOCAL));
        if recorded == Some(&Value::Bool(true)) {
            // Nothing else removes the subscriptions that were deleted since.
            if let Some(no_local) = &mut session.no_local {
                no_local.retain(|queue| self.queues.get(*queue).is_some());
            }
            return;
        }
        let mut others = session.consumers.values().filter_map(|key| self.consumers.get(*key));
        if !others.any(|other| other.no_local && other.queue == gone.queue)
            && let Some(no_local) = &mut session.no_local
        {
            no_local.remove(&gone.queue);
        }
    }

    /// Detaches a consumer for `reason`, and tells its session.
    pub(crate) fn cancel_consumer(&mut self, key: usize, reason: DetachReason) {
        let (session, id) = (self.consumers[key].session, self.consumers[key].id);
        if let Some(s) = self.sessions.get_mut(session) {
            s.consumers.remove(id);
        }
        self.remove_consumer(key);
        let event = Event::Detached { consumer: id, reason };
        match reason {
            // A consumer can start at the end, and must get the answer to its attach first.
            DetachReason::ShardEnded => self.sessions.tell_in_order(self.turn, session, event),
            _ => self.sessions.tell(session, event),
        }
    }
}
