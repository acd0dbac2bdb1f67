//! Finds the retry queues and delayed exchanges of RabbitMQ that can still feed a queue.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use isthmus_model::{BindingDef, Destination};
use serde_json::Value as Json;

use super::inventory::Id;
use super::rabbitmq::{Listed, binding, text};
use crate::migration::topics;

/// An exchange and a routing key. Without a key, each message keeps its own.
type Address = (Arc<str>, Option<String>);

/// Messages that RabbitMQ will publish again by itself.
pub(super) struct Timer {
    /// A queue with a dead-letter exchange and no consumer, or a delayed-message exchange.
    pub(super) holder: Destination,
    pub(super) messages: u64,
    to: Address,
}

/// The queues that a timer's messages can reach.
#[derive(Default)]
pub(super) struct Targets {
    queues: BTreeSet<Arc<str>>,
    /// They go to the default exchange with unknown keys.
    is_any: bool,
}

impl Targets {
    pub(super) fn contains(&self, queue: &str) -> bool {
        self.is_any || self.queues.contains(queue)
    }
}

/// RabbitMQ's routing, with its temporary objects.
#[derive(Default)]
pub(super) struct Routes {
    kinds: HashMap<String, String>,
    /// By their source.
    bindings: HashMap<Arc<str>, Vec<BindingDef>>,
    pub(super) timers: HashMap<Destination, Timer>,
}

fn retry_queue(queue: &Json) -> Option<Timer> {
    let option = |name: &str| {
        let argument = queue["arguments"][format!("x-{name}")].as_str();
        argument.or(queue["effective_policy_definition"][name].as_str())
    };
    let exchange = option("dead-letter-exchange")?;
    (queue["consumers"].as_u64().unwrap_or(0) == 0).then(|| Timer {
        holder: Destination::Queue(text(queue, "name").into()),
        messages: queue["messages"].as_u64().unwrap_or(0),
        to: (exchange.into(), option("dead-letter-routing-key").map(str::to_owned)),
    })
}

fn delayed_exchange(exchange: &Json) -> Option<Timer> {
    let (name, messages) = (text(exchange, "name"), exchange["messages_delayed"].as_u64()?);
    Some(Timer { holder: Destination::Exchange(name.into()), messages, to: (name.into(), None) })
}

impl Timer {
    pub(super) fn describe(&self, messages: u64) -> String {
        let (holder, plural) = (Id::from(&self.holder), if messages == 1 { "" } else { "s" });
        format!(
            "{holder} at the old broker has {messages} message{plural} that may return to it \
             after a delay"
        )
    }
}

impl Routes {
    pub(super) fn of(listed: &Listed) -> Routes {
        let mut routes = Routes::default();
        let kind = |it: &Json| (text(it, "name").to_owned(), text(it, "type").to_owned());
        routes.kinds.extend(listed.exchanges.iter().map(kind));
        for each in listed.bindings.iter().filter_map(binding) {
            routes.bindings.entry(Arc::clone(&each.source)).or_default().push(each);
        }
        let queues = listed.queues.iter().filter_map(retry_queue);
        let timers = queues.chain(listed.exchanges.iter().filter_map(delayed_exchange));
        routes.timers.extend(timers.map(|timer| (timer.holder.clone(), timer)));
        routes
    }

    fn may_match(&self, binding: &BindingDef, key: Option<&str>) -> bool {
        match (self.kinds.get(&*binding.source).map(String::as_str), key) {
            (Some("direct"), Some(key)) => *binding.routing_key == *key,
            (Some("topic"), Some(key)) => topics::overlap(&binding.routing_key, key),
            _ => true,
        }
    }

    /// Follows exchange bindings, and further retry queues.
    pub(super) fn targets(&self, timer: &Timer) -> Targets {
        let (mut targets, mut seen) = (Targets::default(), BTreeSet::new());
        let mut next = vec![timer.to.clone()];
        while let Some(address) = next.pop() {
            if !seen.insert(address.clone()) {
                continue;
            }
            let (exchange, key) = address;
            let bindings = self.bindings.get(&exchange).into_iter().flatten();
            let matching = bindings.filter(|it| self.may_match(it, key.as_deref()));
            let mut reached: Vec<_> = matching.map(|it| it.destination.clone()).collect();
            if exchange.is_empty() {
                targets.is_any |= key.is_none();
                reached.extend(key.as_deref().map(|name| Destination::Queue(name.into())));
            }
            for destination in reached {
                if let Some(Timer { to: (exchange, new_key), .. }) = self.timers.get(&destination) {
                    next.push((Arc::clone(exchange), new_key.clone().or(key.clone())));
                }
                match destination {
                    Destination::Queue(name) => targets.queues.extend([name]),
                    Destination::Exchange(name) => next.push((name, key.clone())),
                }
            }
        }
        targets
    }

    /// `queue`, and the exchanges whose bindings lead to it.
    pub(super) fn upstream(&self, queue: &str) -> BTreeSet<Destination> {
        let mut sources = HashMap::<_, Vec<_>>::new();
        for binding in self.bindings.values().flatten() {
            sources.entry(&binding.destination).or_default().push(&binding.source);
        }
        let (mut found, mut next) = (BTreeSet::new(), vec![Destination::Queue(queue.into())]);
        while let Some(destination) = next.pop() {
            let before = sources.remove(&destination).into_iter().flatten();
            next.extend(before.map(|name| Destination::Exchange(Arc::clone(name))));
            found.insert(destination);
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_retry_queue_feeds_the_queues_that_its_key_reaches() {
        let retry = |name, exchange, key| json!({ "name": name, "arguments": { "x-dead-letter-exchange": exchange, "x-dead-letter-routing-key": key } });
        let bound = |queue| json!({ "source": "shop", "destination": queue, "destination_type": "queue", "routing_key": queue });
        let routes = Routes::of(&Listed {
            exchanges: vec![json!({ "name": "shop", "type": "direct" })],
            queues: vec![retry("long", "", "short"), retry("short", "shop", "orders")],
            bindings: vec![bound("orders"), bound("invoices")],
        });
        let targets = routes.targets(&routes.timers[&Destination::Queue("long".into())]);
        assert!(targets.contains("orders") && !targets.contains("invoices"));
    }
}
