//! `<address-settings>`. Each key comes from the most specific match that has it.

use std::collections::{BTreeMap, HashMap};

use super::addresses::{Addresses, Queue};
use super::{Syntax, rank};
use crate::jms::policies::{self, Definition, milliseconds};
use crate::jms::wildcard::{Index, Wildcard};
use crate::jms::xml::Node;
use crate::jms::{self, is_valid_name};
use crate::{Outcome, Plan};

#[derive(Clone, Copy)]
enum Form {
    Text,
    Flag,
    Number,
    Fraction,
    Bytes,
}

/// The keys that are translated.
const KEYS: [(&str, Form); 24] = [
    ("dead-letter-address", Form::Text),
    ("auto-create-dead-letter-resources", Form::Flag),
    ("dead-letter-queue-prefix", Form::Text),
    ("dead-letter-queue-suffix", Form::Text),
    ("expiry-address", Form::Text),
    ("auto-create-expiry-resources", Form::Flag),
    ("expiry-queue-prefix", Form::Text),
    ("expiry-queue-suffix", Form::Text),
    ("expiry-delay", Form::Number),
    ("max-delivery-attempts", Form::Number),
    ("redelivery-delay", Form::Number),
    ("redelivery-delay-multiplier", Form::Fraction),
    ("max-redelivery-delay", Form::Number),
    ("address-full-policy", Form::Text),
    ("max-size-bytes", Form::Bytes),
    ("max-size-messages", Form::Number),
    ("default-ring-size", Form::Number),
    ("default-last-value-queue", Form::Flag),
    ("last-value-queue", Form::Flag),
    ("default-last-value-key", Form::Text),
    ("default-exclusive-queue", Form::Flag),
    ("auto-delete-queues", Form::Flag),
    ("auto-delete-queues-delay", Form::Number),
    ("auto-create-queues", Form::Flag),
];

/// The attributes of a `<queue>` that override a key.
const QUEUE_KEYS: [(&str, Form, &str); 4] = [
    ("last-value", Form::Flag, "default-last-value-queue"),
    ("last-value-key", Form::Text, "default-last-value-key"),
    ("ring-size", Form::Number, "default-ring-size"),
    ("exclusive", Form::Flag, "default-exclusive-queue"),
];

/// The keys of a destination for dead or expired messages, and the default prefix of its queues.
const SPECIAL: [(&str, [&str; 4], &str); 2] = [
    (
        "dead-letter-queue",
        [
            "dead-letter-address",
            "auto-create-dead-letter-resources",
            "dead-letter-queue-prefix",
            "dead-letter-queue-suffix",
        ],
        "DLQ.",
    ),
    (
        "expiry-queue",
        [
            "expiry-address",
            "auto-create-expiry-resources",
            "expiry-queue-prefix",
            "expiry-queue-suffix",
        ],
        "EXP.",
    ),
];

/// A setting of `<core>` that every policy gets.
const SCAN_PERIOD: &str = "message-expiry-scan-period";

/// Values by key, in a normal form.
#[derive(Clone, Default)]
struct Values(BTreeMap<&'static str, String>);

fn read_value(node: &Node, key: &'static str, form: Form) -> Option<String> {
    match form {
        Form::Text => node.value(key).map(str::to_owned),
        Form::Flag => node.flag(key).map(|flag| flag.to_string()),
        Form::Number => node.number::<i64>(key).map(|number| number.to_string()),
        Form::Fraction => node.number::<f64>(key).map(|number| number.to_string()),
        Form::Bytes => node.parsed(key, "a size", bytes).map(|number| number.to_string()),
    }
}

/// Such as `10M`, `10mb` or `10 MiB`, which are the same.
fn bytes(text: &str) -> Option<i64> {
    let text = text.to_ascii_lowercase();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let power =
        ["", "k", "m", "g"].iter().position(|it| *it == unit.trim_end_matches(['i', 'b']))?;
    number.trim().parse::<i64>().ok()?.checked_mul(1 << (10 * power))
}

impl Values {
    fn text(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    fn is_on(&self, key: &str) -> bool {
        self.text(key) == Some("true")
    }

    fn positive(&self, key: &str) -> Option<i64> {
        self.text(key)?.parse().ok().filter(|number| *number > 0)
    }

    /// The address for dead or expired messages, and the affixes of its queues if each address has
    /// one. Without a prefix of whole words, permissions could not tell these queues from others.
    fn special(
        &self,
        keys: [&str; 4],
        default: &'static str,
    ) -> Option<(&str, Option<(&str, &str)>)> {
        let address = self.text(keys[0]).filter(|address| is_valid_name(address))?;
        let (prefix, suffix) =
            (self.text(keys[2]).unwrap_or(default), self.text(keys[3]).unwrap_or(""));
        let is_words = prefix.strip_suffix('.').is_some_and(is_valid_name);
        Some((address, (self.is_on(keys[1]) && is_words).then_some((prefix, suffix))))
    }

    fn definition(&self, addresses: &Addresses<'_>) -> Definition {
        let mut definition = Definition::from_iter([
            ("prioritized-messages".into(), true.into()),
            policies::expiry_scan(self.positive(SCAN_PERIOD).unwrap_or(0)),
        ]);
        if let Some(min) = self.positive("redelivery-delay") {
            let multiplier =
                self.text("redelivery-delay-multiplier").and_then(|it| it.parse().ok());
            let max = self.positive("max-redelivery-delay").unwrap_or(min.saturating_mul(10));
            policies::retry_delay(&mut definition, min, multiplier.unwrap_or(1.0), max);
            definition.insert("delayed-retry-type".into(), "failed".into());
        }
        let mut set = |key: &str, value: Option<serde_json::Value>| {
            definition.extend(value.map(|value| (key.to_owned(), value)));
        };
        for (key, keys, prefix) in SPECIAL {
            let name = self.special(keys, prefix).map(|(address, affixes)| match affixes {
                Some((prefix, suffix)) => format!("{prefix}{{destination}}{suffix}"),
                None => addresses.queue_of(address).to_owned(),
            });
            set(key, name.map(Into::into));
        }
        set("exclusive-consumers", self.is_on("default-exclusive-queue").then_some(true.into()));
        let attempts = self.positive("max-delivery-attempts");
        set("delivery-limit", attempts.map(|attempts| (attempts - 1).into()));
        set("message-ttl", self.positive("expiry-delay").map(|ms| milliseconds(ms, 1)));
        if let Some(size) = self.positive("default-ring-size") {
            set("max-length", Some(size.into()));
        } else if matches!(self.text("address-full-policy"), Some("BLOCK" | "FAIL" | "DROP")) {
            let limits = ["max-size-bytes", "max-size-messages"].map(|key| self.positive(key));
            set("max-length-bytes", limits[0].map(Into::into));
            set("max-length", limits[1].map(Into::into));
            set("overflow", limits[0].or(limits[1]).map(|_| "reject-publish".into()));
        }
        let key = self.text("default-last-value-key").filter(|key| !key.is_empty());
        let is_last_value =
            self.is_on("default-last-value-queue") || self.is_on("last-value-queue");
        set("last-value-key", key.map(Into::into));
        set("last-value-queue", (is_last_value && key.is_none()).then_some(true.into()));
        if self.text("auto-delete-queues") != Some("false") {
            let delay = self.positive("auto-delete-queues-delay");
            set("expires-when-empty", delay.map(|ms| milliseconds(ms, 1000)));
        }
        definition
    }

    /// How the result differs from Artemis.
    fn differences(&self) -> Vec<&'static str> {
        let has_limit = matches!(self.text("address-full-policy"), Some("BLOCK" | "DROP"));
        let has_shared_queue = |(_, keys, prefix): (_, [&str; 4], _)| {
            self.is_on(keys[1]) && self.special(keys, prefix).is_some_and(|it| it.1.is_none())
        };
        let differences = [
            (has_limit, "A full queue refuses messages with an error."),
            (self.positive("default-ring-size").is_some(), "A full ring dead-letters messages."),
            (self.positive("expiry-delay").is_some(), "message-ttl also limits longer lifetimes."),
            (
                SPECIAL.into_iter().any(has_shared_queue),
                "A queue prefix must end with a dot, so the addresses share one queue.",
            ),
        ];
        differences.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
    }
}

struct Match {
    names: Wildcard,
    values: Values,
}

pub(super) struct Settings {
    /// From the lowest precedence to the highest.
    matches: Vec<Match>,
    index: Index,
}

impl Settings {
    pub(super) fn read(core: &Node, syntax: &Syntax<'_>, plan: &mut Plan) -> Settings {
        let period = core.number(SCAN_PERIOD).unwrap_or(policies::EXPIRY_SCAN_MS);
        let defaults = [("max-delivery-attempts", 10), (SCAN_PERIOD, period)];
        let defaults = Values(defaults.map(|(key, value)| (key, value.to_string())).into());
        let mut matches = vec![(0, Match { names: Wildcard::ALL, values: defaults })];
        for node in core.all(&["address-settings", "address-setting"]) {
            let text = node.value("match").unwrap_or_default();
            let subject = format!("address-setting {text}");
            if text.starts_with("activemq.management") {
                let detail = "Isthmus has no management address: use the management API.";
                node.cover().note(plan, Outcome::Changed, subject, detail).vendor_default = true;
                continue;
            }
            let Ok(names) = syntax.parse(text) else {
                let detail = "Its match cannot be expressed, so it was not imported.";
                node.cover().note(plan, Outcome::Manual, subject, detail);
                continue;
            };
            let read = KEYS.iter().filter_map(|it| Some((it.0, read_value(node, it.0, it.1)?)));
            let values = Values(read.collect());
            note(node, subject, &values, plan);
            matches.push((rank(&names, text), Match { names, values }));
        }
        matches.sort_by_key(|(rank, each)| (*rank, each.names.specificity()));
        let matches: Vec<_> = matches.into_iter().map(|(_, each)| each).collect();
        Settings { index: Index::new(matches.iter().map(|each| &each.names)), matches }
    }

    fn merge(&self, matching: impl IntoIterator<Item = usize>) -> Values {
        Values(matching.into_iter().flat_map(|at| self.matches[at].values.0.clone()).collect())
    }

    fn of(&self, names: &Wildcard) -> Values {
        self.merge(self.index.containing(names))
    }

    /// A declared queue has the settings of its address, and is never deleted automatically.
    fn of_queue(&self, queue: &Queue<'_>) -> Values {
        let mut values = self.of(&Wildcard::literal(queue.address));
        for (attribute, form, key) in QUEUE_KEYS {
            values.0.extend(read_value(queue.node, attribute, form).map(|value| (key, value)));
        }
        values.0.remove("auto-delete-queues-delay");
        values
    }

    /// Defines the queues and the policies.
    pub(super) fn define(&self, core: &Node, addresses: &Addresses<'_>, plan: &mut Plan) {
        let detail = "Policies set 10 delivery attempts, priorities and the period of expiry scans. \
                      A scan covers only the first 1,000 messages of a queue.";
        core.note(plan, Outcome::Changed, "defaults of queues", detail);
        let mut of_queues = HashMap::new();
        for queue in &addresses.queues {
            let values = self.of_queue(queue);
            jms::define_queue(plan, queue.name, true);
            of_queues.insert(queue.name, values.definition(addresses));
        }
        let mut queues: Vec<_> = addresses.queues.iter().map(|queue| queue.name).collect();
        for (name, forwarding) in &addresses.forwarding.of_queues {
            let definition = of_queues.entry(name.as_str()).or_insert_with(|| {
                jms::define_queue(plan, name, true);
                queues.push(name);
                let mut values = self.of(&Wildcard::literal(name));
                values.0.remove("auto-delete-queues-delay");
                values.definition(addresses)
            });
            definition.extend(forwarding.clone());
        }

        let literals: Vec<_> = queues.iter().map(|name| Wildcard::literal(name)).collect();
        let names: Vec<_> = self.matches.iter().map(|it| &it.names).chain(&literals).collect();
        policies::define_merged(plan, core.origin(), "queues", &names, |matching| {
            match matching.last().and_then(|at| at.checked_sub(self.matches.len())) {
                Some(queue) => of_queues[queues[queue]].clone(),
                None => self.merge(matching.iter().copied()).definition(addresses),
            }
        });
        for (name, definition) in &addresses.forwarding.of_topics {
            let topic = Wildcard::literal(name);
            policies::define_merged(plan, core.origin(), "topics", &[&topic], |_| {
                definition.clone()
            });
        }
    }

    /// The matches within which clients cannot create queues by using them.
    pub(super) fn without_auto_creation(&self) -> Vec<&Wildcard> {
        let is_off = |each: &&Match| each.values.text("auto-create-queues") == Some("false");
        self.matches.iter().filter(is_off).map(|each| &each.names).collect()
    }

    /// The queues that the broker creates for dead and expired messages, with their address.
    pub(super) fn special_queues(&self) -> Vec<(Wildcard, String)> {
        let mut queues = BTreeMap::new();
        for values in self.matches.iter().map(|each| self.of(&each.names)) {
            for (_, keys, prefix) in SPECIAL {
                if let Some((address, Some((prefix, _)))) = values.special(keys, prefix) {
                    let names = Wildcard::classic(&format!("{prefix}*.>"));
                    queues.insert((prefix.to_owned(), address.to_owned()), names);
                }
            }
        }
        queues.into_iter().filter_map(|((_, address), names)| Some((names?, address))).collect()
    }
}

fn note(node: &Node, subject: String, values: &Values, plan: &mut Plan) {
    let is_default = |(key, value): (&&str, &String)| super::CATALOG.has_in_template(key, value);
    let mut differences = values.differences();
    if values.text("auto-create-queues") == Some("false") {
        differences.push("No user gets the configure permission for these queues.");
    }
    let outcome = if differences.is_empty() { Outcome::Same } else { Outcome::Changed };
    differences.insert(0, "It is merged into the policies of the matching queues.");
    node.note(plan, outcome, subject, differences.join(" ")).vendor_default =
        values.0.iter().all(is_default);
}
