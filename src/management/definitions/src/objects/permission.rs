//! Permissions and topic permissions.

use isthmus_broker::Settings;
use isthmus_model::{SettingKey, SettingKind, Table, Value as ModelValue, json as convert};
use serde_json::Value;

/// All permissions for whose key `wanted` is true.
pub fn all(settings: &Settings, wanted: impl Fn(&SettingKey) -> bool) -> Vec<Value> {
    let wanted = settings.of_kind(SettingKind::Permission).filter(|(key, _)| wanted(key));
    wanted.map(|(key, table)| show(key, table)).collect()
}

/// One permission.
pub fn show(key: &SettingKey, table: &Table) -> Value {
    let mut shown = convert::object(table);
    shown["user"] = (*key.name).into();
    shown["vhost"] = (*key.vhost).into();
    shown
}

/// All topic permissions for whose key `wanted` is true, one for each exchange.
pub fn all_topics(settings: &Settings, wanted: impl Fn(&SettingKey) -> bool) -> Vec<Value> {
    let wanted = settings.of_kind(SettingKind::TopicPermission).filter(|(key, _)| wanted(key));
    wanted
        .flat_map(|(key, table)| table.0.iter().filter_map(|entry| show_topic(key, entry)))
        .collect()
}

/// The topic permission for one exchange, which is an entry of the setting `key`.
pub fn show_topic(key: &SettingKey, (exchange, patterns): &(String, ModelValue)) -> Option<Value> {
    let mut shown = Some(convert::json(patterns)).filter(Value::is_object)?;
    shown["user"] = (*key.name).into();
    shown["vhost"] = (*key.vhost).into();
    shown["exchange"] = exchange.as_str().into();
    Some(shown)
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
