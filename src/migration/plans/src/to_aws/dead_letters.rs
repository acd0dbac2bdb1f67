//! Where dead letters go, and the loops in which they return to their queue.
//!
//! SQS does not dead-letter expired messages, so a message would never leave a loop's delay queue.
//! Instead, it stays invisible in its own queue for as long, and ends in a dead-letter queue.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_api::exchanges::Binding;
use isthmus_api::queues::Queue;
use serde_json::Value;

use super::Inventory;
use super::pattern::Pattern;
use super::queues::{dead_letters, seconds, setting};

/// Whether it only holds messages until they expire.
pub(super) fn looks_like_delay_queue(queue: &Queue) -> bool {
    seconds(queue, "message-ttl").is_some() && dead_letters(queue) && queue.consumers == 0
}

fn own_key(queue: &Queue) -> Option<&str> {
    setting(queue, "dead-letter-routing-key").and_then(Value::as_str)
}

/// The queues that a dead letter can reach. `None` stands for an exchange.
type Targets<'a> = BTreeSet<Option<&'a str>>;

fn only<'a>(targets: &Targets<'a>) -> Option<&'a str> {
    *targets.first().filter(|_| targets.len() == 1)?
}

/// The dead-letter routes of a virtual host.
pub(super) struct DeadLetters<'a> {
    inventory: &'a Inventory,
    queues: BTreeMap<&'a str, &'a Queue>,
    bindings_by_source: BTreeMap<&'a str, Vec<&'a Binding>>,
    /// The queue that gets all dead letters of a queue, if there is exactly one.
    target: BTreeMap<&'a str, &'a str>,
    /// The queues whose dead letters return to them.
    looping: BTreeSet<&'a str>,
    /// For those of them that are followed by delay queues, the seconds that a message waits there.
    delays: BTreeMap<&'a str, u64>,
    /// Those delay queues.
    replaced: BTreeSet<&'a str>,
}

impl<'a> DeadLetters<'a> {
    pub(super) fn new(inventory: &'a Inventory) -> DeadLetters<'a> {
        let all =
            inventory.queues.iter().map(|(details, _)| &details.queue).chain(&inventory.others);
        let mut routes = DeadLetters {
            inventory,
            queues: all.map(|queue| (&*queue.name, queue)).collect(),
            bindings_by_source: BTreeMap::new(),
            target: BTreeMap::new(),
            looping: BTreeSet::new(),
            delays: BTreeMap::new(),
            replaced: BTreeSet::new(),
        };
        let mut keys = BTreeMap::<&str, BTreeSet<&str>>::new();
        for binding in &inventory.bindings {
            routes.bindings_by_source.entry(&binding.source).or_default().push(binding);
            keys.entry(&binding.destination).or_default().insert(&binding.routing_key);
        }
        let queues = Vec::from_iter(routes.queues.values().copied());
        for &queue in &queues {
            let target = only(&routes.targets(queue, own_key(queue)));
            routes.target.extend(target.map(|target| (&*queue.name, target)));
        }
        routes.find_cycles();
        for queue in queues.into_iter().filter(|queue| !looks_like_delay_queue(queue)) {
            // Without a dead-letter routing key, a message keeps the one that it came with.
            let bound = keys.get(&*queue.name).into_iter().flatten().copied();
            let mut keys = [None, Some(&*queue.name)].into_iter().chain(bound.map(Some));
            if let Some(delay_queues) = keys.find_map(|key| routes.delay_queues(queue, key)) {
                let delays = delay_queues.values().filter_map(|it| seconds(it, "message-ttl"));
                routes.delays.insert(&queue.name, delays.fold(0, u64::saturating_add));
                routes.looping.insert(&queue.name);
                routes.replaced.extend(delay_queues.into_keys());
            }
        }
        routes
    }

    /// The queue that a redrive policy of `queue` may name. No queue in a loop has one.
    pub(super) fn target_of(&self, queue: &str) -> Option<&'a str> {
        self.target.get(queue).copied().filter(|_| !self.is_looping(queue))
    }

    pub(super) fn is_looping(&self, queue: &str) -> bool {
        self.looping.contains(queue)
    }

    /// The seconds that a failed message of `queue` waits before it is retried.
    pub(super) fn retry_delay(&self, queue: &str) -> Option<u64> {
        self.delays.get(queue).copied()
    }

    /// Whether a visibility timeout takes the place of this delay queue.
    pub(super) fn is_replaced(&self, queue: &str) -> bool {
        self.replaced.contains(queue)
    }

    /// Where the dead letters of `queue` go with the routing key `key`, or with any.
    fn targets(&self, queue: &'a Queue, key: Option<&'a str>) -> Targets<'a> {
        let exchange = match (&queue.dead_letter_queue, queue.dead_letter_exchange.as_deref()) {
            (Some(name), _) => return [Some(&**name)].into(),
            (None, Some("")) => return key.map(Some).into_iter().collect(),
            (None, None) => None,
            (None, Some(name)) => self.inventory.exchanges.iter().find(|it| it.name == name),
        };
        let Some(exchange) = exchange else { return Targets::new() };
        let may_match = |binding: &&Binding| match (&*exchange.kind, key) {
            ("direct", Some(key)) => binding.routing_key == key,
            ("topic", Some(key)) => {
                Pattern::topic(&binding.routing_key).covers(&Pattern::exact(key))
            }
            _ => true,
        };
        let bindings = self.bindings_by_source.get(&*exchange.name).into_iter().flatten().copied();
        let target = |it: &'a Binding| (it.destination_type == "queue").then_some(&*it.destination);
        bindings.filter(may_match).map(target).collect()
    }

    /// Each queue has at most one target, so one walk from each finds all cycles.
    fn find_cycles(&mut self) {
        let mut seen = BTreeSet::new();
        for &start in self.target.keys() {
            let (mut path, mut next) = (Vec::new(), Some(start));
            while let Some(name) = next.filter(|name| seen.insert(*name)) {
                path.push(name);
                next = self.target.get(name).copied();
            }
            self.looping.extend(path.into_iter().skip_while(|name| Some(*name) != next));
        }
    }

    /// The delay queues through which a dead letter of `queue` continues its loop, if there are any.
    fn delay_queues(
        &self,
        queue: &'a Queue,
        mut key: Option<&'a str>,
    ) -> Option<BTreeMap<&'a str, &'a Queue>> {
        let (mut passed, mut at) = (BTreeMap::new(), queue);
        loop {
            key = own_key(at).or(key);
            let targets = self.targets(at, key);
            if !passed.is_empty() && targets.contains(&Some(&*queue.name)) {
                return Some(passed);
            }
            at = self.queues.get(only(&targets)?)?;
            if !looks_like_delay_queue(at) {
                return (!passed.is_empty() && self.is_looping(&queue.name)).then_some(passed);
            }
            if passed.insert(&*at.name, at).is_some() {
                return None;
            }
        }
    }
}
