//! Routes messages that have crossed a federation link; see [`Relay`].

use std::sync::Arc;

use isthmus_model::federation::{MESH, Relay, purpose};
use isthmus_model::{Batch, Destination, Overflow, PublishRefusal, QueueId};

use super::{Route, Router};
use crate::dispatcher::queues::{Federated, Queue};

impl Router<'_> {
    /// As [`Router::route`].
    #[inline(never)]
    pub(crate) fn route_relayed(
        &mut self,
        relay: &Relay,
        vhost: &Arc<str>,
        batch: &Batch,
        record: usize,
        queues: &mut Vec<QueueId>,
    ) -> Route {
        let mut route = match relay {
            Relay::Upstream => self.route(vhost, batch, record, queues),
            Relay::MeshExchange => self.route_again(vhost, batch, record, queues),
            Relay::MeshQueue(name) => return self.route_to(vhost, name, batch, record, queues),
        };
        let exchange = batch.exchange(&batch.records[record]);
        let mut may_be_full = false;
        queues.retain(|id| {
            let Some(queue) = self.queues.get(*id) else { return false };
            let has_its_copy = *relay == Relay::MeshExchange
                && route.marks.of(*id).is_none()
                && self.is_bound_at_all_members(queue, exchange);
            let is_kept = !has_its_copy && purpose(&queue.def.arguments) != Some(MESH);
            may_be_full |= is_kept && queue.options().overflow != Overflow::DropHead;
            is_kept
        });
        // The link sends a refused message again, which must not duplicate it in the other queues.
        if may_be_full {
            (route.len, route.is_all_or_none) = (1, true);
        }
        route
    }

    /// Follows the bindings, and does nothing that the first member has done already.
    fn route_again(
        &mut self,
        vhost: &Arc<str>,
        batch: &Batch,
        record: usize,
        queues: &mut Vec<QueueId>,
    ) -> Route {
        let own = &batch.records[record];
        let mut message = self.turn.routed(batch, record as u32);
        let more = message.more_keys();
        let first = std::iter::once(batch.routing_key(own));
        let keys: Vec<&str> = first.chain(more.iter().map(String::as_str)).collect();
        let topology = self.catalog.topology();
        let found = topology.route_now(vhost, batch.exchange(own), &keys, &mut message, queues);
        queues.retain(|queue| !self.catalog.is_dying(*queue));
        if message.needs_stamp() || !batch.marks.is_empty() {
            message.set_apart();
        }
        let (len, filtered_out) = (message.alike() as usize, message.filtered_out);
        let marks = self.end_routing(message, queues);
        let refusal = found.is_err().then_some(PublishRefusal::NoExchange);
        Route { refusal, len, marks, filtered_out, ..Route::default() }
    }

    fn route_to(
        &mut self,
        vhost: &str,
        name: &str,
        batch: &Batch,
        record: usize,
        queues: &mut Vec<QueueId>,
    ) -> Route {
        let id = self.catalog.topology().queue(vhost, name).ok().map(|entry| entry.id);
        let id = id.filter(|id| !self.catalog.is_dying(*id));
        if let Some(id) = id {
            self.catalog.ensure_policies(self.turn, self.queues, id);
            queues.push(id);
        }
        let flags = batch.records[record].flags;
        let alike = batch.records[record..].iter().take_while(|other| other.flags == flags);
        Route {
            refusal: id.is_none().then_some(PublishRefusal::Unroutable),
            len: if batch.marks.is_empty() { alike.count() } else { 1 },
            ..Route::default()
        }
    }

    /// Whether it is a mesh queue whose bindings to `exchange` the links have copied to all members.
    fn is_bound_at_all_members(&self, queue: &Queue, exchange: &str) -> bool {
        if queue.federation().is_none_or(|state| state.federated != Some(Federated::InMesh)) {
            return false;
        }
        let (topology, vhost) = (self.catalog.topology(), &queue.vhost);
        let is_of_mesh = |source: &str| {
            topology.exchange(vhost, source).is_ok_and(|def| purpose(&def.arguments) == Some(MESH))
        };
        let bindings =
            topology.bindings_to(vhost, &Destination::Queue(Arc::clone(&queue.def.name)));
        bindings
            .into_iter()
            .flatten()
            .any(|def| *def.source == *exchange || is_of_mesh(&def.source))
    }
}
