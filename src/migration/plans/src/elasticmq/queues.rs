//! The section `queues`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::hocon::Entry;
use super::{invalid, note, unknown};
use crate::Outcome::{Changed, Manual, Same};
use crate::Plan;
use crate::aws::VHOST;
use crate::aws::queue::{FIFO, Queue};

/// The keys of a queue in 1.x, and in 2.x.
const KEYS: [(&str, &str); 13] = [
    ("defaultVisibilityTimeout", "default-visibility-timeout"),
    ("delay", "delay"),
    ("receiveMessageWait", "receive-message-wait"),
    ("deadLettersQueue", "dead-letters-queue"),
    ("fifo", "fifo"),
    ("contentBasedDeduplication", "content-based-deduplication"),
    ("copyTo", "copy-to"),
    ("moveTo", "move-to"),
    ("tags", "tags"),
    ("message-retention-period", "message-retention-period"),
    ("maximum-message-size", "maximum-message-size"),
    ("created", "created"),
    ("lastModified", "last-modified"),
];

const DEAD_LETTER_KEYS: [&str; 3] = ["name", "maxReceiveCount", "max-receive-count"];

/// A queue of a later section replaces one of the same name.
pub(super) fn plan(sections: &[Entry<'_>], plan: &mut Plan) {
    let mut entries = BTreeMap::new();
    for section in sections {
        if !section.is_object() {
            invalid(plan, section, "a section in braces");
        }
        for entry in section.children() {
            if !entry.is_object() {
                invalid(plan, &entry, "a section in braces");
            } else if entry.get("fifo").is_some_and(|fifo| fifo.is_object()) {
                let detail = format!("left out: write \"{}{FIFO}\" in quotes", entry.key());
                note(plan, &entry, Manual, detail);
            } else if let Some(replaced) = entries.insert(name(&entry), entry) {
                note(plan, &replaced, Changed, "a later queue of the same name replaces it");
            }
        }
    }
    let kinds = entries.iter().map(|(name, entry)| (name.clone(), is_fifo(entry))).collect();
    let mut planner = Planner { plan, kinds };
    entries.values().for_each(|entry| planner.queue(entry));
}

fn is_fifo(queue: &Entry<'_>) -> bool {
    queue.get("fifo").and_then(|fifo| fifo.flag()) == Some(true)
}

/// ElasticMQ adds the suffix of a FIFO queue.
fn name(queue: &Entry<'_>) -> String {
    let suffix = if is_fifo(queue) && !queue.key().ends_with(FIFO) { FIFO } else { "" };
    format!("{}{suffix}", queue.key())
}

struct Planner<'p> {
    plan: &'p mut Plan,
    /// All queues, and whether each is a FIFO queue.
    kinds: BTreeMap<String, bool>,
}

impl Planner<'_> {
    fn queue(&mut self, entry: &Entry<'_>) {
        let (name, is_fifo) = (name(entry), is_fifo(entry));
        let (outcome, detail) = match name.ends_with(FIFO) && !is_fifo {
            false => (Same, "created".to_owned()),
            true => (
                Changed,
                format!(
                    "a standard queue, as `fifo = true` is missing; `isthmus queues update {name} --fifo` converts it"
                ),
            ),
        };
        self.plan.note(outcome, entry.origin(), format!("queue {name}"), detail);
        let (mut queue, mut targets, mut mode) = (Queue::new(&name, is_fifo), Vec::new(), "copy");
        for setting in entry.children() {
            let key = KEYS.iter().find(|(old, new)| [*old, *new].contains(&setting.key()));
            match key.map(|(_, new)| *new) {
                Some(key @ ("copy-to" | "move-to")) => {
                    let Some(target) = self.forward(&setting) else { continue };
                    targets.push(target);
                    mode = if key == "move-to" { "only" } else { mode };
                }
                Some(key) => self.setting(&mut queue, key, &setting),
                None => {
                    unknown(self.plan, &setting, KEYS.iter().flat_map(|(old, new)| [*old, *new]))
                }
            }
        }
        if !targets.is_empty() {
            let policy = json!({
                "vhost": VHOST,
                "name": format!("forward-{name}"),
                "pattern": format!("^{}$", regex::escape(&name)),
                "apply-to": "queues",
                "priority": 0,
                "definition": { "forward-to": targets, "forward-mode": mode },
            });
            self.plan.define("policies", policy);
        }
        self.plan.define("queues", queue.definition());
    }

    /// `key` is the setting's name in 2.x.
    fn setting(&mut self, queue: &mut Queue, key: &str, entry: &Entry<'_>) {
        let (attribute, value) = match key {
            "default-visibility-timeout" => ("VisibilityTimeout", entry.seconds()),
            "delay" => ("DelaySeconds", entry.seconds()),
            "receive-message-wait" => ("ReceiveMessageWaitTimeSeconds", entry.seconds()),
            "message-retention-period" => ("MessageRetentionPeriod", entry.seconds()),
            "maximum-message-size" => ("MaximumMessageSize", entry.bytes()),
            "dead-letters-queue" => return self.dead_letters(queue, entry),
            "tags" => return self.tags(queue, entry),
            "created" | "last-modified" => return note(self.plan, entry, Same, "not a setting"),
            _ => return self.flag(queue, key, entry),
        };
        match value.map(|value| (value, queue.set_number(attribute, value))) {
            None if key == "maximum-message-size" => invalid(self.plan, entry, "a size: 256 KiB"),
            None => invalid(self.plan, entry, "a duration such as 10 seconds"),
            Some((given, allowed)) => self.note_number(entry, attribute, given, allowed),
        }
    }

    fn note_number(&mut self, entry: &Entry<'_>, attribute: &str, given: u64, allowed: u64) {
        if given == allowed {
            return note(self.plan, entry, Same, format!("{attribute} = {given}"));
        }
        let detail = format!("{attribute} = {allowed}, because SQS does not allow {given}");
        note(self.plan, entry, Changed, detail);
    }

    fn flag(&mut self, queue: &mut Queue, key: &str, entry: &Entry<'_>) {
        let Some(is_on) = entry.flag() else { return invalid(self.plan, entry, "true or false") };
        let detail = match (key, self.kinds[&queue.name]) {
            ("fifo", _) => format!("FifoQueue = {is_on}"),
            (_, false) => "no effect on a standard queue".to_owned(),
            (_, true) => {
                queue.set("ContentBasedDeduplication", is_on.to_string());
                format!("ContentBasedDeduplication = {is_on}")
            }
        };
        note(self.plan, entry, Same, detail);
    }

    fn tags(&mut self, queue: &mut Queue, tags: &Entry<'_>) {
        if !tags.is_object() {
            invalid(self.plan, tags, "a section in braces");
        }
        for tag in tags.children() {
            let Some(value) = tag.text() else {
                invalid(self.plan, &tag, "a single value; a name with a dot needs quotes");
                continue;
            };
            queue.tag(tag.key(), value);
            note(self.plan, &tag, Same, "a tag");
        }
    }

    fn dead_letters(&mut self, queue: &mut Queue, section: &Entry<'_>) {
        for entry in section.children() {
            if !DEAD_LETTER_KEYS.contains(&entry.key()) {
                unknown(self.plan, &entry, DEAD_LETTER_KEYS);
            }
        }
        let name = section.get("name").and_then(|name| name.text()).filter(|name| !name.is_empty());
        let count = section.get("max-receive-count").or_else(|| section.get("maxReceiveCount"));
        let count = count.and_then(|count| Some((count.number()?, count)));
        let (Some(name), Some((receives, count))) = (name, count) else {
            return invalid(self.plan, section, "a section with a name and a maxReceiveCount");
        };
        let target = self.target(section, name);
        let allowed = queue.set_redrive(&target, receives);
        self.note_number(&count, "maxReceiveCount", receives, allowed);
        if self.kinds[&target] == self.kinds[&queue.name] {
            return note(self.plan, section, Same, "RedrivePolicy");
        }
        let detail = "imported as it is. As at AWS, clients cannot set such a redrive policy: a queue \
                      and its dead-letter queue must both be FIFO, or both standard";
        note(self.plan, section, Changed, detail);
    }

    /// The target for a forwarding policy.
    fn forward(&mut self, entry: &Entry<'_>) -> Option<Value> {
        match entry.text() {
            None => invalid(self.plan, entry, "a queue's name"),
            Some("") => note(self.plan, entry, Same, "not set"),
            Some(name) => {
                let target = self.target(entry, name);
                note(self.plan, entry, Changed, format!("a policy forwards to {target}"));
                return Some(json!({ "queue": target }));
            }
        }
        None
    }

    /// The queue that `entry` names. It may be defined further down, or not at all.
    fn target(&mut self, entry: &Entry<'_>, name: &str) -> String {
        let mut names = [name.to_owned(), format!("{name}{FIFO}")].into_iter();
        names.find(|name| self.kinds.contains_key(name)).unwrap_or_else(|| {
            let detail =
                format!("created, because {} names it; it is not defined", entry.subject());
            self.plan.note(Changed, entry.origin(), format!("queue {name}"), detail);
            self.plan.define("queues", Queue::new(name, name.ends_with(FIFO)).definition());
            self.kinds.insert(name.to_owned(), name.ends_with(FIFO));
            name.to_owned()
        })
    }
}
