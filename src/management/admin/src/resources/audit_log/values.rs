//! The old and new values of a change. Only those that cannot be secret are kept.

use isthmus_api::alerts::AlertTopic;
use isthmus_api::backup::BackupSchedule;
use isthmus_api::common::Object;
use isthmus_api::previews::ValueChange;
use isthmus_broker::{Definition, PAUSED};
use isthmus_definitions::objects::to_object;
use isthmus_model::{SettingKind, Table};
use serde_json::Value;

/// Every node keeps the entries in memory.
const VALUES_MAX: usize = 20;
const VALUE_BYTES_MAX: usize = 256;

/// A larger setting is not compared, because that happens in a turn.
const FIELDS_MAX: usize = 100;

/// The attributes of a queue that are bookkeeping, or have entries of their own.
fn is_noise(name: &str) -> bool {
    name.starts_with("amq.")
        || name.ends_with("Timestamp")
        || ["Policy", "MoveTasks"].contains(&name)
}

fn fields(definition: &Definition) -> Object {
    let of =
        |table: &Table| if table.0.len() > FIELDS_MAX { Object::new() } else { to_object(table) };
    match definition {
        Definition::Vhost(_) => Object::new(),
        Definition::Exchange { def, .. } => of(&def.arguments),
        Definition::Binding { def, .. } => of(&def.arguments),
        Definition::Queue { def, attributes, .. } => {
            let attributes = attributes.as_deref().map(of).unwrap_or_default().into_iter();
            of(&def.arguments).into_iter().chain(attributes.filter(|it| !is_noise(&it.0))).collect()
        }
        Definition::Setting { value, .. } => of(value),
    }
}

/// Whether the value of `field` may be shown. Bridges, subscriptions and the like contain URLs and
/// passwords.
fn is_shown(definition: &Definition, field: &str) -> bool {
    let Definition::Setting { key, .. } = definition else { return true };
    match key.kind {
        SettingKind::User => {
            matches!(field.split('.').next(), Some("tags" | "team" | "team_limits"))
        }
        SettingKind::Permission
        | SettingKind::TopicPermission
        | SettingKind::UserLimit
        | SettingKind::VhostLimit
        | SettingKind::VhostProperties
        | SettingKind::Policy
        | SettingKind::OperatorPolicy => true,
        SettingKind::GlobalParameter => {
            [AlertTopic::PARAMETER, BackupSchedule::PARAMETER].contains(&&*key.name)
        }
        _ => false,
    }
}

fn shortened(value: Value) -> Value {
    let mut text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    if text.len() <= VALUE_BYTES_MAX {
        return value;
    }
    text.truncate(text.floor_char_boundary(VALUE_BYTES_MAX));
    Value::String(text + "…")
}

pub(super) fn between(old: Option<&Definition>, new: Option<&Definition>) -> Vec<ValueChange> {
    let Some(definition) = new.or(old) else { return Vec::new() };
    // Their field names can be secret too, and they can be large.
    if matches!(definition, Definition::Setting { key, .. } if !is_shown(definition, "tags")
        && !matches!(key.kind, SettingKind::ComponentParameter | SettingKind::GlobalParameter))
    {
        return Vec::new();
    }
    let is_update = old.is_some() && new.is_some();
    let [old, new] = [old, new].map(|it| it.map(fields).unwrap_or_default());
    let kept = |ValueChange { mut field, old, new }| {
        field.truncate(field.floor_char_boundary(VALUE_BYTES_MAX));
        let change = ValueChange { field, old: old.map(shortened), new: new.map(shortened) };
        match is_shown(definition, &change.field) {
            true => Some(change),
            false => is_update.then(|| change.hidden()),
        }
    };
    ValueChange::between(&old, &new).into_iter().filter_map(kept).take(VALUES_MAX).collect()
}

/// `paused` or `resumed`, if the change is that.
pub(super) fn pausing(old: Option<&Definition>, new: Option<&Definition>) -> Option<&'static str> {
    let is_paused = |definition: &Definition| matches!(definition, Definition::Queue { attributes: Some(set), .. } if set.get(PAUSED).is_some());
    let (old, new) = (is_paused(old?), is_paused(new?));
    (old != new).then_some(if new { "paused" } else { "resumed" })
}
