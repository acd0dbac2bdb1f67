//! Tells services about the queues that need their attention, so that they need not poll all queues.

use std::sync::Arc;

use isthmus_model::QueueDef;

use super::Stats;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::Queue;
use crate::topology::SERVICE_QUEUE_PREFIX;

pub(super) fn is_of_service(def: &QueueDef) -> bool {
    def.name.starts_with(SERVICE_QUEUE_PREFIX)
}

impl Queue {
    pub(crate) fn full_name(&self) -> (Arc<str>, Arc<str>) {
        (Arc::clone(&self.vhost), Arc::clone(&self.def.name))
    }
}

impl Stats {
    pub(super) fn note_deleted(&mut self, queue: &Queue) {
        if queue.is_durable() {
            self.redefined.push(queue.full_name());
        }
    }

    /// The demand of a queue may have changed.
    pub(crate) fn note_demand(&mut self, queue: &Queue) {
        if queue.federation().is_some_and(|state| state.federated.is_some()) {
            self.demand_changes.insert(queue.id);
        }
    }

    /// A queue was created, or its attributes were set.
    pub(crate) fn note_defined(&mut self, queue: &Queue) {
        if queue.is_durable() && !is_of_service(&queue.def) && !queue.is_trash() {
            self.redefined.push(queue.full_name());
        }
    }
}

impl Dispatcher {
    /// The durable queues that were created or deleted, or whose attributes were set, since the last
    /// call: virtual host and name. Of a service's own queues only the deletion is reported.
    pub fn take_redefined_queues(&mut self) -> Vec<(Arc<str>, Arc<str>)> {
        std::mem::take(&mut self.stats.redefined)
    }

    /// The queues of services in which something has changed since the last call, and left messages
    /// ready that nobody takes.
    pub fn take_unattended_queues(&mut self) -> Vec<(Arc<str>, Arc<str>)> {
        std::mem::take(&mut self.stats.unattended)
    }
}
