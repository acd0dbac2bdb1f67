//! The one form in which an entry of a document and one of an export can be compared. Entries are
//! read by the code that imports them, so an omitted default or another spelling is no difference.

use isthmus_api::common::Object;
use isthmus_auth::{Directory, Permission, TopicFilters};
use isthmus_broker::{Settings, secrets};
use isthmus_model::{SettingKey, SettingKind};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::objects::{binding, exchange, iam, parameter, permission, policy, query, queue, vhost};
use crate::{RESERVED_PREFIX, unsupported};

const QUEUE_TYPE: &str = "x-queue-type";

fn text<'e>(entry: &'e Value, field: &str) -> &'e str {
    entry[field].as_str().unwrap_or_default()
}

/// Whether an import skips the entry anyway.
pub(super) fn is_skipped(section: &str, entry: &Value) -> bool {
    let name = text(entry, "name");
    match section {
        _ if !entry.is_object() => true,
        "exchanges" | "queues" => name.is_empty() || name.starts_with(RESERVED_PREFIX),
        "bindings" => text(entry, "source").is_empty(),
        "global_parameters" => unsupported::is_of_exported_cluster(name, &entry["value"]),
        _ => false,
    }
}

/// The entry that an export would have after the import of `entry`, without the attributes of a queue.
/// `None` if it is compared as it is written: because it has one spelling, or is invalid.
pub(super) fn imported(section: &str, entry: &Value, settings: &Settings) -> Option<Value> {
    let (vhost, name) = (text(entry, "vhost"), text(entry, "name"));
    Some(match section {
        "vhosts" => {
            let before = settings.get(&vhost::key(name)).map(|table| &**table);
            let after = vhost::merged(name, before, entry.as_object()?).ok()?;
            json!(vhost::show(name, after.as_ref()))
        }
        "iam_users" | "iam_roles" => {
            let key = match section {
                "iam_users" => SettingKey::global(SettingKind::IdentityPolicy, name),
                _ => SettingKey::of_vhost(SettingKind::Role, vhost, name),
            };
            iam::to_json(&key, &isthmus_auth::iam::table(&key, entry, &Directory::default()).ok()?)
        }
        "permissions" => {
            let key = SettingKey::of_vhost(SettingKind::Permission, vhost, text(entry, "user"));
            let [publish, subscribe] =
                ["publish", "subscribe"].map(|it| Vec::deserialize(&entry[it]).unwrap_or_default());
            let exchange = entry["topic_exchange"].as_str().map(str::to_owned);
            let [configure, write, read] = ["configure", "write", "read"].map(|it| text(entry, it));
            let table = Permission::table(configure, write, read);
            json!(permission::show(
                &key,
                &TopicFilters { publish, subscribe, exchange }.add_to(table)
            ))
        }
        "parameters" => imported_parameter(entry, settings)?,
        "policies" => {
            let key = SettingKey::of_vhost(SettingKind::Policy, vhost, name);
            json!(policy::show(&key, &policy::table(entry.as_object()?.clone())))
        }
        "exchanges" => {
            let def = exchange::definition(name.into(), Deserialize::deserialize(entry).ok()?);
            exchange::to_json(vhost, &def.ok()?)
        }
        "queues" => {
            let def = queue::definition(name.into(), vhost, Deserialize::deserialize(entry).ok()?);
            queue::to_json(vhost, &def.ok()?)
        }
        "bindings" => {
            let [source, kind, name] =
                ["source", "destination_type", "destination"].map(|it| text(entry, it));
            let body = Deserialize::deserialize(entry).ok()?;
            binding::to_json(vhost, &binding::definition(source, kind, name, body)?)
        }
        _ => return None,
    })
}

fn imported_parameter(entry: &Value, settings: &Settings) -> Option<Value> {
    let (mut result, name) = (entry.clone(), text(entry, "name"));
    match text(entry, "component") {
        "vhost-limits" => result["name"] = "limits".into(),
        query::COMPONENT => {
            let key = SettingKey::parameter(text(entry, "vhost"), query::COMPONENT, name);
            let before = settings.get(&key).map(|table| &**table);
            let after = query::import(name, entry[parameter::VALUE].clone(), before).ok()?;
            result[parameter::VALUE] = parameter::value_of(after.as_ref().or(before)?);
        }
        _ => return None,
    }
    Some(result)
}

/// Removes what has no effect from the broker's entry and the document's, and the fields that an
/// import leaves as they are because the document omits them. `queue_type` gives the default type of
/// a virtual host after the import.
pub(super) fn align<'t>(
    section: &str,
    old: &mut Object,
    new: &mut Object,
    queue_type: impl FnOnce(&str) -> Option<&'t str>,
) {
    match section {
        "queues" => {
            let vhost = old.get("vhost").and_then(Value::as_str).unwrap_or_default();
            let default = queue_type(vhost);
            // A queue without a type has the default one, or is the classic queue that exists.
            let implied = default.filter(|_| argument(new, QUEUE_TYPE).is_none());
            for queue in [&mut *old, &mut *new] {
                let kind = argument(queue, QUEUE_TYPE).and_then(Value::as_str);
                if (kind == Some("classic") || kind == implied)
                    && let Some(Value::Object(arguments)) = queue.get_mut("arguments")
                {
                    arguments.remove(QUEUE_TYPE);
                }
            }
        }
        "vhosts" => drop(new.remove("metadata")),
        _ => {}
    }
    for object in [&mut *old, &mut *new] {
        if let Some(Value::Object(attributes)) = object.get_mut("attributes") {
            attributes.retain(|name, _| !name.ends_with("Timestamp"));
            attributes.values_mut().for_each(parse_policy);
        }
        if let Some(Value::Array(tags)) = object.get_mut("tags") {
            tags.sort_by_cached_key(Value::to_string);
        }
        object.values_mut().filter(|it| **it == json!([])).for_each(|it| *it = Value::Null);
    }
    // Exports omit these if they are empty.
    let is_optional = |field: &str| {
        matches!(
            (section, field),
            ("queues", "attributes" | "tags") | ("users", "team" | "team_limits")
        )
    };
    let is_complete = crate::aws::SECTIONS.contains(&section)
        || matches!(section, "iam_users" | "iam_roles" | "permissions");
    if !is_complete {
        old.retain(|field, _| new.contains_key(field));
        new.retain(|field, _| old.contains_key(field) || is_optional(field));
    }
}

fn argument<'o>(queue: &'o Object, name: &str) -> Option<&'o Value> {
    queue.get("arguments")?.get(name)
}

/// A policy is JSON within a string. Its layout is no difference, and a change names the field.
fn parse_policy(value: &mut Value) {
    if let Some(text) = value.as_str().filter(|text| text.trim_start().starts_with('{'))
        && let Ok(parsed) = serde_json::from_str::<Value>(text)
    {
        *value = parsed;
    }
}

/// Removes the fields of a user that an import treats as omitted, and makes a list of its tags.
pub(super) fn align_user(user: &mut Object) {
    user.retain(|field, value| field == "tags" || !value.is_null() && value != secrets::MASK);
    if !user.contains_key("password_hash") {
        user.remove("hashing_algorithm");
        // An import removes the password.
        if user.get("password").is_some_and(|it| it == "") {
            user.insert("password_hash".to_owned(), "".into());
        }
    }
    if let Some(team) = user.get_mut("team").filter(|team| **team == "") {
        *team = Value::Null;
    }
    if let Some(tags) = user.get_mut("tags")
        && let Some(text) = tags.as_str()
    {
        *tags = text.split(',').map(str::trim).filter(|it| !it.is_empty()).collect();
    }
}
