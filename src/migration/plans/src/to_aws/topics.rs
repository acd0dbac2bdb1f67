//! What each exchange and local SNS topic becomes.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use isthmus_api::exchanges::{Binding, Exchange};
use isthmus_api::migrations::ROUTING_KEY_ATTRIBUTE;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::filter::Filter;
use super::names::{self, TOPIC_MAX, Wanted};
use super::pattern::Pattern;
use super::routes::{Route, Routes};
use super::{Attributes, Planner, limits};
use crate::Outcome::{Changed, Manual, Unsupported};

const FILTER_POLICY: &str = "FilterPolicy";
const RAW: &str = "RawMessageDelivery";

/// AWS's default quotas for each topic.
const FILTER_POLICIES_MAX: usize = 200;
const FIFO_SUBSCRIPTIONS_MAX: usize = 100;

/// How many destinations an item names.
const NAMED_MAX: usize = 5;

#[derive(Deserialize)]
pub(super) struct LocalTopic {
    name: String,
    #[serde(default)]
    attributes: Attributes,
    #[serde(default)]
    tags: Attributes,
}

#[derive(Deserialize)]
pub(super) struct LocalSubscription {
    topic: String,
    protocol: String,
    endpoint: String,
    #[serde(default)]
    attributes: Attributes,
}

#[derive(Default, Serialize)]
pub(super) struct Topic {
    attributes: Attributes,
    tags: Attributes,
    /// By the name of the SQS queue.
    subscriptions: BTreeMap<String, Attributes>,
}

/// The type of an exchange, or the one that a delayed exchange routes by.
fn routing(exchange: &Exchange) -> &str {
    let delayed = exchange.arguments.get("x-delayed-type").and_then(Value::as_str);
    delayed.filter(|_| exchange.kind == "x-delayed-message").unwrap_or(&exchange.kind)
}

/// The type and the bindings of each exchange that SNS can imitate.
type Topology<'a> = HashMap<&'a str, (&'a str, Vec<&'a Binding>)>;

/// Those that implement SNS subscriptions are planned with their topics.
fn is_of_application(binding: &Binding) -> bool {
    !binding.arguments.contains_key("x-sns-subscription")
        && !binding.destination.starts_with("amq.sns.")
}

impl<'a> Planner<'a> {
    fn topology(&self) -> Topology<'a> {
        let all = self.inventory.exchanges.iter().map(|it| (&*it.name, (routing(it), Vec::new())));
        let mut topology: Topology<'a> = all
            .filter(|(_, (kind, _))| matches!(*kind, "direct" | "fanout" | "topic" | "headers"))
            .collect();
        for binding in self.inventory.bindings.iter().filter(|it| is_of_application(it)) {
            if let Some((_, bindings)) = topology.get_mut(&*binding.source) {
                bindings.push(binding);
            }
        }
        topology
    }

    pub(super) fn topics(&mut self) {
        let topology = self.topology();
        let (inventory, mut wanted, mut topics) = (self.inventory, Vec::new(), Vec::new());
        let mut add = |kind, name: &'a str, is_fifo: bool, topic: Topic| {
            // A standard topic cannot deliver to a FIFO queue.
            let is_fifo = is_fifo || topic.subscriptions.keys().any(|it| names::is_fifo(it));
            wanted.push(Wanted { kind, name, is_fifo });
            topics.push(topic);
        };
        for exchange in inventory.exchanges.iter().filter(|exchange| !exchange.name.is_empty()) {
            if let Some(topic) = self.exchange(exchange, &topology) {
                add("exchange", &exchange.name, false, topic);
            }
        }
        for local in &inventory.definitions.topics {
            add("topic", &local.name, names::is_fifo(&local.name), self.local_topic(local));
        }
        let names = names::assign(&wanted, self.options.prefix, TOPIC_MAX);
        for ((wanted, name), topic) in wanted.iter().zip(names).zip(topics) {
            self.describe(wanted, &name, &topic);
            self.resources.topics.insert(name, topic);
        }
    }

    fn describe(&mut self, wanted: &Wanted<'_>, name: &str, topic: &Topic) {
        let (subject, all) = (format!("{} {}", wanted.kind, wanted.name), &topic.subscriptions);
        let policies: Vec<_> = all.values().filter_map(|it| it.get(FILTER_POLICY)).collect();
        let mut detail = match wanted.is_fifo {
            true => format!("FIFO topic {name}, whose messages need a group and deduplication id"),
            false => format!("standard topic {name}"),
        };
        if policies.iter().any(|policy| policy.contains(ROUTING_KEY_ATTRIBUTE)) {
            detail += &format!("; producers at AWS must set the attribute {ROUTING_KEY_ATTRIBUTE}");
        }
        self.note(Changed, &subject, detail);
        for (queue, attributes) in all {
            let policy = attributes.get(FILTER_POLICY).map_or("none", String::as_str);
            let detail = format!("subscription of {queue} to {name}; filter policy: {policy}");
            self.note(Changed, &subject, detail);
        }
        if policies.len() > FILTER_POLICIES_MAX
            || wanted.is_fifo && all.len() > FIFO_SUBSCRIPTIONS_MAX
        {
            let detail = format!(
                "SNS allows {FILTER_POLICIES_MAX} filter policies per topic, and \
                 {FIFO_SUBSCRIPTIONS_MAX} subscriptions per FIFO topic; split it"
            );
            self.note(Manual, &subject, detail);
        }
    }

    fn has_alternate(&self, exchange: &Exchange) -> bool {
        let policies = self.inventory.definitions.policies.iter();
        let own = policies.filter(|policy| Some(&policy.name) == exchange.policy.as_ref());
        let mut settings = own.map(|policy| &policy.definition).chain([&exchange.arguments]);
        settings.any(|it| it.contains_key("alternate-exchange"))
    }

    /// The routes from an exchange to each SQS queue, and the bindings that lead elsewhere.
    fn flatten(
        &self,
        exchange: &'a str,
        topology: &Topology<'a>,
    ) -> (BTreeMap<String, Routes<'a>>, Vec<&'a Binding>) {
        let (mut queues, mut unreached) = (BTreeMap::<String, Routes<'a>>::new(), Vec::new());
        let mut exchanges = HashMap::<&str, Routes<'a>>::new();
        let first = exchanges.entry(exchange).or_default().add(Route::all());
        let mut open = VecDeque::from_iter(first.map(|route| (exchange, route)));
        while let Some((source, route)) = open.pop_front() {
            let (kind, bindings) = &topology[source];
            for &binding in bindings {
                let (name, is_queue) = (&*binding.destination, binding.destination_type == "queue");
                for next in Route::of(kind, binding).iter().flat_map(|step| route.then(step)) {
                    if let Some(queue) = self.queue_names.get(name).filter(|_| is_queue) {
                        queues.entry(queue.clone()).or_default().add(next);
                    } else if !is_queue && topology.contains_key(name) {
                        let added = exchanges.entry(name).or_default().add(next);
                        open.extend(added.map(|route| (name, route)));
                    } else {
                        unreached.push(binding);
                    }
                }
            }
        }
        (queues, unreached)
    }

    fn exchange(&mut self, exchange: &'a Exchange, topology: &Topology<'a>) -> Option<Topic> {
        let subject = format!("exchange {}", exchange.name);
        if self.has_alternate(exchange) {
            let detail = "SNS has no alternate exchange, and discards unmatched messages";
            self.note(Unsupported, &subject, detail);
        }
        let bindings = topology.get(&*exchange.name).map(|(_, bindings)| bindings);
        if exchange.name.starts_with("amq.") && bindings.is_none_or(Vec::is_empty) {
            return None;
        }
        if exchange.arguments.contains_key("x-delayed-type") {
            self.note(Unsupported, &subject, limits::DELAYS);
        }
        if bindings.is_none() {
            let kind = routing(exchange);
            let detail = format!("no topic: SNS cannot route like {kind}; keep its producers here");
            self.note(Unsupported, &subject, detail);
            return None;
        }
        let (queues, unreached) = self.flatten(&exchange.name, topology);
        self.note_unreached(&subject, &unreached);
        let mut topic = Topic::default();
        for (queue, routes) in queues {
            let filter = Filter::of(&routes.all);
            let mut attributes = Attributes::from([(RAW.to_owned(), "true".to_owned())]);
            attributes.extend(filter.policy.map(|policy| (FILTER_POLICY.to_owned(), policy)));
            for what in filter.omitted {
                let detail = format!(
                    "{queue} may get more from SNS than here, because its filter policy does not \
                     express {what}; narrow the policy, or filter in the consumer"
                );
                self.note(Manual, &subject, detail);
            }
            topic.subscriptions.insert(queue, attributes);
        }
        Some(topic)
    }

    fn note_unreached(&mut self, subject: &str, bindings: &[&Binding]) {
        let all: BTreeSet<_> = bindings
            .iter()
            .map(|it| format!("{} {}", it.destination_type, it.destination))
            .collect();
        let more = (all.len() > NAMED_MAX).then(|| format!("and {} more", all.len() - NAMED_MAX));
        let named: Vec<_> = all.into_iter().take(NAMED_MAX).chain(more).collect();
        if !named.is_empty() {
            let detail = format!("messages published to SNS do not reach {}", named.join(", "));
            self.note(Unsupported, subject, detail);
        }
    }

    fn local_topic(&mut self, local: &LocalTopic) -> Topic {
        let (inventory, subject) = (self.inventory, format!("topic {}", local.name));
        let attributes =
            self.copy(&subject, &local.attributes, &["ContentBasedDeduplication", "DisplayName"]);
        let mut topic = Topic { attributes, tags: local.tags.clone(), ..Topic::default() };
        for each in inventory.definitions.subscriptions.iter().filter(|it| it.topic == local.name) {
            let queue = each.endpoint.splitn(6, ':').last().filter(|_| each.protocol == "sqs");
            let Some(queue) = queue.and_then(|name| self.queue_names.get(name)).cloned() else {
                // An endpoint may contain a password.
                let detail = format!("one {} subscription is not copied", each.protocol);
                self.note(Manual, &subject, detail);
                continue;
            };
            let known = [RAW, FILTER_POLICY, "FilterPolicyScope"];
            let subject = format!("{subject}, subscription of {queue}");
            topic.subscriptions.insert(queue, self.copy(&subject, &each.attributes, &known));
        }
        let key = Pattern::exact(&local.name);
        let others = Vec::from_iter(inventory.bindings.iter().filter(|it| {
            it.source == "amq.topic"
                && is_of_application(it)
                && Pattern::topic(&it.routing_key).covers(&key)
        }));
        self.note_unreached(&subject, &others);
        topic
    }

    /// The attributes that `main.tf` knows. The others are reported.
    fn copy(&mut self, subject: &str, all: &Attributes, known: &[&str]) -> Attributes {
        let (copied, others): (Attributes, Attributes) =
            all.clone().into_iter().partition(|(name, _)| known.contains(&name.as_str()));
        for name in others.keys() {
            self.note(Manual, subject, format!("its {name} is not copied; add it to main.tf"));
        }
        copied
    }
}
