//! Which of ActiveMQ's topics need moves. A wildcard's move serves the topics that it covers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use isthmus_broker::Topology;
use isthmus_contract::jms::binding_key;
use tokio::time::Instant;

use super::local;
use crate::meter::State;
use crate::migration::{Leg, Move, names, topics};
use crate::stored::Key;

/// How old the statistics of a bridge can be.
const STATISTICS_AGE: Duration = Duration::from_secs(1);

/// The binding key of a topic's move.
fn key_of(name: &str) -> Option<String> {
    name.strip_prefix(names::TOPIC).map(|topic| binding_key(topic).into())
}

fn is_wider(wide: &str, narrow: &str) -> bool {
    wide != narrow && topics::covers(wide, narrow)
}

fn is_connected(leg: &Leg) -> bool {
    let stats = leg.meter.lock();
    leg.is_running()
        && matches!(stats.state, State::Idle | State::Running)
        && stats.failures.iter().all(Option::is_none)
}

impl Move {
    pub(super) fn is_connected_both_ways(&self) -> bool {
        is_connected(&self.forward) && self.back.as_ref().is_some_and(is_connected)
    }

    /// Whether it has brought everything that was published at the old broker before `time`.
    pub(super) fn has_passed(&self, time: Instant) -> bool {
        let behind = {
            let stats = self.forward.meter.lock();
            stats.lag.unwrap_or_default() + stats.oldest.unwrap_or_default()
        };
        is_connected(&self.forward) && time.elapsed() > behind + STATISTICS_AGE
    }
}

/// The subscriptions at both brokers.
#[derive(Default)]
pub(super) struct Topics {
    /// The names of the moves that subscribers need.
    pub(super) wanted: Vec<String>,
    /// The binding keys of the subscribers, and of other queues.
    subscribed: BTreeSet<String>,
    /// The moves of wildcards, with their binding keys.
    wildcards: Vec<(Key, String)>,
}

impl Topics {
    /// `old` has the topics with subscribers at the old broker.
    pub(super) fn new(
        topology: &Topology,
        vhost: &str,
        old: &BTreeSet<String>,
        moves: &BTreeMap<Key, Move>,
    ) -> Topics {
        let is_wildcard = |key: &String| key.contains(['*', '#']);
        let moved = moves.keys().filter(|id| *id.vhost == *vhost);
        let wildcards: Vec<_> = moved
            .filter_map(|id| Some((id.clone(), key_of(&id.name).filter(is_wildcard)?)))
            .collect();
        let mut all = local::subscribed_topics(topology, vhost);
        all.extend(old.iter().cloned());
        let mut subscribed: BTreeSet<String> =
            all.iter().map(|it| binding_key(it).into()).collect();
        let wide = subscribed.iter().filter(|key| is_wildcard(key));
        let wide: Vec<_> = wide.chain(wildcards.iter().map(|it| &it.1)).collect();
        all.retain(|name| !wide.iter().any(|key| is_wider(key, &binding_key(name))));
        subscribed.extend(local::bound_topics(topology, vhost));
        let wanted = all.iter().map(|name| format!("{}{name}", names::TOPIC)).collect();
        Topics { wanted, subscribed, wildcards }
    }

    /// Whether the move `name` serves any subscriber.
    pub(super) fn has_subscribers(&self, name: &str) -> bool {
        key_of(name).is_some_and(|key| self.subscribed.iter().any(|it| topics::covers(&key, it)))
    }

    /// The moves of the wildcards that replace the move `name`.
    pub(super) fn replacements(&self, name: &str) -> Vec<&Key> {
        let Some(key) = key_of(name) else { return Vec::new() };
        self.wildcards.iter().filter(|it| is_wider(&it.1, &key)).map(|it| &it.0).collect()
    }
}
