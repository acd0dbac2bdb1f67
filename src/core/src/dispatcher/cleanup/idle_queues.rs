//! Deleting queues that were empty and unused for their `expires-when-empty`.
//!
//! Delayed messages and those of transactions are routed later, so their queue does not know of them.

use std::collections::BTreeSet;

use isthmus_model::{Batch, Destination, QueueId};

use crate::dispatcher::Dispatcher;
use crate::topology::holding_queue;

/// The queues that transactions are going to publish to, once a turn has needed to know.
pub(crate) type Awaited = Option<BTreeSet<QueueId>>;

impl Dispatcher {
    /// Deletes a queue whose timer has fired, if it is idle and no message is on its way there.
    pub(crate) fn delete_if_idle(&mut self, id: QueueId, awaited: &mut Awaited) {
        if !self.queues.is_idle_time_over(&self.turn, id) {
            return;
        }
        if self.clients.is_held(id)
            || self.routing.fan_outs.has_target(id)
            || self.may_get_delayed_messages(id)
            || awaited.get_or_insert_with(|| self.targets_of_transactions()).contains(&id)
        {
            return self.queues.restart_idle_time(&self.turn, id);
        }
        self.topology_editor().delete_in_steps(id);
    }

    /// Whether messages wait in the holding queue of `exchange`.
    pub fn has_delayed_messages(&self, vhost: &str, exchange: &str) -> bool {
        let entry = self.catalog.topology().queue(vhost, &holding_queue(exchange)).ok();
        entry.and_then(|entry| self.queues.get(entry.id)).is_some_and(|holding| {
            holding.pending > 0 || holding.delays.as_ref().is_some_and(|d| d.count() > 0)
        })
    }

    /// Whether delayed messages may come through a binding. Those that name the queue create it again.
    fn may_get_delayed_messages(&self, id: QueueId) -> bool {
        let Some(queue) = self.queues.get(id) else { return false };
        let topology = self.catalog.topology();
        let holds_any = |exchange: &str| self.has_delayed_messages(&queue.vhost, exchange);
        let destination = Destination::Queue(queue.def.name.clone());
        let bindings = topology.bindings_to(&queue.vhost, &destination).into_iter().flatten();
        let sources: BTreeSet<&str> = bindings.map(|binding| &*binding.source).collect();
        !sources.is_empty() && sources.into_iter().chain([""]).any(holds_any)
    }

    fn targets_of_transactions(&self) -> BTreeSet<QueueId> {
        let mut targets = BTreeSet::new();
        for (vhost, batch) in self.transactions.batches(&self.sessions) {
            self.add_targets(vhost, batch, &mut targets);
        }
        targets
    }

    /// Adds the queues that bindings lead a batch to.
    pub(crate) fn add_targets(
        &self,
        vhost: &str,
        batch: &Batch,
        targets: &mut impl Extend<QueueId>,
    ) {
        let (mut record, mut queues) = (0, Vec::new());
        while (record as usize) < batch.records.len() {
            let mut message = self.turn.routed(batch, record);
            message.route(self.catalog.topology(), vhost, &mut queues);
            targets.extend(queues.drain(..));
            record += message.alike();
        }
    }
}
