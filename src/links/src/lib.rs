//! Finds the settings of bridges and federation upstreams that would have no effect.
//!
//! The broker refuses them. Earlier releases and other brokers ignored them, so upgrades and
//! migration plans remove them.

mod uri;
pub mod variables;

use std::fmt;

use isthmus_model::{Table, Value};

pub use self::uri::{Protocol, clean_uri};

/// Keys that have an effect only if another key is set, and the problem without it.
const DEPENDENT_KEYS: [(&str, &str, &str); 3] = [
    ("src-exchange-key", "src-exchange", "has no effect without a source exchange"),
    ("src-predeclared", "src-queue", "has no effect without a source queue"),
    ("dest-queue-args", "dest-queue", "has no effect without a destination queue"),
];

/// Keys that add headers or properties.
const HEADER_KEYS: [&str; 7] = [
    "set-headers",
    "dest-add-forward-headers",
    "dest-add-timestamp-header",
    "dest-publish-properties",
    "dest-properties",
    "dest-application-properties",
    "dest-message-annotations",
];

/// A setting that has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ignored {
    /// The key that has it, as a parameter spells it.
    pub key: String,
    /// What is wrong. It never quotes a password.
    pub problem: String,
}

impl fmt::Display for Ignored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` {}", self.key, self.problem)
    }
}

/// Removes what has no effect from the value of a parameter of `component`, and returns it.
pub fn clean(component: &str, definition: &mut Table) -> Vec<Ignored> {
    let mut cleaner = Cleaner { definition, ignored: Vec::new() };
    match component {
        "shovel" => cleaner.bridge(),
        "federation-upstream" => cleaner.uris("uri", Protocol::Amqp091),
        _ => {}
    }
    cleaner.ignored
}

struct Cleaner<'d> {
    definition: &'d mut Table,
    ignored: Vec<Ignored>,
}

impl Cleaner<'_> {
    fn bridge(&mut self) {
        for (key, needed, problem) in DEPENDENT_KEYS {
            if !self.has(needed) {
                self.remove(key, problem);
            }
        }
        if self.has("dest-queue") {
            self.remove("dest-exchange-key", "has no effect with a destination queue");
        }
        if self.text("dest-version") == Some("3.1.1") {
            for key in HEADER_KEYS {
                self.remove(key, "has no effect, because MQTT 3.1.1 has no headers or properties");
            }
        }
        for end in ["src", "dest"] {
            let protocol = match self.text(&format!("{end}-protocol")).unwrap_or("amqp091") {
                "local" => Protocol::Local,
                "amqp091" => Protocol::Amqp091,
                "amqp10" => Protocol::Amqp10,
                "mqtt" => Protocol::Mqtt,
                "openwire" => Protocol::OpenWire,
                "sqs" | "sns" | "kinesis" | "lambda" => Protocol::Aws,
                _ => continue,
            };
            self.uris(&format!("{end}-uri"), protocol);
        }
        self.uris("migration-management-uri", Protocol::Management);
        let is_endpoint =
            |key: &&String| key.ends_with("aws-endpoint") || key.ends_with("aws-s3-endpoint");
        let keys = self.definition.0.iter().map(|(key, _)| key);
        for key in Vec::from_iter(keys.filter(is_endpoint).cloned()) {
            self.uris(&key, Protocol::Aws);
        }
    }

    fn text(&self, key: &str) -> Option<&str> {
        self.definition.get(key)?.as_str().filter(|text| !text.is_empty())
    }

    fn has(&self, key: &str) -> bool {
        self.definition.get(key).is_some_and(|value| !is_unset(value))
    }

    fn remove(&mut self, key: &str, problem: &str) {
        if self.has(key) {
            self.definition.0.retain(|(name, _)| name != key);
            self.ignored.push(Ignored { key: key.to_owned(), problem: problem.to_owned() });
        }
    }

    fn uris(&mut self, key: &str, protocol: Protocol) {
        let Some((_, value)) = self.definition.0.iter_mut().find(|(name, _)| name == key) else {
            return;
        };
        let mut problems = Vec::new();
        let uris = match value {
            Value::List(uris) => {
                if protocol == Protocol::Aws && uris.len() > 1 {
                    uris.drain(..uris.len() - 1);
                    problems.push("has several addresses, but only one can be used".to_owned());
                }
                uris.as_mut_slice()
            }
            one => std::slice::from_mut(one),
        };
        for uri in uris {
            if let Value::String(uri) = uri {
                problems.extend(clean_uri(protocol, uri));
            }
        }
        problems.dedup();
        let ignored = |problem| Ignored { key: key.to_owned(), problem };
        self.ignored.extend(problems.into_iter().map(ignored));
    }
}

/// Whether `value` is what tools write for a field that their user has left out.
pub fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::List(items) => items.is_empty(),
        Value::Map(table) => table.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(pairs: &str) -> Table {
        let pairs = pairs.split(' ').filter_map(|pair| pair.split_once('='));
        Table(pairs.map(|(key, value)| (key.to_owned(), Value::String(value.into()))).collect())
    }

    #[test]
    fn only_what_has_no_effect_is_removed() {
        for (kept, ignored) in [
            ("src-queue=a src-predeclared=1 dest-exchange-key=k", "src-exchange-key=k"),
            ("src-exchange=a src-exchange-key=k", "src-predeclared=1"),
            ("src-queue=a src-exchange-key= dest-queue=b", "dest-exchange-key=k"),
            ("dest-protocol=mqtt dest-version=3.1.1 remove-headers=a", "set-headers=a"),
        ] {
            let mut definition = table(&format!("{kept} {ignored}"));
            assert_eq!(clean("shovel", &mut definition).len(), 1, "{ignored}");
            assert_eq!(definition, table(kept));
            assert_eq!(clean("shovel", &mut definition), []);
        }
    }
}
