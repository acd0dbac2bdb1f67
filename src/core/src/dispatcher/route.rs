//! Where one message goes.

use std::sync::Arc;

use isthmus_model::{Batch, Encodings, PublishRefusal, QueueId, Record, RecordFlags, Table};

use super::Dispatcher;
use super::dedup::DedupEntry;
use super::retained::RetainTarget;
use crate::dedup::DedupScope;
use crate::filtering::{Marks, Readers, Routed};
use crate::topology::Topology;

/// How a message is routed, beside the queues that it goes to.
#[derive(Default)]
pub(super) struct Route {
    /// Why it goes nowhere.
    pub(super) refusal: Option<PublishRefusal>,
    /// How many messages from this one on take the same route.
    pub(super) len: usize,
    /// Which of its copies are marked.
    pub(super) marks: Marks,
    /// Whether its exchange has seen it before.
    pub(super) is_duplicate: bool,
    /// What its exchange remembers once the message is enqueued.
    pub(super) dedup: Option<DedupEntry>,
    /// If its exchange retains it.
    pub(super) retain_at: Option<RetainTarget>,
}

impl Route {
    fn refused(self, refusal: PublishRefusal) -> Route {
        Route { refusal: Some(refusal), ..self }
    }
}

/// The user's headers of a message.
pub(super) fn headers_of(encodings: Encodings, batch: &Batch, record: &Record) -> Table {
    encodings.get(batch.encoding).map(|e| e.headers(batch.head(record))).unwrap_or_default()
}

impl Dispatcher {
    /// The message at `record` of `batch`, for routing.
    pub(super) fn routed<'m>(&self, batch: &'m Batch, record: u32) -> Routed<'m> {
        let (encodings, filters) = (self.options.encodings, self.options.filters);
        Readers { encodings, filters }.message(batch, record)
    }

    /// Ends the routing of a message that has reached `queues`, and returns the marks of its copies.
    pub(super) fn end_routing(&mut self, message: Routed<'_>, queues: &[QueueId]) -> Marks {
        self.budget.add_steps(message.steps());
        queues.iter().for_each(|queue| self.ensure_policies(*queue));
        if self.logs_attributes { self.marks_of(message) } else { Marks::default() }
    }

    /// Adds the queues that a message goes to to `queues`, none if it is refused or a duplicate.
    pub(super) fn route(
        &mut self,
        vhost: &Arc<str>,
        batch: &Batch,
        record: usize,
        queues: &mut Vec<QueueId>,
    ) -> Route {
        let mut message = self.routed(batch, record as u32);
        let route = self.find_route(vhost, batch, &batch.records[record], &mut message, queues);
        if message.needs_stamp() || !batch.marks.is_empty() {
            message.set_apart();
        }
        Route { len: message.alike() as usize, marks: self.end_routing(message, queues), ..route }
    }

    fn find_route(
        &self,
        vhost: &Arc<str>,
        batch: &Batch,
        record: &Record,
        message: &mut Routed<'_>,
        queues: &mut Vec<QueueId>,
    ) -> Route {
        let exchange = batch.exchange(record);
        let mut route = Route::default();
        if record.flags.has(RecordFlags::FORBIDDEN) {
            return route.refused(PublishRefusal::Forbidden);
        }
        let mut delays = false;
        if !exchange.is_empty() {
            let (def, dedup) = match self.topology.entrance(vhost, exchange) {
                Err(_) => return route.refused(PublishRefusal::NoExchange),
                Ok((def, _)) if def.internal => {
                    return route.refused(PublishRefusal::InternalExchange);
                }
                Ok(entrance) => entrance,
            };
            route.retain_at = RetainTarget::of(vhost, def, batch.routing_key(record), record.flags);
            if route.retain_at.is_some() || dedup.is_some() {
                message.set_apart();
            }
            delays = def.delayed;
            if let Some(options) = dedup {
                let (vhost, name) = (Arc::clone(vhost), Arc::clone(&def.name));
                let window = DedupScope::Exchange { vhost, name };
                route.dedup = self.dedup_entry(window, options, def.durable, batch, record);
                if route.dedup.as_ref().is_some_and(|entry| self.has_seen(entry)) {
                    route.is_duplicate = true;
                    return route;
                }
            }
        }
        let key = batch.routing_key(record);
        let is_delayed = Self::is_delayed_by_vhost(record, message, delays);
        let find = if is_delayed { Topology::route_now } else { Topology::route };
        let result = if record.flags.has(RecordFlags::MORE_KEYS) {
            let more = message.more_keys();
            let keys: Vec<&str> = std::iter::once(key).chain(more.iter().map(|k| &**k)).collect();
            find(&self.topology, vhost, exchange, &keys, message, queues)
        } else {
            find(&self.topology, vhost, exchange, &[key], message, queues)
        };
        if result.is_err() {
            return route.refused(PublishRefusal::NoExchange);
        }
        // A dying queue is gone for publishers, too: what it took now would be lost.
        if !self.dying.is_empty() {
            queues.retain(|queue| !self.dying.contains(queue));
        }
        if queues.is_empty() && record.flags.has(RecordFlags::MANDATORY) {
            return route.refused(PublishRefusal::Unroutable);
        }
        if is_delayed {
            queues.clear();
            queues.extend(self.holding_queue_of_vhost(vhost));
        }
        // A delayed message is retained once it is due.
        if route.retain_at.is_some() && self.is_holding_queue(queues) {
            route.retain_at = None;
        }
        route
    }
}
