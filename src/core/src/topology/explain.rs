//! Explains the route of a message to operators. This is slower than routing itself.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use isthmus_model::{BindingDef, Destination, ExchangeDef};

use super::bindings::Binding;
use super::exchange::Exchange;
use super::holding::{HOLDING_PREFIX, delay_ms};
use super::targets::{Reached, Target};
use super::vhost::VirtualHost;
use super::{Message, Properties, ResourceKind, Topology, TopologyError};

/// What one exchange does with a message.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// The exchange.
    pub exchange: Arc<ExchangeDef>,
    /// How many bindings it has.
    pub bindings_total: usize,
    /// Those that the message follows; the default exchange has one for each queue, by its name.
    /// Of a random exchange: all that it may follow.
    pub bindings: Vec<BindingDef>,
    /// The exchange that the message goes to instead, as it follows no binding.
    pub alternate: Option<Arc<str>>,
    /// How long the message waits here first, in milliseconds, if it asks for that.
    pub delay_ms: Option<u64>,
}

impl Topology {
    /// What a message goes through that is published to `exchange` with the routing key `key`, in
    /// order; [`Topology::route`] tells only where it arrives.
    ///
    /// # Errors
    /// If there is no such exchange.
    pub fn explain(
        &self,
        vhost: &str,
        exchange: &str,
        key: &str,
        properties: &mut dyn Properties,
    ) -> Result<Vec<Step>, TopologyError> {
        let vhost = self.vhost(vhost)?;
        if vhost.exchange(exchange)?.is_own {
            let (kind, name) = (ResourceKind::Exchange, exchange);
            return Err(TopologyError::not_found(kind, name, &vhost.name));
        }
        let keys = &[key][..];
        let (may_wait, is_own) = (false, false);
        let mut message = Message { keys, properties, headers: None, may_wait, is_own };
        let mut steps: Vec<Step> = Vec::new();
        let mut visited = HashSet::new();
        let mut next = VecDeque::from([Arc::<str>::from(exchange)]);
        while let Some(name) = next.pop_front() {
            let Ok(exchange) = vhost.exchange(&name) else { continue };
            if exchange.is_own || !visited.insert(name) {
                continue;
            }
            let step = step(vhost, exchange, &mut message);
            next.extend(step.bindings.iter().filter_map(|binding| match &binding.destination {
                Destination::Exchange(name) => Some(Arc::clone(name)),
                Destination::Queue(_) => None,
            }));
            next.extend(step.alternate.clone());
            steps.push(step);
        }
        Ok(steps)
    }
}

fn step(vhost: &VirtualHost, exchange: &Exchange, message: &mut Message<'_>) -> Step {
    let (bindings, bindings_total) = if exchange.is_default() {
        (by_name(vhost, message.keys), vhost.queue_count())
    } else if exchange.def.kind.is_random() {
        (exchange.outbound.iter().map(|b| b.def.clone()).collect(), exchange.outbound.len())
    } else {
        (followed(vhost, exchange, message), exchange.outbound.len())
    };
    Step {
        exchange: Arc::clone(&exchange.def),
        bindings_total,
        alternate: exchange.alternate().filter(|_| bindings.is_empty()).cloned(),
        bindings,
        delay_ms: exchange.def.delayed.then(|| delay_ms(message.headers())).flatten(),
    }
}

/// What the default exchange implies.
fn by_name(vhost: &VirtualHost, keys: &[&str]) -> Vec<BindingDef> {
    let keys = keys.iter().filter(|key| !key.starts_with(HOLDING_PREFIX));
    let queues = keys.filter_map(|key| vhost.queue(key).ok());
    let implied = |name: &Arc<str>| BindingDef {
        source: "".into(),
        destination: Destination::Queue(Arc::clone(name)),
        routing_key: Arc::clone(name),
        arguments: isthmus_model::Table::default(),
    };
    queues.map(|queue| implied(&queue.entry.def.name)).collect()
}

/// The bindings of an exchange that a message follows. They are asked one by one, so that the
/// exchange itself decides, but only those that lead where the message goes.
fn followed(
    vhost: &VirtualHost,
    exchange: &Exchange,
    message: &mut Message<'_>,
) -> Vec<BindingDef> {
    let (mut queues, mut exchanges) = (Vec::new(), Vec::new());
    {
        let mut reached = Reached::new(&mut queues);
        exchange.reach(message, &mut reached);
        exchanges.append(&mut reached.exchanges);
    }
    // There may be a hundred thousand.
    let queues: HashSet<_> = queues.into_iter().collect();
    let target = |binding: &Arc<Binding>| match &binding.def.destination {
        Destination::Queue(name) => {
            let id = vhost.queue(name).ok()?.entry.id;
            queues.contains(&id).then_some(Target::Queue(id))
        }
        Destination::Exchange(name) => {
            exchanges.contains(&&**name).then(|| Target::Exchange(Arc::clone(name)))
        }
    };
    let mut bindings = Vec::new();
    for binding in exchange.outbound.iter() {
        let Some(target) = target(binding) else { continue };
        // A hash leads to one place, whichever of its bindings one looks at.
        let is_followed =
            exchange.def.kind.picks_one() || leads_alone(&exchange.def, binding, &target, message);
        if is_followed {
            bindings.push(binding.def.clone());
        }
    }
    bindings
}

/// Whether a message would follow this binding if it were the only one.
fn leads_alone(
    def: &ExchangeDef,
    binding: &Arc<Binding>,
    target: &Target,
    message: &mut Message<'_>,
) -> bool {
    let mut alone = Exchange::new(def.clone());
    alone.add(binding, target);
    let mut queues = Vec::new();
    let mut reached = Reached::new(&mut queues);
    alone.reach(message, &mut reached);
    let is_exchange_reached = !reached.exchanges.is_empty();
    is_exchange_reached || !queues.is_empty()
}

#[cfg(test)]
mod tests {
    use isthmus_model::{ExchangeKind, Lifetime, QueueDef, QueueId, SharedOptions, Table, Value};

    use super::*;

    fn exchange(name: &str, kind: ExchangeKind, alternate: Option<&str>) -> ExchangeDef {
        let arguments =
            alternate.map(|name| ("alternate-exchange".into(), Value::String(name.into())));
        ExchangeDef {
            name: name.into(),
            kind,
            durable: true,
            auto_delete: false,
            internal: false,
            delayed: false,
            arguments: Table(arguments.into_iter().collect()),
        }
    }

    fn topology(queues: &[&str]) -> Topology {
        let mut topology = Topology::new();
        topology.declare_vhost("/");
        for (at, name) in queues.iter().enumerate() {
            let def = QueueDef {
                name: (*name).into(),
                lifetime: Lifetime::Durable,
                auto_delete: false,
                options: SharedOptions::default(),
                arguments: Table::default(),
            };
            topology.declare_queue("/", def, QueueId(at as u64 + 1)).expect("a new queue");
        }
        topology
    }

    fn bind(topology: &mut Topology, source: &str, key: &str, destination: Destination) {
        let arguments = Table::default();
        let binding =
            BindingDef { source: source.into(), destination, routing_key: key.into(), arguments };
        topology.bind("/", &binding).expect("both ends are there");
    }

    /// The way of a message, as `exchange: key → destination`.
    fn way(topology: &Topology, exchange: &str, key: &str) -> Vec<String> {
        let steps = topology.explain("/", exchange, key, &mut Table::default).expect("it exists");
        let mut queues: Vec<&str> = Vec::new();
        let mut lines = Vec::new();
        for step in &steps {
            for binding in &step.bindings {
                let (Destination::Queue(name) | Destination::Exchange(name)) = &binding.destination;
                if matches!(&binding.destination, Destination::Queue(_)) {
                    queues.push(name);
                }
                lines.push(format!("{}: {} → {name}", step.exchange.name, binding.routing_key));
            }
            lines.extend(
                step.alternate.iter().map(|to| format!("{}: else {to}", step.exchange.name)),
            );
        }
        let mut ids = Vec::new();
        topology.route("/", exchange, &[key], &mut Table::default, &mut ids).expect("it exists");
        let mut explained: Vec<QueueId> =
            queues.iter().map(|name| topology.queue("/", name).expect("it exists").id).collect();
        explained.sort_unstable();
        explained.dedup();
        assert_eq!(explained, ids, "the explanation leads elsewhere than the message");
        lines
    }

    #[test]
    fn steps_name_the_bindings_that_lead_on() {
        let mut topology = topology(&["all", "eu", "rest"]);
        let to_queue = |name: &str| Destination::Queue(name.into());
        for (name, kind, alternate) in [
            ("orders", ExchangeKind::Topic, Some("unrouted")),
            ("fan", ExchangeKind::Fanout, None),
            ("unrouted", ExchangeKind::Fanout, None),
        ] {
            topology.declare_exchange("/", exchange(name, kind, alternate)).expect("it is new");
        }
        bind(&mut topology, "orders", "eu.*", to_queue("eu"));
        bind(&mut topology, "orders", "us.*", to_queue("eu"));
        bind(&mut topology, "orders", "eu.#", Destination::Exchange("fan".into()));
        bind(&mut topology, "fan", "", to_queue("all"));
        bind(&mut topology, "unrouted", "", to_queue("rest"));
        assert_eq!(
            way(&topology, "orders", "eu.new"),
            ["orders: eu.* → eu", "orders: eu.# → fan", "fan:  → all",]
        );
        assert_eq!(
            way(&topology, "orders", "asia"),
            ["orders: else unrouted", "unrouted:  → rest"]
        );
        assert_eq!(way(&topology, "", "eu"), [": eu → eu"]);
        assert_eq!(way(&topology, "", "nobody"), [""; 0]);
        assert!(topology.explain("/", "missing", "", &mut Table::default).is_err());
    }

    #[test]
    fn hash_names_the_bindings_of_the_place_it_chooses() {
        let mut topology = topology(&["a", "b"]);
        let hash = exchange("hash", ExchangeKind::ConsistentHash, None);
        topology.declare_exchange("/", hash).expect("it is new");
        for name in ["a", "b"] {
            bind(&mut topology, "hash", "1", Destination::Queue(name.into()));
        }
        for key in 0..20 {
            assert_eq!(way(&topology, "hash", &key.to_string()).len(), 1);
        }
    }
}
