//! Bridges with `${…}` in a key that release 0.5 takes literally.

use isthmus_model::{SettingKey, Table, Value};

use super::keys::Keys;
use crate::conversion::Origin;
use crate::{Action, Conversion};

const QUEUE: &str = "dest-queue";

/// The keys in which `${…}` means the same as in release 0.5.
const UNCHANGED: [&str; 8] = [
    "dest-exchange",
    "dest-exchange-key",
    "dest-topic",
    "dest-group",
    "dest-partition-key",
    "dest-deduplication-id",
    "filter",
    "src-selector",
];

fn has_variable(value: &Value) -> bool {
    match value {
        Value::List(items) => items.iter().any(has_variable),
        Value::Map(table) => {
            table.0.iter().any(|(name, value)| name.contains("${") || has_variable(value))
        }
        value => value.as_str().is_some_and(|text| text.contains("${")),
    }
}

/// Whether it is outside the password.
fn is_in_uri(value: &Value) -> bool {
    if let Value::List(uris) = value {
        return uris.iter().any(is_in_uri);
    }
    let Some((_, rest)) = value.as_str().and_then(|uri| uri.split_once("://")) else {
        return false;
    };
    let (login, place) = rest.rsplit_once('@').unwrap_or(("", rest));
    place.contains("${") || login.split(':').next().is_some_and(|user| user.contains("${"))
}

fn was_literal(key: &str, value: &Value) -> bool {
    match (key, value) {
        ("src-uri" | "dest-uri", _) => is_in_uri(value),
        ("set-headers", Value::Map(headers)) => headers.0.iter().any(|(name, value)| {
            name.contains("${") || value.as_str().is_none() && has_variable(value)
        }),
        _ if key.ends_with("secret-access-key") || key.ends_with("session-token") => false,
        _ => !UNCHANGED.contains(&key) && has_variable(value),
    }
}

/// What has changed for such a bridge. The names of a move are still literal, and release 0.5 has
/// no HTTP destination.
pub(super) fn effect(keys: Keys<'_>) -> Option<String> {
    if keys.has("migration") || keys.protocol("dest") == "http" {
        return None;
    }
    let literal = keys.all().filter(|(key, value)| was_literal(key, value));
    Some(match literal.map(|(key, _)| key.as_str()).min_by_key(|key| *key == QUEUE)? {
        QUEUE => format!(
            "`{QUEUE}` is now a template, which sends each message to the queue that it names. \
             Move the messages out of the queue with the literal name."
        ),
        key => format!(
            "`{key}` can no longer contain `${{…}}`, which was taken literally. Give it a fixed \
             value."
        ),
    })
}

/// Pauses the bridge `key` if it has such a variable. An imported bridge is paused anyway.
pub(super) fn pause(conversion: &mut Conversion, key: &SettingKey) {
    let Some(stored) = conversion.setting(key).cloned() else { return };
    let Some(keys) = Keys::of(key, &stored) else { return };
    let Some(detail) = effect(keys).filter(|_| conversion.origin != Origin::Document) else {
        return;
    };
    let detail = format!("{detail} Then resume the bridge, once all nodes are upgraded.");
    let mode = stored.get("mode").and_then(Value::as_str);
    if conversion.origin != Origin::Stored || matches!(mode, Some("paused" | "drained")) {
        return conversion.notify(keys.notice(Action::Review, &detail));
    }
    let mut paused = Table::clone(&stored);
    paused.merge(&Table(vec![("mode".to_owned(), Value::String("paused".to_owned()))]));
    conversion.set(key.clone(), paused);
    conversion.notify(keys.notice(Action::Pause, &detail));
}
