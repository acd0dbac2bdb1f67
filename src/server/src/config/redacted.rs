//! The configuration as support bundles show it.

use isthmus_api::diagnostics::{REDACTED, redact_text};
use serde_json::{Map, Value as Json};

use super::keys::Keys;
use super::sources::Entry;
use super::structured::given;
use super::value::Value;

/// Settings without a default whose values are not secret. So are all in `[listeners]`.
const PUBLIC: [&str; 8] = [
    "amqp.event_exchange_vhost",
    "cluster.nodes",
    "encryption.source",
    "mesh.name",
    "mqtt.vhost",
    "openwire.vhost",
    "stomp.vhost",
    "stream.advertised_host",
];

/// The settings that a source has changed, by key.
pub(super) fn settings(keys: &Keys, entries: &[Entry]) -> Map<String, Json> {
    let changed = keys.iter().filter_map(|key| {
        let value = &entries.iter().rfind(|entry| entry.key == key.path)?.value;
        let default = given(&key.default).ok()?;
        (*value != default).then(|| (key.path.clone(), show(value, is_public(&key.path, &default))))
    });
    changed.collect()
}

/// A secret has no default. So a new setting without one is redacted until it is listed.
fn is_public(key: &str, default: &Value) -> bool {
    let has_default = match default {
        Value::Text(text) => !text.is_empty(),
        Value::List(items) => !items.is_empty(),
        Value::Integer(_) | Value::Fraction(_) | Value::Boolean(_) => true,
        Value::Table(_) | Value::Other(_) | Value::Given(_) => false,
    };
    let may_hold_login = key.ends_with("credentials") || key.ends_with("url");
    has_default && !may_hold_login || key.starts_with("listeners.") || PUBLIC.contains(&key)
}

fn show(value: &Value, is_public: bool) -> Json {
    match value {
        Value::Text(text) | Value::Given(text) if is_public && !text.contains("://") => {
            text.as_str().into()
        }
        Value::Text(text) | Value::Given(text) => redact_text(text).into(),
        Value::List(items) => items.iter().map(|item| show(item, is_public)).collect(),
        Value::Integer(number) if is_public => (*number).into(),
        Value::Fraction(number) if is_public => (*number).into(),
        Value::Boolean(flag) => (*flag).into(),
        Value::Table(fields) if is_public => {
            fields.iter().map(|(name, value)| (name.clone(), show(value, true))).collect()
        }
        _ => REDACTED.into(),
    }
}
