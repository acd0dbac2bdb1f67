//! `<destinationPolicy>` and the redelivery plugin.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::jms::policies::{self, Definition, milliseconds};
use crate::jms::wildcard::{Index, Wildcard};
use crate::jms::xml::Node;
use crate::jms::{self, list};
use crate::{Outcome, Plan};

/// The queues that hold topic subscriptions. Entries for queues must not apply to them.
const SUBSCRIPTIONS: &str = "^(?:(?:jms|stomp|mqtt)-subscription-|mqtt-shared-)";

/// Above that of any wildcard.
const SUBSCRIPTIONS_PRIORITY: usize = 100;

/// Of the matching entries of each source, ActiveMQ uses one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    PolicyEntry,
    Redelivery,
    DeadLetterExpiration,
    VirtualTopic,
    CompositeQueue,
    CompositeTopic,
}

struct Entry {
    source: Source,
    names: Wildcard,
    definition: Definition,
    has_priorities: bool,
    is_exclusive: bool,
}

/// Everything that becomes a policy.
#[derive(Default)]
pub(super) struct Entries {
    entries: Vec<Entry>,
    /// What the entries for all topics say about subscriptions.
    subscriptions: [Definition; 2],
}

/// The entries of a map, each with whether it is the default.
fn map_entries<'a>(
    map: &'a Node,
    list: &'static str,
    entry: &'static str,
) -> Vec<(&'a Node, bool)> {
    // The default comes first, because a later entry for the same names wins.
    let defaults = map.all(&["defaultEntry", entry]).into_iter().map(|node| (node, true));
    let others = map.all(&[list, entry]).into_iter().chain(map.all(&[entry]));
    defaults.chain(others.map(|node| (node, false))).collect()
}

/// The queues or topics of an entry. One that cannot be used gets an item.
fn destinations(node: &Node, is_default: bool, plan: &mut Plan) -> Vec<(&'static str, Wildcard)> {
    if is_default {
        return vec![("queue", Wildcard::ALL), ("topic", Wildcard::ALL)];
    }
    let named = ["queue", "topic"].map(|kind| (kind, node.value(kind).unwrap_or_default()));
    let named = named.into_iter().flat_map(|(kind, names)| list(names).map(move |it| (kind, it)));
    let parsed: Option<Vec<_>> =
        named.map(|(kind, it)| Some((kind, Wildcard::classic(it)?))).collect();
    let parsed = parsed.unwrap_or_default();
    if parsed.is_empty() {
        let detail = "It names no queue or topic that a policy can match, and was not imported.";
        node.cover().note(plan, Outcome::Manual, &node.name, detail);
    }
    parsed
}

impl Entries {
    pub(super) fn read(broker: &Node, plan: &mut Plan) -> Entries {
        let mut entries = Entries::default();
        let period = "schedulePeriodForDestinationPurge";
        let purges = broker.number::<i64>(period).is_some_and(|ms| ms > 0);
        if let Some(node) = broker.peek(period) {
            let detail = "Isthmus checks for idle queues every second.";
            node.note(plan, Outcome::Same, format!("broker {period}"), detail).vendor_default =
                true;
        }
        for map in broker.all(&["destinationPolicy", "policyMap"]) {
            for (node, is_default) in map_entries(map, "policyEntries", "policyEntry") {
                for (kind, names) in destinations(node, is_default, plan) {
                    entries.read_policy(node, kind, names, purges, plan);
                }
            }
        }
        let path = ["plugins", "redeliveryPlugin"];
        for plugin in broker.all(&path) {
            let maps = plugin.all(&["redeliveryPolicyMap", "redeliveryPolicyMap"]);
            if maps.is_empty() {
                plugin.note(plan, Outcome::Same, path[1], "Without a policy it has no effect.");
            }
            for map in maps {
                let policies = map_entries(map, "redeliveryPolicyEntries", "redeliveryPolicy");
                for (node, is_default) in policies {
                    entries.read_redelivery(node, is_default, plan);
                }
            }
        }
        entries
    }

    pub(super) fn add(&mut self, source: Source, names: Wildcard, definition: Definition) {
        let (has_priorities, is_exclusive) = (false, false);
        self.entries.push(Entry { source, names, definition, has_priorities, is_exclusive });
    }

    fn read_policy(
        &mut self,
        node: &Node,
        kind: &str,
        names: Wildcard,
        purges: bool,
        plan: &mut Plan,
    ) {
        let subject = format!("policyEntry {kind} {names}");
        let mut definition = self.dead_letters(node, kind, &subject, plan);
        let timeouts =
            ["inactiveTimeoutBeforeGC", "inactiveTimoutBeforeGC"].map(|it| node.number(it));
        let is_collected = node.flag("gcInactiveDestinations") == Some(true) && purges;
        let has_priorities = node.flag("prioritizedMessages") == Some(true);
        let is_exclusive = node.flag("allConsumersExclusiveByDefault") == Some(true);
        let is_all = names == Wildcard::ALL;
        if has_priorities && is_all {
            plan.set("openwire.prioritized_messages", true);
        }
        if has_priorities && !is_all && !(kind == "queue" && names.is_literal()) || is_exclusive {
            let detail = "Priorities and exclusive consumers are set when a queue is created, so \
                          only the queues in this plan get them. Declare others with \
                          x-max-priority or x-single-active-consumer.";
            node.note(plan, Outcome::Manual, &subject, detail);
        }
        if kind == "topic" {
            let (outcome, detail) = match (definition.is_empty(), is_all) {
                (true, _) => (Outcome::Same, "Topics need no policy."),
                (false, true) => (Outcome::Same, "A policy for all subscriptions."),
                (false, false) => (
                    Outcome::Manual,
                    "Policies match subscriptions by client id, not by topic. Set the dead-letter \
                     queue in a policy for ^jms-subscription-CLIENT:.",
                ),
            };
            node.note(plan, outcome, subject, detail).vendor_default =
                is_all && definition.is_empty();
            if is_all {
                self.subscriptions[0] = definition;
            }
            return;
        }
        if is_collected {
            let ms = timeouts.into_iter().flatten().next().unwrap_or(60_000);
            definition.insert("expires-when-empty".into(), milliseconds(ms, 1000));
        }
        let detail = match Vec::from_iter(definition.keys().map(String::as_str)).join(", ") {
            none if none.is_empty() => "It needs no policy keys.".to_owned(),
            keys => format!("A policy with {keys}."),
        };
        node.note(plan, Outcome::Same, subject, detail);
        let source = Source::PolicyEntry;
        self.entries.push(Entry { source, names, definition, has_priorities, is_exclusive });
    }

    fn dead_letters(
        &mut self,
        entry: &Node,
        kind: &str,
        subject: &str,
        plan: &mut Plan,
    ) -> Definition {
        let strategy = |name| entry.all(&["deadLetterStrategy", name]).pop();
        let (node, prefix, variable, suffix) = match (
            strategy("sharedDeadLetterStrategy"),
            strategy("individualDeadLetterStrategy"),
        ) {
            (Some(node), _) => {
                let queue = node.all(&["deadLetterQueue", "queue"]).pop();
                let name = queue.and_then(|queue| queue.value("physicalName"));
                (node, name.unwrap_or("ActiveMQ.DLQ"), "", "")
            }
            (_, Some(node)) => {
                let [queue_prefix, queue_suffix, topic_prefix, topic_suffix] =
                    ["queuePrefix", "queueSuffix", "topicPrefix", "topicSuffix"]
                        .map(|key| node.value(key));
                let (prefix, variable, suffix) = match kind {
                    "queue" => {
                        (queue_prefix.unwrap_or("ActiveMQ.DLQ.Queue."), "{queue}", queue_suffix)
                    }
                    _ => (
                        topic_prefix.unwrap_or("ActiveMQ.DLQ.Topic."),
                        "{destination}",
                        topic_suffix,
                    ),
                };
                (node, prefix, variable, suffix.unwrap_or_default())
            }
            _ => return Definition::new(),
        };
        let mut manual = |detail: &str| {
            node.note(plan, Outcome::Manual, format!("{} of {subject}", node.name), detail);
        };
        let use_queues = ["useQueueForQueueMessages", "useQueueForTopicMessages"];
        if use_queues.map(|key| node.flag(key)).contains(&Some(false)) {
            manual(
                "Dead letters go to a queue of that name, not to a topic. Change its consumers.",
            );
        }
        let fixed = format!("{prefix}{suffix}");
        if !jms::is_valid_name(&fixed) || fixed.contains(['{', '}']) {
            manual(jms::INVALID_NAME);
            node.cover();
            return Definition::new();
        }
        if let Some(ms) = node.number("expiration").filter(|ms| *ms > 0) {
            let queues = match variable {
                "" => Wildcard::classic(prefix),
                _ => Wildcard::classic(&format!("{prefix}*.>")).filter(|_| suffix.is_empty()),
            };
            let ttl = Definition::from_iter([("message-ttl".into(), milliseconds(ms, 1))]);
            match queues {
                Some(queues) => self.add(Source::DeadLetterExpiration, queues, ttl),
                None => manual("For its expiration, set message-ttl on the dead-letter queues."),
            }
        }
        let keys: [(_, Value); 3] = [
            ("dead-letter-queue", format!("{prefix}{variable}{suffix}").into()),
            ("dead-letter-expired", node.flag("processExpired").unwrap_or(true).into()),
            (
                "dead-letter-non-persistent",
                node.flag("processNonPersistent").unwrap_or(false).into(),
            ),
        ];
        keys.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
    }

    fn read_redelivery(&mut self, node: &Node, is_default: bool, plan: &mut Plan) {
        let [first, later] =
            ["initialRedeliveryDelay", "redeliveryDelay"].map(|it| node.number(it));
        let multiplier = node.number("backOffMultiplier").unwrap_or(5.0);
        let (min, multiplier) = match node.flag("useExponentialBackOff") {
            Some(true) => (first, multiplier),
            _ => (later.or(first), 1.0),
        };
        let max = node.number("maximumRedeliveryDelay").unwrap_or(-1);
        let limit = node.number::<i32>("maximumRedeliveries").unwrap_or(6).max(-1);
        let mut definition = Definition::new();
        definition.insert("delayed-retry-poison".into(), true.into());
        definition.insert("delivery-limit".into(), limit.into());
        policies::retry_delay(&mut definition, min.unwrap_or(1000), multiplier, max);
        for (kind, names) in destinations(node, is_default, plan) {
            let subject = format!("redeliveryPolicy {kind} {names}");
            if kind == "queue" {
                self.add(Source::Redelivery, names, definition.clone());
            } else if names == Wildcard::ALL {
                self.subscriptions[1] = definition.clone();
            } else {
                let detail = "Policies match subscriptions by client id, not by topic. Set the \
                              delayed-retry keys in a policy for ^jms-subscription-CLIENT:.";
                node.note(plan, Outcome::Manual, subject, detail);
                continue;
            }
            let detail = "A policy with delayed-retry-poison. Its delivery-limit also counts other \
                          failed deliveries, and the first delay is like the later ones.";
            node.note(plan, Outcome::Changed, subject, detail);
        }
    }

    /// Defines the policies, and the queues with the arguments that their entries call for.
    pub(super) fn define(&self, broker: &Node, queues: &BTreeSet<&str>, plan: &mut Plan) {
        let (topics, others): (Vec<_>, Vec<_>) =
            self.entries.iter().partition(|entry| entry.source == Source::CompositeTopic);
        let mut define = |apply_to, entries: &[&Entry]| {
            let names: Vec<_> = entries.iter().map(|entry| &entry.names).collect();
            policies::define_merged(plan, broker.origin(), apply_to, &names, |matching| {
                merged(&chosen(entries, matching))
            })
        };
        define("topics", &topics);
        let has_wide_policy = define("queues", &others).iter().any(|it| it.first_word().is_none());
        let subscriptions: Definition = self.subscriptions.iter().flat_map(Clone::clone).collect();
        if has_wide_policy || !subscriptions.is_empty() {
            let policy = ("subscriptions", SUBSCRIPTIONS);
            policies::define(plan, policy, "queues", SUBSCRIPTIONS_PRIORITY, &subscriptions);
        }

        let index = Index::new(others.iter().map(|entry| &entry.names));
        let prioritized = others.iter().filter(|it| it.has_priorities && it.names.is_literal());
        let prioritized: Vec<_> = prioritized.map(|entry| entry.names.to_string()).collect();
        let mut queues = queues.clone();
        queues.extend(prioritized.iter().map(String::as_str).filter(|it| jms::is_valid_name(it)));
        for name in queues {
            let chosen = chosen(&others, &index.containing(&Wildcard::literal(name)));
            let has_priorities = chosen.iter().any(|entry| entry.has_priorities);
            jms::define_queue(plan, name, has_priorities, chosen.iter().any(|it| it.is_exclusive));
        }
    }
}

/// The entry of each source that ActiveMQ uses: one that lies within the other, or else the first in
/// alphabetical order (`ActiveMQDestination.compare`).
fn chosen<'a>(entries: &[&'a Entry], matching: &[usize]) -> Vec<&'a Entry> {
    let mut chosen: Vec<&Entry> = Vec::new();
    for entry in matching.iter().map(|at| entries[*at]) {
        let Some(best) = chosen.iter_mut().find(|best| best.source == entry.source) else {
            chosen.push(entry);
            continue;
        };
        let (new, old) = (&entry.names, &best.names);
        if old.contains(new) || !new.contains(old) && new.to_string() < old.to_string() {
            *best = entry;
        }
    }
    chosen
}

fn merged(chosen: &[&Entry]) -> Definition {
    let mut definition: Definition = chosen.iter().flat_map(|it| it.definition.clone()).collect();
    // A policy does not apply to its own dead-letter queues.
    if chosen.iter().any(|entry| entry.source == Source::DeadLetterExpiration) {
        definition.retain(|key, _| !key.starts_with("dead-letter-"));
    }
    definition
}
