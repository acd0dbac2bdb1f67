//! Tells from this broker's definitions what a queue is for. The old broker has the same ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isthmus_broker::Topology;
use isthmus_model::{Destination, ExchangeKind};

use crate::snapshot::Role;

/// Words by which frameworks and people name the queues of failed messages.
const DEAD_LETTER_WORDS: [&str; 10] = [
    "dlq",
    "dead",
    "deadletter",
    "deadletters",
    "error",
    "errors",
    "failed",
    "parked",
    "parking",
    "poison",
];

/// An exchange and a routing key. Without a key, each message keeps its own.
pub(super) type Address = (Arc<str>, Option<Arc<str>>);

/// What the role of a queue depends on.
#[derive(Clone, Default)]
pub(super) struct Use {
    pub(super) dead_letters_to: Option<Address>,
    pub(super) has_ttl: bool,
    /// At either broker.
    pub(super) has_consumers: bool,
    /// Whether either broker is known to have delivered a message of it.
    pub(super) was_read: bool,
}

impl Use {
    fn may_be_timer(&self) -> bool {
        self.has_ttl && self.dead_letters_to.is_some() && !self.has_consumers && !self.was_read
    }
}

/// The queues that messages for `to` can reach. Wildcards and headers count as matching.
fn reached(topology: &Topology, vhost: &str, (exchange, key): &Address) -> BTreeSet<Arc<str>> {
    if exchange.is_empty() {
        return key.iter().cloned().collect();
    }
    let (mut queues, mut seen, mut next) = (BTreeSet::new(), BTreeSet::new(), vec![exchange]);
    while let Some(name) = next.pop() {
        let Some(def) = topology.exchange(vhost, name).ok().filter(|_| seen.insert(name)) else {
            continue;
        };
        for binding in topology.bindings_from(vhost, name).into_iter().flatten() {
            let is_exact = def.kind == ExchangeKind::Direct
                || def.kind == ExchangeKind::Topic && !binding.routing_key.contains(['*', '#']);
            match &binding.destination {
                _ if is_exact && key.as_ref().is_some_and(|key| *key != binding.routing_key) => {}
                Destination::Queue(queue) => drop(queues.insert(Arc::clone(queue))),
                Destination::Exchange(exchange) => next.push(exchange),
            }
        }
    }
    queues
}

fn is_named_for_failures(name: &str) -> bool {
    let mut words = name.split(|it: char| !it.is_ascii_alphanumeric());
    words.any(|word| DEAD_LETTER_WORDS.iter().any(|it| word.eq_ignore_ascii_case(it)))
}

/// The role of each of `queues`.
pub(super) fn roles<'q>(
    topology: &Topology,
    vhost: &str,
    queues: &'q BTreeMap<String, Use>,
) -> BTreeMap<&'q str, Role> {
    let addresses: BTreeSet<&Address> =
        queues.values().filter_map(|it| it.dead_letters_to.as_ref()).collect();
    let targets: BTreeMap<_, _> =
        addresses.into_iter().map(|it| (it, reached(topology, vhost, it))).collect();
    // A queue whose expired messages nobody reads is a working queue that has lost its consumer.
    let is_retried = |(to, reached): (&&Address, &BTreeSet<Arc<str>>)| {
        let mut known = reached.iter().filter_map(|name| queues.get(&**name));
        to.0.is_empty() && to.1.is_none()
            || known.any(|it| it.has_consumers || it.was_read || it.dead_letters_to.is_some())
    };
    let retried: BTreeSet<&Address> =
        targets.iter().filter(|it| is_retried(*it)).map(|it| *it.0).collect();
    let is_timer = |it: &Use| {
        it.may_be_timer() && it.dead_letters_to.as_ref().is_some_and(|to| retried.contains(to))
    };
    let failing: BTreeSet<&Address> = queues
        .values()
        .filter(|it| !is_timer(it))
        .filter_map(|it| it.dead_letters_to.as_ref())
        .collect();
    let dead_letters: BTreeSet<&str> =
        failing.into_iter().flat_map(|to| &targets[to]).map(|it| &**it).collect();
    let exchanges = topology.exchanges(vhost).unwrap_or_default().into_iter();
    let hashing = exchanges
        .filter(|it| matches!(it.kind, ExchangeKind::ConsistentHash | ExchangeKind::ModulusHash));
    let hashed: BTreeSet<Arc<str>> =
        hashing.flat_map(|it| reached(topology, vhost, &(Arc::clone(&it.name), None))).collect();
    let role = |name: &str, it: &Use| {
        let keeps_failures = dead_letters.contains(name) && it.dead_letters_to.is_none()
            || is_named_for_failures(name);
        match () {
            () if is_timer(it) => Role::Timed,
            () if hashed.contains(name) => Role::Hashed,
            () if keeps_failures && !it.has_consumers => Role::Later,
            () => Role::Ordered,
        }
    };
    queues.iter().map(|(name, it)| (name.as_str(), role(name, it))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_queue_that_feeds_a_working_one_is_a_timer() {
        let queue = |to: &str, has_ttl, has_consumers| Use {
            dead_letters_to: (!to.is_empty()).then(|| ("".into(), Some(to.into()))),
            has_ttl,
            has_consumers,
            was_read: false,
        };
        let all = [
            ("work", queue("retry", false, true), Role::Ordered),
            ("retry", queue("work", true, false), Role::Timed),
            ("polled", queue("expired", true, false), Role::Ordered),
            ("expired", queue("", false, false), Role::Later),
            ("orders_error", queue("", false, false), Role::Later),
            ("failed-logins", queue("", false, true), Role::Ordered),
            ("deadlines", queue("", false, false), Role::Ordered),
        ];
        let queues = all.iter().map(|(name, it, _)| ((*name).to_owned(), it.clone())).collect();
        let expected: BTreeMap<_, _> = all.iter().map(|(name, _, role)| (*name, *role)).collect();
        assert_eq!(roles(&Topology::new(), "/", &queues), expected);
    }
}
