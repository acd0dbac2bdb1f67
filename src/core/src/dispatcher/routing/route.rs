//! Routes one message.

use std::sync::Arc;

use isthmus_model::internal::Internal;
use isthmus_model::{
    Batch, Destination, Encodings, PublishRefusal, QueueId, Record, RecordFlags, Table,
};

use super::dedup::{DedupEntry, dedup_entry};
use super::forwarding::Copies;
use super::retained::RetainTarget;
use super::{Arrival, Router};
use crate::dedup::DedupScope;
use crate::filtering::{Chance, QueueAnnotations, Routed};
use crate::topology::{Properties, Topology, delay_ms, holding_queue, needs_scheduler};

/// Whether the virtual host delays a message. An exchange that `delays` does a plain delay itself.
pub(super) fn is_delayed_by_vhost(
    record: &Record,
    properties: &mut Routed<'_>,
    delays: bool,
) -> bool {
    record.flags.has(RecordFlags::DELAYED) && {
        let headers = properties.headers();
        !delays && delay_ms(&headers).is_some() || needs_scheduler(record, &headers)
    }
}

/// Whether the binding key of an MQTT filter matches the routing key of a `$` topic.
fn matches_dollar_topic(filter: &str, key: &str) -> bool {
    let mut levels = key.split('.');
    let mut words = filter.split('.').take_while(|word| *word != "#");
    filter.starts_with('$')
        && words.all(|word| levels.next().is_some_and(|level| word == "*" || word == level))
        && (filter.ends_with('#') || levels.next().is_none())
}

/// How a message is routed, beside the queues that it goes to.
#[derive(Default)]
pub(crate) struct Route {
    /// Why it goes nowhere.
    pub(crate) refusal: Option<PublishRefusal>,
    /// How many messages from this one on take the same route.
    pub(crate) len: usize,
    /// Which of its copies are marked.
    pub(crate) marks: QueueAnnotations,
    /// How many marked bindings rejected it by their filters.
    pub(crate) filtered_out: u32,
    /// Whether its exchange has seen it before.
    pub(crate) is_duplicate: bool,
    /// What its exchange remembers once the message is enqueued.
    pub(crate) dedup: Option<DedupEntry>,
    /// If its exchange retains it.
    pub(crate) retain_at: Option<RetainTarget>,
    /// Whether no queue takes it if one is full.
    pub(crate) is_all_or_none: bool,
    /// Whether full queues dead-letter it instead of refusing it.
    pub(crate) diverts: bool,
    /// If a policy forwards it.
    pub(crate) copies: Option<Box<Copies>>,
}

impl Route {
    fn refused(self, refusal: PublishRefusal) -> Route {
        Route { refusal: Some(refusal), ..self }
    }
}

impl Router<'_> {
    /// The holding queue of a virtual host.
    fn holding_queue_of_vhost(&self, vhost: &str) -> Option<QueueId> {
        self.catalog.topology().queue(vhost, &holding_queue("")).ok().map(|entry| entry.id)
    }

    /// Ends the routing of a message that has reached `queues`, and returns the marks of its copies.
    pub(crate) fn end_routing(
        &mut self,
        message: Routed<'_>,
        queues: &[QueueId],
    ) -> QueueAnnotations {
        self.turn.budget.add_steps(message.steps());
        self.turn.routings = self.turn.routings.wrapping_add(1);
        queues
            .iter()
            .for_each(|queue| self.catalog.ensure_policies(self.turn, self.queues, *queue));
        self.routing.marks_of(self.turn, message)
    }

    /// Adds the queues that a message goes to to `queues`, none if it is refused or a duplicate.
    pub(crate) fn route(
        &mut self,
        arrival: Arrival,
        vhost: &Arc<str>,
        batch: &Batch,
        record: usize,
        queues: &mut Vec<QueueId>,
    ) -> Route {
        let mut message = self.turn.routed(batch, record as u32);
        message.chance = Chance::Published(self.turn.routings);
        let route =
            self.find_route(arrival, vhost, batch, &batch.records[record], &mut message, queues);
        if message.needs_stamp() || !batch.marks.is_empty() {
            message.route_individually();
        }
        let filtered_out = message.filtered_out;
        let (len, mut marks) = (message.alike() as usize, self.end_routing(message, queues));
        if let Some(copies) = &route.copies {
            marks.readdress(&copies.addresses);
        }
        Route { len, marks, filtered_out, ..route }
    }

    /// Removes the MQTT queues that a `$` topic has reached only through a leading wildcard. They
    /// would not deliver the message [MQTT-4.7.2-1], but it could evict others.
    #[inline]
    pub(super) fn skip_mqtt_wildcards(
        &self,
        vhost: &str,
        exchange: &str,
        key: &str,
        queues: &mut Vec<QueueId>,
    ) {
        if !key.starts_with('$') || exchange.is_empty() {
            return;
        }
        queues.retain(|id| {
            let Some(queue) = self.queues.get(*id) else { return true };
            if !Internal::of_name(&queue.def.name).is_some_and(Internal::is_mqtt) {
                return true;
            }
            let destination = Destination::Queue(Arc::clone(&queue.def.name));
            let bindings = self.catalog.topology().bindings_to(vhost, &destination);
            bindings.is_ok_and(|mut all| all.any(|def| matches_dollar_topic(&def.routing_key, key)))
        });
    }

    fn find_route(
        &mut self,
        arrival: Arrival,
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
            let (def, dedup) = match self.catalog.topology().entrance(vhost, exchange) {
                Err(_) => return route.refused(PublishRefusal::NoExchange),
                Ok((def, _)) if def.internal => {
                    return route.refused(PublishRefusal::InternalExchange);
                }
                Ok(entrance) => entrance,
            };
            let topology = self.catalog.topology();
            route.retain_at =
                RetainTarget::of(topology, vhost, def, batch.routing_key(record), record.flags);
            if route.retain_at.is_some() || dedup.is_some() {
                message.route_individually();
            }
            delays = def.delayed;
            if let Some(options) = dedup {
                let (vhost, name) = (Arc::clone(vhost), Arc::clone(&def.name));
                let is_logged = (def.durable || topology.is_stored(&vhost, &name))
                    && record.flags.mode() != RecordFlags::default();
                let window = DedupScope::Exchange { vhost, name };
                route.dedup = dedup_entry(self.turn, window, options, is_logged, batch, record);
                if route.dedup.as_ref().is_some_and(|entry| self.routing.has_seen(self.turn, entry))
                {
                    route.is_duplicate = true;
                    return route;
                }
            }
        }
        let key = batch.routing_key(record);
        let is_delayed = is_delayed_by_vhost(record, message, delays);
        let find = if is_delayed { Topology::route_now } else { Topology::route };
        let result = if record.flags.has(RecordFlags::MORE_KEYS) {
            let more = message.more_keys();
            let keys: Vec<&str> = std::iter::once(key).chain(more.iter().map(|k| &**k)).collect();
            find(self.catalog.topology(), vhost, exchange, &keys, message, queues)
        } else {
            find(self.catalog.topology(), vhost, exchange, &[key], message, queues)
        };
        if result.is_err() {
            return route.refused(PublishRefusal::NoExchange);
        }
        let copies = if is_delayed {
            // The other rules apply when it is due.
            self.skip_unreachable(vhost, (exchange, key), queues);
            None
        } else {
            self.narrow(arrival, vhost, (exchange, key), message, queues)
        };
        if let Some(copies) = copies {
            // An empty message still removes what was retained before the policy applied.
            route.retain_at.take_if(|_| !copies.reaches_own_topic && record.body.len > 0);
            route.copies = Some(copies);
        } else if queues.is_empty() && record.flags.has(RecordFlags::MANDATORY) {
            return route.refused(PublishRefusal::Unroutable);
        }
        if is_delayed {
            queues.clear();
            queues.extend(self.holding_queue_of_vhost(vhost));
        }
        // A delayed message is retained once it is due, but can only be refused now.
        if let Some(target) = route.retain_at.take_if(|_| self.queues.is_holding_queue(queues)) {
            let added = self.routing.retained_growth(&target, record);
            let has_room = self.routing.has_room_to_retain(self.turn, vhost, added, None);
            if !has_room && arrival != Arrival::Promised {
                return route.refused(PublishRefusal::Full);
            }
        }
        route
    }
}

/// The user's headers of a message.
pub(crate) fn headers_of(encodings: Encodings, batch: &Batch, record: &Record) -> Table {
    encodings.get(batch.encoding).map(|e| e.headers(batch.head(record))).unwrap_or_default()
}
