//! `<addresses>` and `<diverts>`.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde_json::{Value, json};

use crate::jms::policies::{self, Definition, TARGETS_MAX};
use crate::jms::xml::Node;
use crate::jms::{INVALID_NAME, VHOST, is_valid_name};
use crate::{Outcome, Plan};

pub(super) struct Queue<'a> {
    pub(super) name: &'a str,
    pub(super) address: &'a str,
    pub(super) is_anycast: bool,
    pub(super) node: &'a Node,
}

#[derive(Default)]
pub(super) struct Address<'a> {
    is_anycast: bool,
    is_multicast: bool,
    anycast_queues: Vec<&'a str>,
    first_queue: Option<&'a str>,
}

/// Where the messages of an address go.
#[derive(Default)]
pub(super) struct Forwarding {
    pub(super) of_queues: BTreeMap<String, Definition>,
    pub(super) of_topics: BTreeMap<String, Definition>,
}

#[derive(Default)]
pub(super) struct Addresses<'a> {
    by_name: HashMap<&'a str, Address<'a>>,
    pub(super) queues: Vec<Queue<'a>>,
    pub(super) queue_names: HashSet<&'a str>,
    pub(super) forwarding: Forwarding,
}

fn filter(node: &Node) -> Option<&str> {
    node.child("filter")?.value("string").filter(|filter| !filter.trim().is_empty())
}

fn forward(targets: Vec<Value>, mode: &str) -> Definition {
    let keys = [("forward-to".into(), targets.into()), ("forward-mode".into(), mode.into())];
    Definition::from_iter(keys)
}

impl<'a> Addresses<'a> {
    pub(super) fn read(core: &'a Node, plan: &mut Plan) -> Addresses<'a> {
        let mut addresses = Addresses::default();
        let nodes = core.all(&["addresses", "address"]);
        for node in &nodes {
            let name = node.value("name").unwrap_or_default();
            for (kind, is_anycast) in [("anycast", true), ("multicast", false)] {
                let address = addresses.by_name.entry(name).or_default();
                *if is_anycast { &mut address.is_anycast } else { &mut address.is_multicast } |=
                    node.child(kind).is_some();
                for queue in node.all(&[kind, "queue"]) {
                    addresses.read_queue(queue, name, is_anycast, plan);
                }
            }
        }
        for node in nodes {
            addresses.note_address(node, plan);
        }
        addresses.read_diverts(core, plan);
        addresses
    }

    fn read_queue(&mut self, node: &'a Node, address: &'a str, is_anycast: bool, plan: &mut Plan) {
        let name = node.value("name").unwrap_or_default();
        let subject = format!("queue {name}");
        if !is_valid_name(name) || !self.queue_names.insert(name) {
            let detail =
                if is_valid_name(name) { "Its name is already in use." } else { INVALID_NAME };
            node.cover().note(plan, Outcome::Manual, subject, detail);
            return;
        }
        let (outcome, detail) = match (is_anycast, filter(node)) {
            (true, None) => (Outcome::Same, "A durable queue.".to_owned()),
            (true, Some(_)) => (
                Outcome::Manual,
                "A durable queue, without its filter. Use a selector in its consumers.".to_owned(),
            ),
            (false, filter) => {
                let arguments = filter.map_or(json!({}), |it| json!({ "x-jms-selector": it }));
                let binding = json!({
                    "vhost": VHOST, "source": "amq.topic", "destination": name,
                    "destination_type": "queue", "routing_key": address, "arguments": arguments,
                });
                plan.define("bindings", binding);
                (Outcome::Same, format!("A durable queue, bound to the topic {address}."))
            }
        };
        let is_default = name == address && matches!(name, "DLQ" | "ExpiryQueue");
        node.note(plan, outcome, subject, detail).vendor_default = is_default;
        let of = self.by_name.entry(address).or_default();
        of.first_queue.get_or_insert(name);
        of.anycast_queues.extend(is_anycast.then_some(name));
        self.queues.push(Queue { name, address, is_anycast, node });
    }

    fn note_address(&mut self, node: &Node, plan: &mut Plan) {
        let name = node.value("name").unwrap_or_default();
        let Some(address) = self.by_name.get(name) else { return };
        let is_free = is_valid_name(name) && !self.queue_names.contains(name);
        let (outcome, detail) = match address.anycast_queues[..] {
            // The queue's item covers it.
            [queue] if queue == name && !address.is_multicast => return,
            [queue] if is_free => {
                let targets = Vec::from_iter(policies::target("queue", queue, None));
                self.forwarding.of_queues.insert(name.to_owned(), forward(targets, "only"));
                (Outcome::Changed, format!("A queue that forwards every message to {queue}."))
            }
            [queue] if queue == name => {
                (Outcome::Changed, "A queue and a topic, which are independent.".to_owned())
            }
            [] if address.is_multicast => (Outcome::Same, "Topics need no declaration.".to_owned()),
            [] => (Outcome::Same, "Its queue is created on first use.".to_owned()),
            _ => (
                Outcome::Manual,
                "Isthmus does not distribute an address over anycast queues. Send to the queues by \
                 their names."
                    .to_owned(),
            ),
        };
        node.note(plan, outcome, format!("address {name}"), detail);
    }

    /// The queue that gets the dead letters of an address.
    pub(super) fn queue_of<'b>(&'b self, address: &'b str) -> &'b str {
        self.by_name.get(address).and_then(|it| it.first_queue).unwrap_or(address)
    }

    /// Whether an address is a queue, and whether it is a topic; `None` if it is not declared.
    fn kinds(&self, name: &str) -> Option<(bool, bool)> {
        self.by_name.get(name).map(|address| (address.is_anycast, address.is_multicast))
    }

    fn read_diverts(&mut self, core: &Node, plan: &mut Plan) {
        let mut by_address: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for node in core.all(&["diverts", "divert"]) {
            by_address.entry(node.value("address").unwrap_or_default()).or_default().push(node);
        }
        for (address, diverts) in by_address {
            let is_exclusive = |node: &Node| node.flag("exclusive") == Some(true);
            let has_exclusive = diverts.iter().any(|node| is_exclusive(node));
            let (is_queue, is_topic) = self.kinds(address).unwrap_or((true, true));
            let (mut of_queue, mut of_topic) = (Vec::new(), Vec::new());
            for node in diverts {
                let subject = format!("divert {}", node.value("name").unwrap_or_default());
                let targets = (self.target(node, "queue"), self.target(node, "topic"));
                let problem = match targets {
                    _ if node.elements().any(|child| child.name.starts_with("transformer")) => {
                        "Isthmus has no transformers. Transform the messages in a client."
                    }
                    _ if has_exclusive && !is_exclusive(node) => {
                        "An address cannot have both exclusive and non-exclusive diverts."
                    }
                    (Some(queue), Some(topic))
                        if is_valid_name(address) && of_queue.len() < TARGETS_MAX =>
                    {
                        of_queue.push(queue);
                        of_topic.push(topic);
                        node.note(plan, Outcome::Same, subject, "A policy with forward-to.");
                        continue;
                    }
                    _ => "A policy needs valid names without wildcards, and at most 100 targets.",
                };
                let detail = format!("It was not imported. {problem}");
                node.cover().note(plan, Outcome::Manual, subject, detail);
            }
            let mode = if has_exclusive { "divert" } else { "copy" };
            if is_queue && !of_queue.is_empty() {
                // An address that forwards to its only queue is diverted there.
                let forwards = self.forwarding.of_queues.contains_key(address);
                let queue =
                    if forwards { self.by_name[address].anycast_queues[0] } else { address };
                self.forwarding.of_queues.insert(queue.to_owned(), forward(of_queue, mode));
            }
            if is_topic && !of_topic.is_empty() {
                self.forwarding.of_topics.insert(address.to_owned(), forward(of_topic, mode));
            }
        }
    }

    /// The target of a divert, for a message that was sent to a `kind`.
    fn target(&self, divert: &Node, kind: &str) -> Option<Value> {
        let name = divert.value("forwarding-address")?;
        let kind = match (divert.value("routing-type"), self.kinds(name)) {
            (Some("ANYCAST"), _) | (_, Some((true, false))) => "queue",
            (Some("MULTICAST"), _) | (_, Some((false, true))) => "topic",
            _ => kind,
        };
        policies::target(kind, name, filter(divert))
    }
}
