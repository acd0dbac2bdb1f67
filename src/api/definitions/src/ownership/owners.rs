//! Where settings store the user with whose permissions they act. Add each new kind here.

use isthmus_api::users::OwnedObject;
use isthmus_broker::Settings;
use isthmus_model::{SettingKey, SettingKind, Table, Value};

use super::fields::{Replace, in_json, in_table};
use crate::objects::parameter::{BRIDGE_COMPONENT, OWNER, VALUE, is_federation};
use crate::objects::query;

/// The kinds that keep a deleted owner. SNS subscriptions lose theirs at the deletion.
pub(super) const KINDS: [SettingKind; 4] = [
    SettingKind::Parameter,
    SettingKind::ComponentParameter,
    SettingKind::DeliveryStream,
    SettingKind::PlatformApplication,
];

/// The users in a stored caller of the AWS services: the signer, and who assumed the role.
const AWS_CALLER: &[&[&str]] = &[&["user"], &["assumed", "by"]];

/// The same in a delivery stream.
const SOURCE_OWNER: &[&[&str]] =
    &[&["source", "owner", "user"], &["source", "owner", "assumed", "by"]];

/// Whether a setting, such as a bridge, acts with the permissions of the internal user `user`.
pub fn acts_as(key: &SettingKey, table: &Table, user: &str) -> bool {
    renamed(key, table, &|owner| (owner == user).then(String::new)).is_some()
}

/// The objects that stop if the internal user `user` is deleted.
pub fn owned_by(settings: &Settings, user: &str) -> Vec<OwnedObject> {
    let kinds = KINDS.into_iter().chain([SettingKind::Subscription]);
    let all = kinds.flat_map(|kind| settings.of_kind(kind));
    all.filter(|(key, table)| acts_as(key, table, user)).map(|(key, _)| describe(key)).collect()
}

pub(super) fn describe(key: &SettingKey) -> OwnedObject {
    let (component, name) = key.component_and_name().unwrap_or(("", &*key.name));
    let kind = match (key.kind, component) {
        (SettingKind::Subscription, _) => "SNS subscription",
        (SettingKind::PlatformApplication, _) => "platform application events",
        (SettingKind::DeliveryStream, _) => "delivery stream",
        (SettingKind::Parameter, _) => "migration",
        (_, BRIDGE_COMPONENT) => "bridge",
        (_, other) => other,
    };
    OwnedObject { kind: kind.to_owned(), vhost: key.vhost.to_string(), name: name.to_owned() }
}

/// The setting with its owner renamed; `None` if nothing changes.
pub(super) fn renamed(key: &SettingKey, table: &Table, rename: Replace<'_>) -> Option<Table> {
    let json = |field: &str, paths: &[&[&str]]| {
        in_table(table, &[field], &|text| {
            Some(in_json(&serde_json::from_str(text).ok()?, paths, rename)?.to_string())
        })
    };
    match key.kind {
        SettingKind::Parameter if &*key.name == "migration" => in_table(table, &[OWNER], rename),
        SettingKind::Subscription => json("subscriber", AWS_CALLER),
        SettingKind::PlatformApplication => json(OWNER, AWS_CALLER),
        SettingKind::DeliveryStream => json("json", SOURCE_OWNER),
        _ => match (key.component_and_name()?.0, table.get(VALUE)?) {
            (query::COMPONENT, Value::Map(query))
                if query.get("owner_is_external") != Some(&Value::Bool(true)) =>
            {
                in_table(table, &[VALUE, OWNER], rename)
            }
            (component, _) if component == BRIDGE_COMPONENT || is_federation(component) => {
                in_table(table, &[OWNER], rename)
            }
            _ => None,
        },
    }
}
