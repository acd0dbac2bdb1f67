//! Permissions and topic permissions.

use isthmus_api::users::{Permission, TopicPermission};
use isthmus_auth::TopicFilters;
use isthmus_broker::Settings;
use isthmus_model::{SettingKey, SettingKind, Table, Value as ModelValue};

use super::text;

pub(crate) fn all(settings: &Settings) -> Vec<Permission> {
    settings.of_kind(SettingKind::Permission).map(|(key, table)| show(key, table)).collect()
}

/// One permission.
pub fn show(key: &SettingKey, table: &Table) -> Permission {
    let [configure, write, read] =
        ["configure", "write", "read"].map(|field| text(table, field).unwrap_or_default());
    let TopicFilters { publish, subscribe, exchange } =
        TopicFilters::read(table).unwrap_or_default();
    let (user, vhost) = (key.name.to_string(), key.vhost.to_string());
    Permission { user, vhost, configure, write, read, publish, subscribe, topic_exchange: exchange }
}

/// All topic permissions, one for each exchange.
pub(crate) fn all_topics(settings: &Settings) -> Vec<TopicPermission> {
    let all = settings.of_kind(SettingKind::TopicPermission);
    all.flat_map(|(key, table)| table.0.iter().map(|entry| show_topic(key, entry))).collect()
}

/// The topic permission for one exchange, which is an entry of the setting `key`.
pub fn show_topic(
    key: &SettingKey,
    (exchange, patterns): &(String, ModelValue),
) -> TopicPermission {
    let [write, read] = ["write", "read"].map(|field| match patterns {
        ModelValue::Map(patterns) => text(patterns, field).unwrap_or_default(),
        _ => String::new(),
    });
    let (user, vhost) = (key.name.to_string(), key.vhost.to_string());
    TopicPermission { user, vhost, exchange: exchange.clone(), write, read }
}

/// Topic permissions with one exchange's entry added or replaced.
pub fn with_topic(before: Option<&Table>, entry: (String, ModelValue)) -> Option<Table> {
    let mut table = without_topic(before, &entry.0).unwrap_or_default();
    table.0.push(entry);
    Some(table)
}

/// Topic permissions without one exchange's entry; `None` if none are left.
pub fn without_topic(before: Option<&Table>, exchange: &str) -> Option<Table> {
    let mut entries = before?.0.clone();
    entries.retain(|(name, _)| name != exchange);
    (!entries.is_empty()).then_some(Table(entries))
}
