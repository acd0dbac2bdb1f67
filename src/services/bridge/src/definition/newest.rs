//! What a node with release 0.5 cannot run.
//!
//! Such a node would stop the bridge whenever it leads, because it refuses unknown protocols, keys
//! and variables. It would ignore an unknown URI option, take a template in an address literally,
//! and show the secrets of an HTTP destination.

use isthmus_model::{Table, Value};

use super::keys::is_unset;

const KEYS: [&str; 4] = ["keep-fields", "remove-fields", "rename-fields", "dest-rate"];
const VARIABLES: [&str; 3] = ["${body.", "${reply_to}", "${correlation_id}"];

/// Addresses that had no templates.
const ADDRESSES: [&str; 2] = ["dest-queue", "dest-address"];

/// Whether a text in `value` has `part`.
fn contains(value: &Value, part: &str) -> bool {
    match value {
        Value::List(items) => items.iter().any(|item| contains(item, part)),
        Value::Map(Table(entries)) => entries.iter().any(|(_, item)| contains(item, part)),
        _ => value.as_str().is_some_and(|text| text.contains(part)),
    }
}

/// Names the first thing in the definition `value` that needs format 7.
pub fn needs_newest_format(value: &Value) -> Option<String> {
    let Value::Map(Table(keys)) = value else { return None };
    keys.iter().filter(|(_, value)| !is_unset(value)).find_map(|(key, value)| {
        let key = key.as_str();
        let variable = VARIABLES.iter().find(|variable| contains(value, variable));
        let has_alpn = || contains(value, "?alpn=") || contains(value, "&alpn=");
        let what = match variable {
            _ if key == "dest-protocol" && value.as_str() == Some("http") => {
                "an HTTP destination".to_owned()
            }
            _ if KEYS.contains(&key) => format!("the key '{key}'"),
            _ if ADDRESSES.contains(&key) && contains(value, "${") => {
                format!("a template in '{key}'")
            }
            _ if key.ends_with("-uri") && has_alpn() => "the URI option 'alpn'".to_owned(),
            Some(variable) => {
                format!("the variable '{}'", variable.trim_matches(['$', '{', '.', '}']))
            }
            None => return None,
        };
        Some(format!("a bridge with {what}"))
    })
}
