//! Deleting queues, exchanges and virtual hosts. Those with very many bindings take several turns.

use std::sync::Arc;
use std::time::Duration;

use isthmus_model::internal::parking_queue;
use isthmus_model::{
    BindingDef, CommandError, Destination, QueueId, Reply, SessionId, Table, Time, TopologyChange,
};

use super::{DECLARATION_BYTES, Declarations, Definition, TopologyEditor};
use crate::Fact;
use crate::dispatcher::queues::Queue;
use crate::dispatcher::turn::Effect;
use crate::policy::is_quorum;
use crate::topology::{Removed, TopologyError, holding_queue};

/// Steps that the deletion of a queue counts for.
const DELETION_STEPS: u64 = 3;

/// Bindings with which a queue or an exchange is deleted at once. If it has more, others need not wait
/// for all of them: the rest is removed before, in several turns.
const BINDINGS_AT_ONCE: usize = 200;

/// Steps that the removal of a binding counts for.
const UNBINDING_STEPS: u64 = 4;

impl TopologyEditor<'_> {
    /// Deletes a queue and its messages. The caller of [`super::Catalog::take_deleted`] ends its
    /// consumers and waiting requests.
    pub(crate) fn remove_queue(&mut self, id: QueueId) {
        let Some(mut queue) = self.queues.remove(id) else { return };
        self.catalog.searches.queue_changed(&queue.def);
        self.catalog.deleting.remove(&id);
        self.catalog.dying.remove(&id);
        self.stats.forget_queue(&mut queue, self.queues.len());
        let (vhost, name) = (Arc::clone(&queue.vhost), Arc::clone(&queue.def.name));
        self.routing.forget_queue(id);
        self.turn.budget.add_steps(DELETION_STEPS);
        // The messages of the trash were counted when they were put there.
        if self.catalog.trash.remove(&id) {
            self.forget_item(&queue);
        } else {
            self.stats.counters.queues_deleted += 1;
            self.stats.count_deleted(&queue);
            self.trash_deleted(&mut queue);
        }
        if queue.is_stored() {
            self.turn.proposals.add(Fact::DeleteQueue { id }, DECLARATION_BYTES);
        }
        let attributes = queue.attributes().cloned();
        self.catalog.deleted.push_back(queue);
        if let Ok(removed) = self.catalog.topology.delete_queue(&vhost, &name) {
            self.log_removed(&vhost, &removed, attributes);
        }
    }

    /// Reports a removal, and logs that of its stored exchanges. Holding queues go with them.
    pub(super) fn log_removed(
        &mut self,
        vhost: &Arc<str>,
        removed: &Removed,
        attributes: Option<Arc<Table>>,
    ) {
        self.catalog.note_removed(vhost, removed, attributes);
        for exchange in &removed.exchanges {
            self.routing.forget_exchange(vhost, &exchange.name);
            self.stats.forget_exchange(vhost, &exchange.name);
        }
        for exchange in &removed.stored_exchanges {
            let (vhost, name) = (Arc::clone(vhost), Arc::clone(&exchange.name));
            self.turn.proposals.add(Fact::DeleteExchange { vhost, name }, DECLARATION_BYTES);
        }
        for exchange in removed.exchanges.iter().filter(|e| e.delayed) {
            if let Ok(entry) = self.catalog.topology.queue(vhost, &holding_queue(&exchange.name)) {
                self.remove_queue(entry.id);
            }
        }
    }

    /// Deletes a queue that nobody needs any more. If it has very many bindings, others need not wait for
    /// all of them: it is gone for everybody, and they are removed in several turns.
    pub(crate) fn delete_in_steps(&mut self, id: QueueId) {
        if !self.begin_deletion(id) {
            self.remove_queue(id);
        }
    }

    /// If a queue has very many bindings, removes some and marks it as dying. Returns false if it is to
    /// be deleted at once instead.
    pub(crate) fn begin_deletion(&mut self, id: QueueId) -> bool {
        // If the leader fails meanwhile, the next one must finish the deletion, or the queue would stay
        // with some bindings missing.
        let has_more = self.unbind_some_of_queue(id);
        if has_more && self.catalog.dying.insert(id) {
            self.queues.log_dying(self.turn, id);
        }
        has_more
    }

    /// Removes some bindings of a dying queue, or deletes it. Returns whether there was one.
    pub(crate) fn step_deletion(&mut self) -> bool {
        let Some(id) = self.catalog.dying.difference(&self.catalog.deleting).next().copied() else {
            return false;
        };
        if !self.unbind_some_of_queue(id) {
            self.remove_queue(id);
            self.catalog.dying.remove(&id);
        }
        true
    }

    /// Deletes an exchange. One that does not exist counts as deleted.
    pub(crate) fn delete_exchange(
        &mut self,
        vhost: &Arc<str>,
        name: &str,
        if_unused: bool,
    ) -> Result<Reply, CommandError> {
        match self.catalog.topology.delete_exchange(vhost, name, if_unused) {
            Err(TopologyError::NotFound { .. }) => {}
            removed => self.log_removed(vhost, &removed?, None),
        }
        Ok(Reply::Ok)
    }

    /// Removes some of the bindings of a queue that is going to be deleted, if it has very many. Returns
    /// whether it is to be asked again.
    pub(crate) fn unbind_some_of_queue(&mut self, id: QueueId) -> bool {
        let Some(queue) = self.queues.get(id) else { return false };
        let (vhost, name) = (Arc::clone(&queue.vhost), Arc::clone(&queue.def.name));
        self.unbind_some_of(&vhost, &Destination::Queue(name))
    }

    fn unbind_some_of(&mut self, vhost: &Arc<str>, end: &Destination) -> bool {
        let mut bindings: Vec<BindingDef> = Vec::new();
        if let Ok(inbound) = self.catalog.topology.bindings_to(vhost, end) {
            bindings.extend(inbound.take(BINDINGS_AT_ONCE + 1).cloned());
        }
        if let Destination::Exchange(name) = end
            && let Ok(outbound) = self.catalog.topology.bindings_from(vhost, name)
        {
            bindings.extend(outbound.take(BINDINGS_AT_ONCE + 1).cloned());
        }
        if bindings.len() <= BINDINGS_AT_ONCE {
            return false;
        }
        for def in bindings {
            if self.turn.is_budget_spent() {
                break;
            }
            self.turn.budget.add_steps(UNBINDING_STEPS);
            let durable = self.catalog.topology.is_durable(vhost, &def).unwrap_or(false);
            // It fails only if an end is gone, and with that the binding.
            self.unbind(vhost, def, durable).ok();
        }
        true
    }

    /// Deletes a virtual host that has no queues any more; returns whether it existed.
    pub(crate) fn remove_empty_vhost(&mut self, name: &Arc<str>) -> bool {
        if self.catalog.topology.delete_vhost(name).is_err() {
            return false;
        }
        self.turn.proposals.add(Fact::DeleteVhost(Arc::clone(name)), name.len() as u64);
        self.routing.forget_vhost(name);
        self.stats.forget_vhost(name);
        self.turn.proposals.after_next(Effect::ForgetPolicies { vhost: Arc::clone(name) });
        true
    }
}

impl Declarations<'_> {
    pub(crate) fn delete_queue(
        &mut self,
        session: SessionId,
        vhost: &Arc<str>,
        name: &str,
        if_unused: bool,
        if_empty: bool,
    ) -> Result<Reply, CommandError> {
        if self.catalog.deletions.remove(&session).is_some_and(|id| !self.queues.contains(id)) {
            return Ok(Reply::Messages(0));
        }
        let id = match self.catalog.topology.queue_for(vhost, name, session) {
            Err(TopologyError::NotFound { .. }) => return Ok(Reply::Messages(0)),
            entry => entry?.id,
        };
        let Some(queue) = self.queues.get(id) else { return Ok(Reply::Messages(0)) };
        let refused = |why| {
            Err(CommandError::Precondition(format!("queue '{name}' in vhost '{vhost}' {why}")))
        };
        // The conditions held when its deletion began.
        let is_alive = !self.catalog.dying.contains(&id);
        if is_alive && if_unused && !queue.consumers.is_empty() {
            return refused("in use");
        }
        if is_alive && if_empty && !self.is_empty(queue) {
            return refused("is not empty");
        }
        // As in RabbitMQ, the response counts only those that are ready.
        let (messages, _) = queue.size();
        self.catalog.note_messages(queue, queue.messages());
        self.mark_for_trash(session, id);
        self.delete_parked(id);
        self.topology_editor().remove_queue(id);
        Ok(Reply::Messages(messages))
    }

    /// The queue with the parked messages of `queue`.
    fn parking_of(&self, queue: &Queue) -> Option<&Queue> {
        let name = self.queues.has_parking().then(|| parking_queue(&queue.def.name))?;
        self.queues.get(self.catalog.topology.queue(&queue.vhost, &name).ok()?.id)
    }

    /// Whether a queue has no message in any state, and no unfinished fan-out owes it one.
    fn is_empty(&self, queue: &Queue) -> bool {
        queue.messages() == 0
            && !self.routing.fan_outs.has_target(queue.id)
            && self.parking_of(queue).and_then(Queue::parked).is_none()
    }

    /// Parked messages share a requested deletion of their queue, and its use of the trash. They
    /// outlive a queue that only expires or loses its clients.
    fn delete_parked(&mut self, id: QueueId) {
        let Some(queue) = self.queues.get(id) else { return };
        let record = queue.rare().and_then(|rare| rare.trash_record.as_deref());
        let record = record.map(|deletion| Arc::new(crate::trash_record::of_parked(deletion)));
        let Some(parking) = self.parking_of(queue).map(|parking| parking.id) else { return };
        if let Some(queue) = self.queues.get_mut(parking).filter(|it| it.parked().is_some()) {
            queue.rare_mut().trash_record = record;
        }
        self.topology_editor().remove_queue(parking);
    }

    /// Deletes a queue that existed for its consumers or for persistent sessions, and has neither any more.
    pub(crate) fn delete_if_abandoned(&mut self, id: QueueId) {
        let abandoned = self.queues.get(id).is_some_and(|q| {
            let was_used = q.def.auto_delete && q.had_consumer;
            (was_used || q.was_released()) && q.consumers.is_empty()
        });
        if abandoned && !self.clients.is_held(id) {
            self.topology_editor().delete_in_steps(id);
        }
    }

    /// Deletes a queue that was unused for its whole expiry time.
    pub(crate) fn delete_if_unused(&mut self, id: QueueId) {
        let now = self.turn.clock.monotonic;
        let Some(queue) = self.queues.get_mut(id) else { return };
        let Some(expires_ms) = queue.options().expires_ms else { return };
        let is_waited_for = queue.leased().is_some_and(|leased| !leased.takers.is_empty());
        let is_used = !queue.consumers.is_empty() || is_waited_for || self.clients.is_held(id);
        // As in RabbitMQ, a classic queue expires regardless of unacknowledged messages.
        let is_processed = queue.unacked() > 0 && is_quorum(&queue.def);
        let expiry = queue.rare_mut().expiry.as_mut();
        let Some(expiry) = expiry.filter(|e| e.timer_at <= now) else { return };
        if is_processed {
            expiry.used_at = now;
        }
        let due = expiry.used_at + Duration::from_millis(expires_ms);
        if !is_used && due <= now {
            queue.rare_mut().has_expired = true;
            self.topology_editor().delete_in_steps(id);
            return;
        }
        // While it has consumers or is held, no timer is needed: the end of that counts as a use.
        let at = if is_used { Time::NEVER } else { due };
        expiry.timer_at = at;
        self.queues.wake_at(at, id);
    }

    /// Removes some of the bindings of what `change` is going to delete, if it has very many. Returns
    /// whether it is to be asked again.
    pub(crate) fn unbind_some(
        &mut self,
        id: SessionId,
        vhost: &Arc<str>,
        change: &TopologyChange,
    ) -> bool {
        let all_at_once = self.sessions.get(id).is_none_or(|s| s.closing);
        let end = self.end_to_delete(id, vhost, change).filter(|_| !all_at_once);
        let Some(end) = end else { return false };
        let name = match &end {
            Destination::Queue(name) => name,
            Destination::Exchange(name) => {
                let has_more = self.topology_editor().unbind_some_of(vhost, &end);
                if has_more {
                    self.topology_editor().log_deleting(vhost, Some(Arc::clone(name)));
                    let def = self.catalog.topology.exchange(vhost, name).ok().cloned();
                    let vhost = Arc::clone(vhost);
                    self.catalog.note_deleting(def.map(|def| Definition::Exchange { vhost, def }));
                }
                return has_more;
            }
        };
        let Ok(queue) = self.catalog.topology.queue(vhost, name).map(|entry| entry.id) else {
            return false;
        };
        self.mark_for_trash(id, queue);
        let has_more = self.topology_editor().begin_deletion(queue);
        if has_more {
            self.catalog.deleting.insert(queue);
            self.catalog.deletions.insert(id, queue);
            self.catalog.note_deleting(self.catalog.queue_definition(self.queues, vhost, name));
        }
        has_more
    }

    /// The queue or exchange that `change` deletes, if nothing stands against it.
    fn end_to_delete(
        &self,
        id: SessionId,
        vhost: &str,
        change: &TopologyChange,
    ) -> Option<Destination> {
        match change {
            TopologyChange::DeleteQueue { name, if_unused, if_empty } => {
                let entry = self.catalog.topology.queue_for(vhost, name, id).ok()?;
                if self.catalog.deletions.get(&id).is_some_and(|begun| *begun != entry.id) {
                    return None;
                }
                let queue = self.queues.get(entry.id)?;
                let is_refused = (*if_unused && !queue.consumers.is_empty())
                    || (*if_empty && !self.is_empty(queue));
                (!is_refused || self.catalog.dying.contains(&entry.id))
                    .then(|| Destination::Queue(Arc::clone(&entry.def.name)))
            }
            // One with a reserved name is not deleted, nor one that is used if that matters.
            TopologyChange::DeleteExchange { name, if_unused: false }
                if !name.is_empty() && !name.starts_with("amq.") =>
            {
                let def = self.catalog.topology.exchange(vhost, name).ok()?;
                Some(Destination::Exchange(Arc::clone(&def.name)))
            }
            _ => None,
        }
    }
}
