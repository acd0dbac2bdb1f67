//! Which queues get the dead letters of other queues.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use isthmus_broker::Topology;
use isthmus_model::internal::LINK_DEAD_LETTERS;
use isthmus_model::jms::DEAD_LETTER_QUEUE;
use isthmus_model::{Destination, ExchangeKind, QueueId, SettingKind, Value, attributes};

use crate::api::findings::finding::Name;
use crate::api::view::{View, spawn_blocking};
use crate::api::{Api, ApiError};
use crate::pace;

/// Queues whose attributes are read in one turn.
const SLICE: usize = 500;

/// A scan reads every queue, so its result is kept this long for each: a minute for 100,000.
const KEPT_PER_QUEUE: Duration = Duration::from_micros(600);

/// Where dead letters are published.
#[derive(Debug, Default)]
pub(super) struct Routes {
    /// By exchange: the routing keys, or `None` for the message's own.
    keys: HashMap<Name, HashSet<Option<Arc<str>>>>,
    valid_until: Option<Instant>,
}

impl Routes {
    /// Finds the routes in queues' arguments, policies and redrive policies, unless they are recent.
    pub(super) async fn refresh(&mut self, api: &Api, view: &View) -> Result<(), ApiError> {
        if self.valid_until.is_some_and(|until| Instant::now() < until) {
            return Ok(());
        }
        let view = view.clone();
        let (mut routes, queues) = spawn_blocking(move || Routes::declared(&view)).await?;
        for slice in queues.chunks(SLICE).map(<[_]>::to_vec) {
            let targets = api.inspect(move |leader| {
                let target = |(vhost, id): (Arc<str>, QueueId)| -> Option<Name> {
                    let set = &leader.ledger().queue(id)?.attributes;
                    Some((vhost, set.get(attributes::DEAD_LETTER_QUEUE)?.as_str()?.into()))
                };
                slice.into_iter().filter_map(target).collect::<Vec<_>>()
            });
            for (vhost, queue) in targets.await? {
                routes.add(&vhost, "".into(), Some(queue));
            }
            tokio::task::yield_now().await;
        }
        routes.valid_until = Some(Instant::now() + KEPT_PER_QUEUE.mul_f64(queues.len() as f64));
        *self = routes;
        Ok(())
    }

    /// The routes in arguments and policies, and all queues.
    fn declared(view: &View) -> (Routes, Vec<(Arc<str>, QueueId)>) {
        let (mut routes, mut queues) = (Routes::default(), Vec::new());
        for (key, table) in view.settings.of_kind(SettingKind::Policy) {
            let Some(Value::Map(definition)) = table.get("definition") else { continue };
            let text = |name| definition.get(name).and_then(Value::as_str).map(Arc::from);
            if let Some(exchange) = text("dead-letter-exchange") {
                routes.add(&key.vhost, exchange, text("dead-letter-routing-key"));
            }
        }
        for vhost in view.topology.vhosts() {
            for entry in pace::each(view.topology.unsorted_queues(vhost).into_iter().flatten()) {
                let options = &entry.def.options;
                if let Some(exchange) = options.dead_letter_exchange.clone() {
                    routes.add(vhost, exchange, options.dead_letter_routing_key.clone());
                }
                queues.push((Arc::clone(vhost), entry.id));
            }
        }
        (routes, queues)
    }

    fn add(&mut self, vhost: &Arc<str>, exchange: Arc<str>, key: Option<Arc<str>>) {
        self.keys.entry((Arc::clone(vhost), exchange)).or_default().insert(key);
    }

    /// Whether dead letters can arrive in a queue.
    pub(super) fn lead_to(&self, view: &View, (vhost, queue): &Name) -> bool {
        let by_name = self.keys.get(&(Arc::clone(vhost), "".into()));
        matches!(&**queue, DEAD_LETTER_QUEUE | LINK_DEAD_LETTERS)
            || by_name.is_some_and(|keys| keys.contains(&Some(Arc::clone(queue))))
            || view.policies.dead_letter_to(vhost, queue)
            || self.lead_by_binding(&view.topology, vhost, queue)
    }

    fn lead_by_binding(&self, topology: &Topology, vhost: &Arc<str>, queue: &Arc<str>) -> bool {
        let destination = Destination::Queue(Arc::clone(queue));
        let Ok(mut bindings) = topology.bindings_to(vhost, &destination) else { return false };
        bindings.any(|binding| {
            let source = &binding.source;
            let keys = self.keys.get(&(Arc::clone(vhost), Arc::clone(source)));
            let Some(keys) = keys.filter(|_| !source.is_empty()) else { return false };
            let compares_keys = topology.exchange(vhost, source).is_ok_and(|def| match def.kind {
                ExchangeKind::Direct => true,
                ExchangeKind::Topic => !binding.routing_key.contains(['*', '#']),
                _ => false,
            });
            !compares_keys
                || keys.contains(&None)
                || keys.contains(&Some(Arc::clone(&binding.routing_key)))
        })
    }
}
