//! The dead-letter targets that queues lose when a queue, an exchange or a binding is deleted.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use isthmus_api::previews::QueueEffect;
use isthmus_broker::{QueueEntry, Topology};
use isthmus_model::{BindingDef, Destination, ExchangeKind, IdMap, QueueId, Table};

use crate::api::view::View;
use crate::pace;
use crate::resources::queues::index::Index;

/// A routing key, or `None` for any.
type Key = Option<Arc<str>>;

/// The queues of `vhost` whose dead letters can reach a queue now, and cannot with the topology `after`.
/// A policy's `dead-letter-queue` is created again on demand, so it is never lost.
pub(super) fn lost(view: &View, index: &Index, vhost: &str, after: &Topology) -> Vec<QueueEffect> {
    let before = &view.topology;
    let queues = || pace::each(before.unsorted_queues(vhost).into_iter().flatten());
    // Many queues share a route, which is followed only once.
    let mut routes = HashMap::<(Arc<str>, Key), Vec<QueueId>>::new();
    let mut sources = Vec::new();
    for queue in queues().filter(|queue| after.queue(vhost, &queue.def.name).is_ok()) {
        let policies = view.policies.of_queue(vhost, &queue.def);
        let options = policies.options_with(&queue.def, index.attributes(queue.id));
        let Some(exchange) = options.dead_letter_exchange else { continue };
        let keys = match options.dead_letter_routing_key {
            Some(key) => BTreeSet::from([Some(key)]),
            None => own_keys(before, vhost, queue),
        };
        let mut targets = BTreeSet::<QueueId>::new();
        for key in keys {
            let route = routes.entry((Arc::clone(&exchange), key));
            targets
                .extend(route.or_insert_with_key(|it| cut_off([before, after], vhost, it)).iter());
        }
        if !targets.is_empty() {
            sources.push((queue, targets));
        }
    }
    if sources.is_empty() {
        return Vec::new();
    }
    let names = IdMap::from_iter(queues().map(|queue| (queue.id, &queue.def.name)));
    let effects = sources.into_iter().map(|(queue, targets)| QueueEffect {
        vhost: vhost.to_owned(),
        name: queue.def.name.to_string(),
        lost_targets: targets.iter().filter_map(|id| Some(names.get(id)?.to_string())).collect(),
        ..QueueEffect::default()
    });
    effects.filter(|effect| !effect.lost_targets.is_empty()).collect()
}

/// The routing keys with which messages can have arrived in a queue.
fn own_keys(topology: &Topology, vhost: &str, queue: &QueueEntry) -> BTreeSet<Key> {
    let own = Destination::Queue(Arc::clone(&queue.def.name));
    let keys = topology.bindings_to(vhost, &own).into_iter().flatten().map(|binding| {
        let is_literal = topology.exchange(vhost, &binding.source).is_ok_and(|it| match it.kind {
            ExchangeKind::Direct => true,
            ExchangeKind::Topic => !binding.routing_key.contains(['*', '#']),
            _ => false,
        });
        is_literal.then(|| Arc::clone(&binding.routing_key))
    });
    keys.chain([Some(Arc::clone(&queue.def.name))]).collect()
}

/// The queues that a message with this exchange and key can reach only with the first topology.
fn cut_off(
    topologies: [&Topology; 2],
    vhost: &str,
    (exchange, key): &(Arc<str>, Key),
) -> Vec<QueueId> {
    // Each binding matches its own key and arguments, so they stand for all messages that it routes.
    let bindings = bindings_behind(topologies[0], vhost, exchange).into_iter();
    let samples = bindings.filter(|it| key.is_none() || !it.arguments.is_empty());
    let samples = samples.map(|it| (key.as_deref().unwrap_or(&it.routing_key), &it.arguments));
    let (no_headers, mut lost) = (Table::default(), Vec::new());
    for (key, headers) in samples.chain([(key.as_deref().unwrap_or_default(), &no_headers)]) {
        let [old, new] = topologies.map(|topology| {
            let mut ids = Vec::new();
            // An exchange that does not exist routes nothing.
            topology.route(vhost, exchange, &[key], &mut || headers.clone(), &mut ids).ok();
            ids
        });
        lost.extend(old.into_iter().filter(|id| !new.contains(id)));
    }
    lost
}

/// The bindings of an exchange, and of the exchanges that are bound to it.
fn bindings_behind<'t>(topology: &'t Topology, vhost: &str, exchange: &str) -> Vec<&'t BindingDef> {
    let from = |name: &str| topology.bindings_from(vhost, name).into_iter().flatten();
    let (mut all, mut seen, mut at) = (Vec::from_iter(from(exchange)), BTreeSet::new(), 0);
    while let Some(&binding) = all.get(at) {
        if let Destination::Exchange(next) = &binding.destination
            && seen.insert(next)
        {
            all.extend(from(next));
        }
        at += 1;
    }
    all
}
