//! Routes messages that have crossed a federation link; see [`Relay`].

use std::sync::Arc;

use isthmus_model::federation::{MESH, Relay, purpose};
use isthmus_model::internal::MESH_PREFIX;
use isthmus_model::{Batch, Destination, Overflow, PublishRefusal, QueueId};

use super::{Arrival, Route, Router};
use crate::dispatcher::queues::Queue;

fn may_refuse(queue: &Queue) -> bool {
    queue.options().overflow != Overflow::DropHead || queue.has_parked_too_much()
}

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
            Relay::Upstream => self.route(Arrival::Federated, vhost, batch, record, queues),
            Relay::MovedTopic => {
                let route = self.route(Arrival::Rerouted, vhost, batch, record, queues);
                // The move of durable subscriptions names their queues, through the default exchange.
                if !batch.exchange(&batch.records[record]).is_empty() {
                    self.skip_moved_queues(vhost, true, queues);
                }
                return route;
            }
            Relay::MeshExchange => self.route_again(vhost, batch, record, queues),
            Relay::MeshQueue(name) => return self.route_to(vhost, name, batch, record, queues),
        };
        let mut may_be_full = false;
        queues.retain(|id| {
            let Some(queue) = self.queues.get(*id) else { return false };
            let is_kept = purpose(&queue.def.arguments) != Some(MESH);
            may_be_full |= is_kept && may_refuse(queue);
            is_kept
        });
        // The link sends a refused message again, which must not duplicate it in the other queues.
        if may_be_full && batch.marks.halt().is_some() {
            (route.len, route.is_all_or_none) = (1, true);
            route.diverts = self.stops_waiting(vhost, batch, record, queues);
        }
        route
    }

    /// Removes the queues that get a topic's message through the old broker of a migration.
    #[inline(never)]
    pub(super) fn skip_moved_queues(
        &self,
        vhost: &str,
        has_come_from_there: bool,
        queues: &mut Vec<QueueId>,
    ) {
        let Some(moves) = self.catalog.policies().topic_moves.get(vhost) else { return };
        let name = |id: &QueueId| self.queues.get(*id).map_or("", |queue| &*queue.def.name);
        queues.retain(|id| !moves.closed.contains(name(id)));
        if has_come_from_there || queues.iter().any(|id| moves.relays.contains(name(id))) {
            queues
                .retain(|id| self.queues.get(*id).is_none_or(|it| !moves.has_copies_for(&it.def)));
        }
    }

    /// Whether some of `queues` are full, and all of those have held up other subscribers for too long.
    fn stops_waiting(
        &mut self,
        vhost: &str,
        batch: &Batch,
        record: usize,
        queues: &[QueueId],
    ) -> bool {
        let (now, exchange) = (self.turn.clock.monotonic, batch.exchange(&batch.records[record]));
        let (mut is_any_full, mut must_wait) = (false, false);
        for &id in queues {
            let is_full = self.is_any_full(Arrival::of(batch), &[id], batch, record as u32);
            let Some(queue) = self.queues.get_mut(id) else { continue };
            if !is_full && queue.federation().is_none() {
                continue;
            }
            // Without a limit of its own, nobody has allowed the queue to miss a message.
            let is_over = queue.federation_mut().link_wait.is_over(now, is_full)
                && !queue.has_parked_too_much();
            is_any_full |= is_full;
            must_wait |= is_full && !(is_over && self.has_other_subscribers(vhost, exchange, id));
        }
        is_any_full && !must_wait
    }

    /// Whether the link of `exchange` serves more than the queue `id`.
    fn has_other_subscribers(&self, vhost: &str, exchange: &str, id: QueueId) -> bool {
        let topology = self.catalog.topology();
        let mut bindings = topology.bindings_from(vhost, exchange).into_iter().flatten();
        // The link of a queue publishes to the default exchange.
        !exchange.is_empty()
            && bindings.any(|binding| match &binding.destination {
                Destination::Queue(name) => {
                    topology.queue(vhost, name).is_ok_and(|queue| queue.id != id)
                }
                Destination::Exchange(name) => !name.starts_with(MESH_PREFIX),
            })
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
        let is_in_mesh = |id: &QueueId| self.queues.get(*id).is_some_and(Queue::is_in_mesh);
        let mut served = Vec::new();
        if queues.iter().any(is_in_mesh) {
            // The first member has these bindings too.
            let mut again = self.turn.routed(batch, record as u32);
            topology.route_directly(vhost, batch.exchange(own), &keys, &mut again, &mut served);
            served.retain(is_in_mesh);
        }
        let address = (batch.exchange(own), batch.routing_key(own));
        self.narrow(Arrival::Rerouted, vhost, address, &mut message, queues);
        if message.needs_stamp() || !batch.marks.is_empty() {
            message.route_individually();
        }
        let (len, filtered_out) = (message.alike() as usize, message.filtered_out);
        let marks = self.end_routing(message, queues);
        queues.retain(|id| marks.of(*id).is_some() || served.binary_search(id).is_err());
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
        let id = id.map(|id| self.catalog.recipient(self.queues, id));
        let id = id.filter(|id| !self.catalog.is_dying(*id));
        if let Some(id) = id {
            self.catalog.ensure_policies(self.turn, self.queues, id);
            queues.push(id);
        }
        // Otherwise a small message could overtake one that does not fit.
        let may_be_full = id.and_then(|id| self.queues.get(id)).is_some_and(may_refuse);
        let flags = batch.records[record].flags;
        let alike = batch.records[record..].iter().take_while(|other| other.flags == flags);
        Route {
            refusal: id.is_none().then_some(PublishRefusal::Unroutable),
            len: if batch.marks.is_empty() && !may_be_full { alike.count() } else { 1 },
            ..Route::default()
        }
    }
}
