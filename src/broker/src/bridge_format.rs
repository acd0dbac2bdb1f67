//! The bridges that a node with release 0.5 cannot run.
//!
//! Such a node would stop the bridge whenever it leads, because it refuses unknown protocols, keys
//! and variables. It would ignore an unknown URI option, take a template in an address literally,
//! and show the secrets of an HTTP destination.

use isthmus_model::{CommandError, Table, Value};

use crate::Broker;

const KEYS: [&str; 4] = ["keep-fields", "remove-fields", "rename-fields", "dest-rate"];
const VARIABLES: [&str; 3] = ["${body", "${reply_to}", "${correlation_id}"];

/// Whether a text in `value` has `part`.
fn contains(value: &Value, part: &str) -> bool {
    match value {
        Value::List(items) => items.iter().any(|item| contains(item, part)),
        Value::Map(Table(entries)) => entries.iter().any(|(_, item)| contains(item, part)),
        _ => value.as_str().is_some_and(|text| text.contains(part)),
    }
}

/// Names the first thing in the definition `value` that needs format 7.
fn needs_newest_format(value: &Value) -> Option<String> {
    let Value::Map(Table(keys)) = value else { return None };
    // The names of a move are literal in both releases.
    let is_move = keys.iter().any(|(key, _)| key == "migration");
    keys.iter().filter(|(_, value)| *value != Value::Null && value.as_str() != Some("")).find_map(
        |(key, value)| {
            let key = key.as_str();
            let variable = VARIABLES.iter().find(|variable| contains(value, variable));
            let has_alpn = || contains(value, "?alpn=") || contains(value, "&alpn=");
            let what = match variable {
                _ if key == "dest-protocol" && value.as_str() == Some("http") => {
                    "an HTTP destination".to_owned()
                }
                _ if KEYS.contains(&key) => format!("the key '{key}'"),
                _ if key == "dest-queue" && !is_move && contains(value, "${") => {
                    format!("a template in '{key}'")
                }
                _ if key.ends_with("-uri") && has_alpn() => "the URI option 'alpn'".to_owned(),
                Some(variable) => {
                    format!("the variable '{}'", variable.trim_matches(['$', '{', '}']))
                }
                None => return None,
            };
            Some(format!("a bridge with {what}"))
        },
    )
}

impl Broker {
    /// Checks that every member of the cluster can run a bridge with the definition `value`.
    ///
    /// # Errors
    /// As [`Broker::check_newest_format`].
    pub fn check_bridge_format(&self, value: &Value) -> Result<(), CommandError> {
        needs_newest_format(value).map_or(Ok(()), |what| self.check_newest_format(&what))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_release_0_5_lacks_needs_the_newest_format() {
        let is_new = |key: &str, text: &str| {
            let keys = Table(vec![(key.to_owned(), Value::String(text.to_owned()))]);
            needs_newest_format(&Value::Map(keys)).is_some()
        };
        assert!(is_new("dest-protocol", "http") && !is_new("dest-protocol", "sqs"));
        assert!(is_new("dest-rate", "5") && !is_new("dest-rate", ""));
        assert!(is_new("dest-group", "${body.a}") && !is_new("dest-group", "${header.a}"));
        assert!(is_new("dest-queue", "${header.a}") && !is_new("dest-queue", "a"));
        assert!(is_new("src-uri", "mqtts://a?alpn=b") && !is_new("src-uri", "mqtts://a"));
    }
}
