//! Bridges with `${…}` in a key that release 0.5 takes literally.

use isthmus_links::variables::{has_literal_variable, has_variable, uri_parts_with_variables};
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

fn was_literal(key: &str, value: &Value) -> bool {
    match (key, value) {
        ("src-uri" | "dest-uri", _) => !uri_parts_with_variables(value).is_empty(),
        ("set-headers", Value::Map(headers)) => has_literal_variable(headers),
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
