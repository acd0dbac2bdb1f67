//! Declared, virtual and composite destinations.

use std::collections::BTreeSet;

use serde_json::Value;

use super::policies::{Entries, Source};
use crate::jms::policies::{self, Definition, TARGETS_MAX};
use crate::jms::wildcard::{Index, Wildcard};
use crate::jms::xml::Node;
use crate::jms::{INVALID_NAME, is_valid_name, list};
use crate::{Outcome, Plan};

pub(super) const TOPIC: &str = "Topics need no declaration.";

/// The defaults of virtual topics.
const PREFIX: &str = "Consumer.*.";
const VIRTUAL_TOPICS: &str = "VirtualTopic.>";

/// Adds virtual and composite destinations to `entries`. Returns the queues to create.
pub(super) fn plan<'a>(
    broker: &'a Node,
    has_authorization: bool,
    entries: &mut Entries,
    plan: &mut Plan,
) -> BTreeSet<&'a str> {
    let mut queues = BTreeSet::new();
    for kind in ["queue", "topic"] {
        for node in broker.all(&["destinations", kind]) {
            node.child("name");
            let names = node.value("physicalName").unwrap_or_default();
            for name in names.split(',').map(str::trim) {
                let (outcome, detail) = match kind {
                    "topic" => (Outcome::Same, TOPIC),
                    _ if !is_valid_name(name) => (Outcome::Manual, INVALID_NAME),
                    _ => {
                        queues.insert(name);
                        (Outcome::Same, "A durable queue.")
                    }
                };
                node.note(plan, outcome, format!("{kind} {name}"), detail);
            }
        }
    }

    let path = ["destinationInterceptors", "virtualDestinationInterceptor", "virtualDestinations"];
    let has_cache =
        broker.descendants().iter().any(|it| it.name == "virtualSelectorCacheBrokerPlugin");
    let mut has_default_names = false;
    note_overlaps(broker.all(&path).into_iter().flat_map(Node::elements), plan);
    for parent in broker.all(&path) {
        for node in parent.all(&["virtualTopic"]) {
            has_default_names |= virtual_topic(node, has_cache, entries, plan);
        }
        for node in parent.all(&["compositeQueue"]) {
            queues.extend(composite(node, Source::CompositeQueue, entries, plan));
        }
        for node in parent.all(&["compositeTopic"]) {
            composite(node, Source::CompositeTopic, entries, plan);
        }
    }

    // Any interceptor replaces ActiveMQ's default one.
    let is_on = broker.flag("useVirtualTopics");
    let uses_default = is_on != Some(false) && broker.peek(path[0]).is_none();
    let outcome = if uses_default || has_default_names { Outcome::Same } else { Outcome::Changed };
    if is_on.is_some() || outcome != Outcome::Same {
        let detail = "Queues named Consumer.*.VirtualTopic.> collect their topics in any \
                      configuration.";
        broker.note(plan, outcome, "broker useVirtualTopics", detail);
    }
    // Without this policy, their consumers would also need permission to read the topic.
    if has_authorization && uses_default {
        subscribe_queues(PREFIX, VIRTUAL_TOPICS, false, entries);
    }
    queues
}

/// ActiveMQ applies each matching virtual destination to a message, but only one policy forwards it.
fn note_overlaps<'a>(nodes: impl Iterator<Item = &'a Node>, plan: &mut Plan) {
    let [mut queues, mut topics, mut virtual_topics] = <[Index; 3]>::default();
    for node in nodes {
        let name = node.peek("name").map_or(">", |name| &name.text);
        let Some(names) = Wildcard::classic(name) else { continue };
        let is_in = |index: &Index| !index.overlapping(&names).is_empty();
        let (overlaps, index) = match node.name.as_str() {
            "compositeQueue" => (is_in(&queues), &mut queues),
            "compositeTopic" => (is_in(&topics) || is_in(&virtual_topics), &mut topics),
            "virtualTopic" => (is_in(&topics), &mut virtual_topics),
            _ => continue,
        };
        index.insert(&names, 0);
        if overlaps {
            let detail = "It overlaps an earlier virtual destination. Only one composite destination \
                          applies to a name, and a virtual topic gets only what that keeps, so \
                          consumers can miss messages. List all targets in one entry, and plan again.";
            node.note(plan, Outcome::Manual, format!("overlap of {} {name}", node.name), detail);
        }
    }
}

/// Returns false if the queues' names cannot be expressed.
fn subscribe_queues(prefix: &str, topics: &str, is_selective: bool, entries: &mut Entries) -> bool {
    let is_prefix =
        prefix.strip_suffix('.').and_then(Wildcard::classic).is_some_and(|it| !it.has_tail());
    let queues = Wildcard::classic(&format!("{prefix}{topics}")).filter(|_| is_prefix);
    let mut definition = Definition::from_iter([("virtual-topic-prefix".into(), prefix.into())]);
    if is_selective {
        definition.insert("virtual-topic-selector-aware".into(), true.into());
    }
    queues.map(|queues| entries.add(Source::VirtualTopic, queues, definition)).is_some()
}

/// Returns whether it includes the default virtual topics.
fn virtual_topic(node: &Node, has_cache: bool, entries: &mut Entries, plan: &mut Plan) -> bool {
    let name = node.value("name").unwrap_or(">");
    let prefix = node.value("prefix").unwrap_or(PREFIX);
    let has_postfix = node.value("postfix").is_some_and(|postfix| !postfix.is_empty());
    let is_selective = node.flag("selectorAware") == Some(true);
    let (outcome, detail) = if has_postfix
        || !subscribe_queues(prefix, name, is_selective && !has_cache, entries)
    {
        (
            Outcome::Manual,
            "Isthmus needs a prefix that ends with a dot, and no postfix. Bind each consumer's \
             queue to amq.topic instead."
                .to_owned(),
        )
    } else if is_selective && has_cache {
        (
            Outcome::Manual,
            "Isthmus has no selector cache, so selectorAware is off: the queues also collect \
             messages that no selector matches. Set a message-ttl, or bind them with a selector."
                .to_owned(),
        )
    } else {
        (Outcome::Same, format!("A policy subscribes the queues {prefix}{name} to their topics."))
    };
    node.note(plan, outcome, format!("virtualTopic {name}"), detail);
    prefix == PREFIX && !has_postfix && [">", VIRTUAL_TOPICS].contains(&name)
}

/// Returns its name if a queue of that name must exist.
fn composite<'a>(
    node: &'a Node,
    source: Source,
    entries: &mut Entries,
    plan: &mut Plan,
) -> Option<&'a str> {
    let name = node.value("name").unwrap_or_default();
    let subject = format!("{} {name}", node.name);
    let mode = match (node.flag("forwardOnly"), node.flag("sendWhenNotMatched")) {
        (_, Some(true)) => "divert",
        (Some(false), _) => "copy",
        _ => "only",
    };
    let targets = targets(node).filter(|targets| (1..=TARGETS_MAX).contains(&targets.len()));
    let (Some(names), Some(targets)) = (Wildcard::classic(name), targets) else {
        let detail = format!(
            "It was not imported: a policy needs a valid name, and 1 to {TARGETS_MAX} targets \
             without wildcards."
        );
        node.note(plan, Outcome::Manual, subject, detail);
        return None;
    };
    let queue = (source == Source::CompositeQueue && is_valid_name(name)).then_some(name);
    let keys = [("forward-to".into(), targets.into()), ("forward-mode".into(), mode.into())];
    entries.add(source, names, Definition::from_iter(keys));
    node.note(plan, Outcome::Same, subject, format!("A policy with forward-to, in mode {mode}."));
    queue
}

/// `None` if one of them cannot be expressed.
fn targets(composite: &Node) -> Option<Vec<Value>> {
    let mut targets = Vec::new();
    for kind in ["queue", "topic"] {
        for node in composite.all(&["forwardTo", kind]) {
            let names = list(node.value("physicalName").unwrap_or_default());
            targets.extend(names.map(|name| policies::target(kind, name, None)));
        }
    }
    for node in composite.all(&["forwardTo", "filteredDestination"]) {
        let selector = node.value("selector");
        for kind in ["queue", "topic"] {
            let names = list(node.value(kind).unwrap_or_default());
            targets.extend(names.map(|name| policies::target(kind, name, selector)));
        }
    }
    targets.into_iter().collect()
}
