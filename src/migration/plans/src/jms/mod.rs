//! What the plans for ActiveMQ and Artemis share.

pub(crate) mod jaas;
pub(crate) mod listeners;
pub(crate) mod load;
pub(crate) mod permissions;
pub(crate) mod placeholders;
pub(crate) mod policies;
pub(crate) mod stores;
pub(crate) mod unread;
pub(crate) mod users;
pub(crate) mod wildcard;
pub(crate) mod xml;

use std::collections::HashMap;

use serde_json::{Map, json};

use crate::{Plan, SourceFile};

/// Neither broker has virtual hosts, so everything goes into the default one.
pub(crate) const VHOST: &str = "/";

/// The longest name of a queue or topic.
const NAME_BYTES_MAX: usize = 255;

pub(crate) const INVALID_NAME: &str = "Isthmus does not allow this name: it must have 1 to 255 \
    bytes, no wildcard or placeholder, and must not begin with amq. Rename it.";

pub(crate) fn new_plan(product: impl Into<String>) -> Plan {
    let mut plan = Plan { product: product.into(), ..Plan::default() };
    plan.define("vhosts", json!({ "name": VHOST }));
    // Only a broker that is known to admit everyone gets guest back.
    plan.set("auth.guest", false);
    plan
}

/// The file called `name`, or else the first. The others are reported by [`finish`].
pub(crate) fn main_file<'a>(found: &'a [SourceFile], name: &str) -> Option<&'a SourceFile> {
    found.iter().find(|file| file.name() == name).or(found.first())
}

/// Reports the configurations that were not used, and sorts the items by file and line.
pub(crate) fn finish(mut plan: Plan, main: &SourceFile, found: &[SourceFile]) -> Plan {
    let mut files = HashMap::from([(main.origin().file, 0)]);
    for item in &plan.items {
        let next = files.len();
        files.entry(item.origin.file.clone()).or_insert(next);
    }
    plan.items.sort_by_cached_key(|item| (files.get(&item.origin.file).copied(), item.origin.line));
    for other in found.iter().filter(|file| !files.contains_key(&file.origin().file)) {
        let detail = format!("Only {} was planned. Plan this file separately.", main.name());
        plan.advise(other.origin(), "another broker's configuration", detail);
    }
    plan
}

/// The parts of a comma-separated list.
pub(crate) fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty())
}

pub(crate) fn is_valid_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && !name.starts_with("amq.")
        && !placeholders::is_unresolved(name)
        && !name.split('.').any(|word| matches!(word, "*" | ">" | "#"))
}

/// Defines a queue like one that a JMS client creates, which has sticky message groups.
pub(crate) fn define_queue(plan: &mut Plan, name: &str, has_priorities: bool) {
    let mut arguments = Map::new();
    if has_priorities {
        arguments.insert("x-max-priority".into(), 9.into());
    }
    let queue = json!({
        "name": name, "vhost": VHOST, "durable": true, "auto_delete": false,
        "arguments": arguments, "attributes": { "groups": "sticky" },
    });
    plan.define("queues", queue);
}
