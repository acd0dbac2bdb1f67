//! `<destinationPolicy>` and the redelivery plugin.

use std::collections::{BTreeSet, HashSet};

use serde_json::Value;

use super::consumers;
use crate::jms::policies::{self, Definition, milliseconds};
use crate::jms::wildcard::Wildcard;
use crate::jms::xml::Node;
use crate::jms::{self, list};
use crate::{Outcome, Plan};

/// The queues that hold topic subscriptions. Entries for queues must not apply to them.
const SUBSCRIPTIONS: &str = "^(?:(?:jms|stomp|mqtt)-subscription-|mqtt-shared-)";

/// Where ActiveMQ puts dead letters by default.
const DEAD_LETTER_QUEUE: &str = "ActiveMQ.DLQ";

/// Above that of any wildcard.
const SUBSCRIPTIONS_PRIORITY: usize = 100;

/// Of the matching entries of each source, ActiveMQ uses one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Defaults,
    QueueEntry,
    TopicEntry,
    Redelivery,
    DeadLetterQueue,
    DeadLetterExpiration,
    VirtualTopic,
    CompositeQueue,
    CompositeTopic,
}

struct Entry {
    source: Source,
    names: Wildcard,
    /// The whole list that `names` is part of. ActiveMQ ranks it as if it were one name.
    list: Option<Wildcard>,
    definition: Definition,
}

impl Entry {
    /// Whether ActiveMQ prefers it to an `earlier` entry for the same destination: the exact name,
    /// then one within the other, then the first in alphabetical order (`ActiveMQDestination.compare`).
    fn outranks(&self, earlier: &Entry) -> bool {
        let is_exact = |entry: &Entry| entry.names.is_literal() && entry.list.is_none();
        if is_exact(self) || is_exact(earlier) {
            return is_exact(self);
        }
        let [new, old] = [self, earlier].map(|entry| entry.list.as_ref().unwrap_or(&entry.names));
        earlier.names.contains(new)
            || !self.names.contains(old) && new.to_string() <= old.to_string()
    }
}

/// Everything that becomes a policy.
#[derive(Default)]
pub(super) struct Entries {
    entries: Vec<Entry>,
    /// What the entries for all topics say about subscriptions.
    subscriptions: [Definition; 2],
    /// Whether the entry for all topics has a dead-letter strategy.
    has_topic_strategy: bool,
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
    pub(super) fn read(broker: &Node, has_amqp: bool, plan: &mut Plan) -> Entries {
        let mut entries = Entries::default();
        if has_amqp {
            // Without the key, the scan skips the messages of AMQP clients.
            let scan = Definition::from_iter([policies::expiry_scan(policies::EXPIRY_SCAN_MS)]);
            entries.add(Source::Defaults, Wildcard::ALL, scan);
        }
        let period = "schedulePeriodForDestinationPurge";
        let purges = broker.number::<i64>(period).is_some_and(|ms| ms > 0);
        if let Some(node) = broker.peek(period) {
            let detail = "Isthmus checks for idle queues every second.";
            node.note(plan, Outcome::Same, format!("broker {period}"), detail).vendor_default =
                true;
        }
        let (mut topics, mut named) = (Vec::new(), HashSet::new());
        for map in broker.all(&["destinationPolicy", "policyMap"]) {
            for (node, is_default) in map_entries(map, "policyEntries", "policyEntry") {
                for (kind, names) in destinations(node, is_default, plan) {
                    if !is_default && !named.insert((kind, names.clone(), node.value(kind))) {
                        let detail = "Of several entries with one name, ActiveMQ uses an arbitrary \
                                      one. The plan uses the last.";
                        let subject = format!("repeated policyEntry {kind} {names}");
                        node.note(plan, Outcome::Changed, subject, detail);
                    }
                    match kind {
                        "queue" => entries.read_queues(node, names, purges, plan),
                        _ => topics.push((node, names)),
                    }
                }
            }
        }
        // The others are compared with the entry for all topics.
        topics.sort_by_key(|(_, names)| *names != Wildcard::ALL);
        for (node, names) in topics {
            entries.read_topics(node, names, plan);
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
        self.entries.push(Entry { source, names, list: None, definition });
    }

    /// Adds one of the names in an entry of a map.
    fn add_of(&mut self, node: &Node, source: Source, names: Wildcard, definition: Definition) {
        let written = node.peek("queue").or_else(|| node.peek("topic"));
        let list = written.filter(|it| it.text.contains(',')).map(|it| Wildcard::literal(&it.text));
        self.entries.push(Entry { source, names, list, definition });
    }

    fn read_queues(&mut self, node: &Node, names: Wildcard, purges: bool, plan: &mut Plan) {
        let subject = format!("policyEntry queue {names}");
        let mut definition = consumers::of_consumers(node, "queue", plan);
        definition.extend(consumers::of_backlog(node));
        let has_other_keys = !definition.is_empty();
        definition.extend(self.dead_letters(node, "queue", has_other_keys, &subject, plan));
        if let Some(ms) = idle_timeout(node).filter(|_| purges) {
            definition.insert("expires-when-empty".into(), milliseconds(ms, 1000));
        }
        node.note(plan, Outcome::Same, subject, describe(definition.keys()));
        self.add_of(node, Source::QueueEntry, names, definition);
    }

    fn read_topics(&mut self, node: &Node, names: Wildcard, plan: &mut Plan) {
        let subject = format!("policyEntry topic {names}");
        // Topics are not objects, so there is nothing to delete.
        idle_timeout(node);
        let mut definition = consumers::of_consumers(node, "topic", plan);
        let mut backlog = consumers::of_backlog(node);
        let dead_letters = self.dead_letters(node, "topic", false, &subject, plan);
        let shared = &self.subscriptions[0];
        let is_as_shared =
            backlog.iter().eq(shared.iter().filter(|(key, _)| !is_dead_letter_key(key)));
        let is_for_all = names == Wildcard::ALL;
        if is_for_all {
            self.has_topic_strategy = !dead_letters.is_empty();
            backlog.extend(dead_letters);
            self.subscriptions[0].clone_from(&backlog);
        } else if dead_letters.is_empty() && self.has_topic_strategy {
            // An entry inherits nothing, so ActiveMQ uses its default strategy.
            definition.extend(dead_letter_keys(DEAD_LETTER_QUEUE, true, false));
        } else {
            definition.extend(dead_letters);
        }
        if is_for_all || is_as_shared {
            let detail = describe(definition.keys().chain(backlog.keys()));
            node.note(plan, Outcome::Same, subject, detail);
        } else {
            let detail = "For priorities and expiry scans, these subscriptions get the settings for \
                          all topics, because policies match them by client id. Set those of this \
                          entry in a policy for ^jms-subscription-CLIENT:.";
            node.note(plan, Outcome::Manual, subject, detail);
        }
        self.add_of(node, Source::TopicEntry, names, definition);
    }

    fn dead_letters(
        &mut self,
        entry: &Node,
        kind: &str,
        has_other_keys: bool,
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
                (node, name.unwrap_or(DEAD_LETTER_QUEUE), "", "")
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
        let mut note = |outcome, detail: &str| {
            node.note(plan, outcome, format!("{} of {subject}", node.name), detail);
        };
        let use_queues = ["useQueueForQueueMessages", "useQueueForTopicMessages"];
        if use_queues.map(|key| node.flag(key)).contains(&Some(false)) {
            note(
                Outcome::Manual,
                "Dead letters go to a queue of that name, not to a topic. Change its consumers.",
            );
        }
        let fixed = format!("{prefix}{suffix}");
        if !jms::is_valid_name(&fixed) || fixed.contains(['{', '}']) {
            note(Outcome::Manual, jms::INVALID_NAME);
            node.cover();
            return Definition::new();
        }
        let queues = match variable {
            "" => Wildcard::classic(prefix),
            _ => Wildcard::classic(&format!("{prefix}*.>")).filter(|_| suffix.is_empty()),
        };
        match queues.clone() {
            _ if !has_other_keys => {}
            Some(queues) => self.add(Source::DeadLetterQueue, queues, Definition::new()),
            None => note(
                Outcome::Changed,
                "The entry's other settings do not apply to its dead-letter queues.",
            ),
        }
        match (node.number("expiration").filter(|ms| *ms > 0), queues) {
            (None, _) => {}
            (Some(ms), Some(queues)) => {
                let detail = format!(
                    "Its expiration becomes message-ttl, which discards every message in {queues}, \
                     also the dead letters of other entries and of topics. JMSExpiration stays 0."
                );
                note(Outcome::Changed, &detail);
                let ttl = Definition::from_iter([("message-ttl".into(), milliseconds(ms, 1))]);
                self.add(Source::DeadLetterExpiration, queues, ttl);
            }
            (_, None) => note(
                Outcome::Manual,
                "For its expiration, set message-ttl on the dead-letter queues.",
            ),
        }
        dead_letter_keys(
            &format!("{prefix}{variable}{suffix}"),
            node.flag("processExpired").unwrap_or(true),
            node.flag("processNonPersistent").unwrap_or(false),
        )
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
                self.add_of(node, Source::Redelivery, names, definition.clone());
            } else if names == Wildcard::ALL {
                self.subscriptions[1] = definition.clone();
            } else {
                let detail = "Policies match subscriptions by client id, not by topic. Set the \
                              delayed-retry keys in a policy for ^jms-subscription-CLIENT:.";
                node.note(plan, Outcome::Manual, subject, detail);
                continue;
            }
            let detail = "A policy with delayed-retry-poison. Its delivery-limit counts only poison \
                          acknowledgements and NACKs, and the first delay is like the later ones.";
            node.note(plan, Outcome::Changed, subject, detail);
        }
    }

    /// Defines the policies and the queues.
    pub(super) fn define(&self, broker: &Node, queues: &BTreeSet<&str>, plan: &mut Plan) {
        let (topics, others): (Vec<_>, Vec<_>) = self
            .entries
            .iter()
            .partition(|entry| matches!(entry.source, Source::CompositeTopic | Source::TopicEntry));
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
        for name in queues {
            jms::define_queue(plan, name, false);
        }
    }
}

fn dead_letter_keys(queue: &str, takes_expired: bool, takes_non_persistent: bool) -> Definition {
    let keys: [(_, Value); 3] = [
        ("dead-letter-queue", queue.into()),
        ("dead-letter-expired", takes_expired.into()),
        ("dead-letter-non-persistent", takes_non_persistent.into()),
    ];
    keys.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

fn is_dead_letter_key(key: &str) -> bool {
    key.starts_with("dead-letter-")
}

/// The milliseconds after which an entry deletes idle destinations.
fn idle_timeout(entry: &Node) -> Option<i64> {
    let [ms, misspelt] =
        ["inactiveTimeoutBeforeGC", "inactiveTimoutBeforeGC"].map(|name| entry.number(name));
    entry.flag("gcInactiveDestinations")?.then(|| ms.or(misspelt).unwrap_or(60_000))
}

fn describe<'a>(keys: impl Iterator<Item = &'a String>) -> String {
    match Vec::from_iter(keys.map(String::as_str)).join(", ") {
        none if none.is_empty() => "It needs no policy keys.".to_owned(),
        keys => format!("A policy with {keys}."),
    }
}

/// The entry of each source that ActiveMQ uses.
fn chosen<'a>(entries: &[&'a Entry], matching: &[usize]) -> Vec<&'a Entry> {
    let mut chosen: Vec<&Entry> = Vec::new();
    for entry in matching.iter().map(|at| entries[*at]) {
        let Some(best) = chosen.iter_mut().find(|best| best.source == entry.source) else {
            chosen.push(entry);
            continue;
        };
        if entry.outranks(best) {
            *best = entry;
        }
    }
    chosen
}

fn merged(chosen: &[&Entry]) -> Definition {
    let mut definition: Definition = chosen.iter().flat_map(|it| it.definition.clone()).collect();
    // A policy does not apply to its own dead-letter queues.
    if chosen
        .iter()
        .any(|entry| matches!(entry.source, Source::DeadLetterQueue | Source::DeadLetterExpiration))
    {
        definition.retain(|key, _| !is_dead_letter_key(key));
    }
    definition
}
