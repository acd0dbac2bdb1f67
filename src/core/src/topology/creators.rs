//! The creators of exchanges, queues and bindings.

use std::sync::Arc;

use isthmus_model::{Creator, TopologyObject};

use super::Topology;

impl Topology {
    /// Who has created `object`; `None` if it does not exist.
    pub fn creator(&self, vhost: &str, object: &TopologyObject) -> Option<Creator> {
        let vhost = self.vhost(vhost).ok()?;
        Some(match object {
            TopologyObject::Exchange(name) => vhost.exchange(name).ok()?.creator,
            TopologyObject::Queue(name) => vhost.queue(name).ok()?.creator,
            TopologyObject::Binding(def) => vhost.binding(def)?.creator,
        })
    }

    /// Returns whether the object exists, and had another creator.
    pub(crate) fn set_creator(&mut self, vhost: &str, of: &TopologyObject, to: Creator) -> bool {
        let differs = self.creator(vhost, of).is_some_and(|before| before != to);
        if differs && let Ok(vhost) = self.vhost_mut(vhost) {
            vhost.set_creator(of, to);
        }
        differs
    }

    /// Whether `object` is in the log.
    pub(crate) fn is_logged(&self, vhost: &str, object: &TopologyObject) -> bool {
        match object {
            TopologyObject::Exchange(name) => self.is_stored(vhost, name),
            TopologyObject::Queue(name) => {
                self.vhost(vhost).and_then(|it| it.queue(name)).is_ok_and(|it| it.is_stored)
            }
            TopologyObject::Binding(def) => self.is_durable(vhost, def).unwrap_or(false),
        }
    }

    /// The objects of a virtual host that are not a client's, in a defined order.
    pub(crate) fn creators(&self, vhost: &str) -> Vec<(TopologyObject, Creator)> {
        let Ok(vhost) = self.vhost(vhost) else { return Vec::new() };
        let is_recorded = |creator| creator != Creator::Client;
        let mut queues = Vec::from_iter(vhost.all_queues().filter(|it| is_recorded(it.creator)));
        queues.sort_unstable_by_key(|queue| queue.entry.id);
        let mut all = Vec::from_iter(queues.into_iter().map(|queue| {
            (TopologyObject::Queue(Arc::clone(&queue.entry.def.name)), queue.creator)
        }));
        for exchange in vhost.exchanges() {
            if is_recorded(exchange.creator) {
                let name = Arc::clone(&exchange.def.name);
                all.push((TopologyObject::Exchange(name), exchange.creator));
            }
            let bindings = exchange.outbound.iter().filter(|it| is_recorded(it.creator));
            all.extend(bindings.map(|it| (TopologyObject::Binding(it.def.clone()), it.creator)));
        }
        all
    }
}
