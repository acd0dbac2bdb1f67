//! Policies and operator policies.

use isthmus_broker::Settings;
use isthmus_model::{SettingKey, SettingKind, Table, json as convert};
use serde_json::{Map, Value};

/// A policy as a setting, without what is in its key.
pub fn table(mut fields: Map<String, Value>) -> Table {
    fields.remove("vhost");
    fields.remove("name");
    convert::table(fields)
}

/// A stored policy as JSON.
pub fn to_json(key: &SettingKey, table: &Table) -> Value {
    let mut policy = convert::object(table);
    policy["vhost"] = (*key.vhost).into();
    policy["name"] = (*key.name).into();
    for (field, default) in [("apply-to", Value::from("all")), ("priority", 0.into())] {
        if policy.get(field).is_none() {
            policy[field] = default;
        }
    }
    policy
}

/// All policies of a kind.
pub(crate) fn all(settings: &Settings, kind: SettingKind) -> Vec<Value> {
    settings.of_kind(kind).map(|(key, table)| to_json(key, table)).collect()
}
