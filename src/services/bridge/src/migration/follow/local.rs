//! Observes who consumes at this broker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isthmus_api::migrations::OldSubscription;
use isthmus_api::migrations::following::Attention;
use isthmus_broker::{Policies, Receivers, Topology};
use isthmus_contract::jms::TOPIC_EXCHANGE;
use isthmus_model::internal::Internal;
use isthmus_model::{CommandError, Destination, Lifetime, QueueDef, QueueOptions};

use crate::migration::names;
use crate::migration::subscribers::queues_of;
use crate::migration::survey::ADVISORY_PREFIX;
use crate::stored::Key;
use crate::supervisor::Shared;

/// Queues that are read in one turn.
const SLICE: usize = 100;

pub(in crate::migration) async fn topology(shared: &Shared) -> Result<Topology, CommandError> {
    let copy = shared.broker.inspect(|leader| leader.dispatcher().topology().clone());
    copy.await.ok_or(CommandError::NotLeader)
}

pub(super) async fn policies(shared: &Shared) -> Result<Policies, CommandError> {
    let copy = shared.broker.inspect(|leader| leader.dispatcher().policies().clone());
    copy.await.ok_or(CommandError::NotLeader)
}

/// A queue, or the durable subscriptions of a client ID.
#[derive(Clone, Copy, Default)]
pub(super) struct LocalSource {
    pub(super) receivers: Receivers,
    /// Whether it has a TTL, an expiry or a length limit.
    pub(super) is_limited: bool,
}

fn is_limited(options: &QueueOptions) -> bool {
    let QueueOptions { message_ttl_ms, expires_ms, length_max, bytes_max, .. } = options;
    [message_ttl_ms, expires_ms, length_max, bytes_max].iter().any(|limit| limit.is_some())
}

/// The state of each of `moves` whose queue exists.
pub(super) async fn sources(
    shared: &Shared,
    topology: &Topology,
    moves: &BTreeSet<Key>,
    subscriptions: &[OldSubscription],
) -> Result<BTreeMap<Key, LocalSource>, CommandError> {
    let mut queues = Vec::new();
    for key in moves {
        let names: Vec<Arc<str>> = match key.name.strip_prefix(names::CLIENT) {
            Some(client_id) => {
                let own = subscriptions.iter().filter(|it| it.client_id == client_id);
                own.filter_map(queues_of).flatten().collect()
            }
            None => vec![Arc::clone(&key.name)],
        };
        for name in names {
            queues.extend(topology.queue(&key.vhost, &name).map(|queue| (key, queue.id)));
        }
    }
    let mut all = BTreeMap::<Key, LocalSource>::new();
    for slice in queues.chunks(SLICE) {
        let ids: Vec<_> = slice.iter().map(|it| it.1).collect();
        let found = shared.broker.inspect(move |leader| {
            let dispatcher = leader.dispatcher();
            let source = |id| {
                let is_limited = dispatcher.queue_options(id).is_some_and(is_limited);
                dispatcher.receivers_of(id).map(|receivers| LocalSource { receivers, is_limited })
            };
            ids.into_iter().map(source).collect::<Vec<_>>()
        });
        let found = found.await.ok_or(CommandError::NotLeader)?;
        for ((key, _), found) in slice.iter().zip(found) {
            let Some(found) = found else { continue };
            if key.name.starts_with(names::CLIENT) {
                let sum = &mut all.entry(Key::clone(key)).or_default().receivers;
                sum.consumers += found.receivers.consumers;
                sum.messages += found.receivers.messages;
            } else {
                all.insert(Key::clone(key), found);
            }
        }
    }
    Ok(all)
}

pub(super) fn attention(here: Receivers) -> impl Iterator<Item = Attention> {
    let all = [
        (here.polled_ago.is_some(), Attention::Polling),
        (here.is_selective, Attention::Selective),
        (here.is_exclusive, Attention::Exclusive),
        (here.is_single_active, Attention::SingleActive),
        (here.is_grouped, Attention::Grouped),
    ];
    all.into_iter().filter(|it| it.0).map(|it| it.1)
}

/// Whether a queue holds the subscription of a client. An application's permanent queue does not,
/// because ActiveMQ may fill its own copy from the same topic.
fn is_subscription(def: &QueueDef) -> bool {
    match Internal::guess(def) {
        Some(class) => class.is_subscription() || class == Internal::Temporary,
        None => def.auto_delete || matches!(def.lifetime, Lifetime::Exclusive(_)),
    }
}

/// The topic or wildcard of ActiveMQ that covers a binding key.
fn activemq_topic(key: &str) -> Option<String> {
    // ActiveMQ has `>` only as the last word.
    let words = key.split('.').take_while(|word| *word != "#");
    let rest = key.split('.').any(|word| word == "#").then_some(">");
    let topic = words.chain(rest).collect::<Vec<_>>().join(".");
    // A comma would make a list, and `$SYS` describes the subscriber's own broker.
    let is_local = key.is_empty()
        || key.contains(',')
        || key.starts_with(ADVISORY_PREFIX)
        || key.starts_with("$SYS.");
    (!is_local).then_some(topic)
}

/// The topics and wildcards that clients of any protocol subscribe to, in ActiveMQ's notation.
pub(super) fn subscribed_topics(topology: &Topology, vhost: &str) -> BTreeSet<String> {
    let subscribes =
        |name: &str| topology.queue(vhost, name).is_ok_and(|queue| is_subscription(&queue.def));
    let bindings = topology.bindings_from(vhost, TOPIC_EXCHANGE).into_iter().flatten();
    bindings
        .filter(|it| matches!(&it.destination, Destination::Queue(name) if subscribes(name)))
        .filter_map(|it| activemq_topic(&it.routing_key))
        .collect()
}

/// The binding keys by which clients of any protocol receive from topics.
pub(super) fn bound_topics(topology: &Topology, vhost: &str) -> BTreeSet<String> {
    let is_bridge = |name: &str| {
        topology
            .queue(vhost, name)
            .is_ok_and(|it| Internal::guess(&it.def) == Some(Internal::Bridge))
    };
    let bindings = topology.bindings_from(vhost, TOPIC_EXCHANGE).into_iter().flatten();
    bindings
        .filter(|it| !matches!(&it.destination, Destination::Queue(name) if is_bridge(name)))
        .map(|it| it.routing_key.to_string())
        .collect()
}
