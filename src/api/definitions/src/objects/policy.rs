//! Policies and operator policies.

use isthmus_api::policies::Policy;
use isthmus_broker::Settings;
use isthmus_model::{SettingKey, SettingKind, Table, Value as Stored, json as convert};
use serde_json::{Map, Value};

use super::{text, to_object};

/// A policy as a setting, without what is in its key.
pub fn table(mut fields: Map<String, Value>) -> Table {
    fields.remove("vhost");
    fields.remove("name");
    convert::table(fields)
}

/// A stored policy, with its defaults.
pub fn show(key: &SettingKey, table: &Table) -> Policy {
    Policy {
        vhost: key.vhost.to_string(),
        name: key.name.to_string(),
        pattern: text(table, "pattern").unwrap_or_default(),
        apply_to: text(table, "apply-to").unwrap_or_else(|| "all".to_owned()),
        priority: table.get("priority").and_then(Stored::as_i64).unwrap_or_default(),
        definition: match table.get("definition") {
            Some(Stored::Map(definition)) => to_object(definition),
            _ => Map::new(),
        },
    }
}

/// All policies except operator policies, which are exported as parameters.
pub(crate) fn all(settings: &Settings) -> Vec<Policy> {
    settings.of_kind(SettingKind::Policy).map(|(key, table)| show(key, table)).collect()
}
