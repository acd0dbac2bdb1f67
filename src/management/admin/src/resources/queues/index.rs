//! Which queues are FIFO queues, and which get the dead letters of which others.
//!
//! Both depend on attributes, which only the broker's core has. They are read a slice at a time, and on a
//! large broker the result is kept for a while: new queues are added at once, changes are seen later.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use isthmus_broker::{Effective, QueueEntry, Topology, Unrestricted};
use isthmus_model::internal::PARKED_PREFIX;
use isthmus_model::jms::DEAD_LETTER_QUEUE;
use isthmus_model::{Destination, ExchangeKind, IdMap, QueueDef, QueueId, Table, attributes};
use tokio::sync::Mutex;

use crate::api::view::{View, spawn_blocking};
use crate::api::{Api, ApiError};
use crate::pace;

/// Queues whose attributes are read in one turn of the core. Up to this many, the index is always exact.
const SLICE: usize = 500;

/// How long the index is kept, for each queue: 30 s with 100,000, which is over 100 times its cost.
const KEPT_PER_QUEUE: Duration = Duration::from_micros(300);

/// Sources that are named in a queue's details.
const SOURCES_MAX: usize = 100;

/// The index as it was last built, and until when it may be used.
#[derive(Debug, Default)]
pub(crate) struct Cache(Mutex<Option<(Arc<Index>, Instant)>>);

impl Cache {
    pub(super) async fn clear(&self) {
        self.0.lock().await.take();
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Index {
    /// The queues that it covers.
    topology: Topology,
    /// Of the queues that have any.
    attributes: IdMap<QueueId, Arc<Table>>,
    /// By dead-letter queue.
    sources: IdMap<QueueId, BTreeSet<Arc<str>>>,
}

type Placed = (Arc<str>, QueueEntry);

impl Api {
    /// The index of all queues in `view`.
    pub(crate) async fn queue_index(&self, view: &View) -> Result<Arc<Index>, ApiError> {
        let mut cache = self.queue_index.0.lock().await;
        let (index, until) = match cache.take().filter(|(_, until)| Instant::now() < *until) {
            Some((index, until)) => (index, Some(until)),
            None => (Arc::default(), None),
        };
        if until.is_some() && index.topology.revision() == view.topology.revision() {
            *cache = until.map(|until| (Arc::clone(&index), until));
            return Ok(index);
        }
        let (now, before) = (view.topology.clone(), index.topology.clone());
        let new = spawn_blocking(move || {
            let new = pace::each(now.queues_not_in(&before));
            new.map(|(vhost, entry)| (Arc::clone(vhost), entry.clone())).collect::<Vec<Placed>>()
        })
        .await?;
        let count = if new.len() > SLICE { new.len() } else { 0 };
        let kept_for = KEPT_PER_QUEUE * u32::try_from(count).unwrap_or(u32::MAX);
        let (found, view) = (self.attributes_of(&new).await?, view.clone());
        let index = spawn_blocking(move || {
            let mut index = Arc::unwrap_or_clone(index);
            index.attributes.extend(found);
            pace::each(new).for_each(|(vhost, entry)| index.add_source(&view, &vhost, &entry));
            index.topology = view.topology;
            Arc::new(index)
        })
        .await?;
        *cache = Some((Arc::clone(&index), until.unwrap_or_else(|| Instant::now() + kept_for)));
        Ok(index)
    }

    /// The attributes of those queues that have any.
    async fn attributes_of(&self, all: &[Placed]) -> Result<Vec<(QueueId, Arc<Table>)>, ApiError> {
        let mut found = Vec::new();
        for slice in all.chunks(SLICE) {
            let ids: Vec<QueueId> = slice.iter().map(|(_, entry)| entry.id).collect();
            let logged = self.inspect(move |leader| {
                let of = |id| leader.ledger().queue(id).map(|queue| Arc::clone(&queue.attributes));
                ids.into_iter().map(of).collect::<Vec<_>>()
            });
            for ((vhost, entry), mut set) in slice.iter().zip(logged.await?) {
                // The log lacks queues that are not durable, or not committed yet.
                if set.is_none() && entry.def.name.ends_with(".fifo") {
                    let client = self.broker()?.client(Arc::clone(vhost), Box::new(Unrestricted));
                    let described = client.await?.describe_queue(&entry.def.name).await;
                    set = described.ok().map(|description| description.attributes);
                }
                found.extend(set.filter(|set| !set.is_empty()).map(|set| (entry.id, set)));
            }
        }
        Ok(found)
    }
}

impl Index {
    pub(crate) fn attributes(&self, id: QueueId) -> Option<&Table> {
        self.attributes.get(&id).map(|set| &**set)
    }

    /// Notes `entry` with the queues that get its dead letters, as far as that is the same for all of them.
    fn add_source(&mut self, view: &View, vhost: &str, entry: &QueueEntry) {
        let policies = view.policies.of_queue(vhost, &entry.def);
        let Some((exchange, key)) = route(&entry.def, &policies, self.attributes(entry.id)) else {
            return;
        };
        let mut add = |target: &str| {
            if let Ok(target) = view.topology.queue(vhost, target) {
                self.sources.entry(target.id).or_default().insert(Arc::clone(&entry.def.name));
            }
        };
        if exchange.is_empty() {
            return key.iter().for_each(|name| add(name));
        }
        let kind = view.topology.exchange(vhost, &exchange).map(|def| def.kind);
        // Each source looks at the same bindings, so an exchange with very many is left out.
        if view.topology.binding_count(vhost, &exchange) > SOURCES_MAX {
            return;
        }
        for binding in view.topology.bindings_from(vhost, &exchange).into_iter().flatten() {
            let is_reached = matches!(kind, Ok(ExchangeKind::Fanout))
                || key.as_ref() == Some(&binding.routing_key)
                || (matches!(kind, Ok(ExchangeKind::Topic)) && &*binding.routing_key == "#");
            if let (Destination::Queue(name), true) = (&binding.destination, is_reached) {
                add(name);
            }
        }
    }

    /// Whether the queue gets dead letters.
    pub(crate) fn is_target(&self, view: &View, vhost: &str, entry: &QueueEntry) -> bool {
        self.sources.contains_key(&entry.id)
            || &*entry.def.name == DEAD_LETTER_QUEUE
            || entry.def.name.starts_with(PARKED_PREFIX)
            || view.policies.dead_letter_to(vhost, &entry.def.name)
    }

    /// The queues whose dead letters go to `id`: the first by name, and their number.
    pub(crate) fn sources(&self, id: QueueId) -> (Vec<String>, usize) {
        let sources = self.sources.get(&id);
        let first = sources.into_iter().flatten().take(SOURCES_MAX);
        (first.map(ToString::to_string).collect(), sources.map_or(0, BTreeSet::len))
    }
}

pub(super) fn is_fifo(set: Option<&Table>) -> bool {
    set.and_then(|set| set.get(attributes::GROUPS)?.as_str()) == Some("strict")
}

/// The exchange and the routing key of a queue's dead letters. A redrive policy comes first.
fn route(
    def: &QueueDef,
    policies: &Effective,
    set: Option<&Table>,
) -> Option<(Arc<str>, Option<Arc<str>>)> {
    let options = policies.options_with(def, set);
    Some((options.dead_letter_exchange?, options.dead_letter_routing_key))
}

/// The dead-letter exchange or, if that is the default exchange, the dead-letter queue.
pub(super) fn dead_letter_destination(
    def: &QueueDef,
    policies: &Effective,
    set: Option<&Table>,
) -> (Option<String>, Option<String>) {
    match route(def, policies, set) {
        Some((exchange, key)) if exchange.is_empty() => (None, key.as_deref().map(Into::into)),
        other => (other.map(|(exchange, _)| exchange.to_string()), None),
    }
}
