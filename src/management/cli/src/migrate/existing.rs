//! Compares a plan's definitions with a broker's, so that `apply` replaces nothing unasked.

use std::collections::{BTreeMap, HashMap, HashSet};

use isthmus_api::field;
use isthmus_api::iam::IamUser;
use isthmus_api::previews::{Difference, DifferenceKind};
use isthmus_api::users::{Permission, TopicPermission, User};
use serde::Serialize;
use serde_json::{Map, Value, json};

/// The import itself reports those that exist with other properties, and changes only a queue's
/// attributes and tags.
const DECLARED: [&str; 3] = ["exchanges", QUEUES, "bindings"];
const QUEUES: &str = "queues";

/// What to import, and what is left alone.
#[derive(Default)]
pub(super) struct Selection<'p> {
    pub(super) import: Map<String, Value>,
    /// For each section, how many objects the broker has already.
    pub(super) existing: BTreeMap<&'p str, usize>,
    pub(super) kept: Vec<Kept<'p>>,
}

/// An object that stays as it is on the broker, although the plan may have it otherwise.
#[derive(Serialize)]
pub(super) struct Kept<'p> {
    pub(super) section: &'p str,
    pub(super) object: Map<String, Value>,
    pub(super) reason: Reason,
}

#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reason {
    /// It could lock out the user who runs the command.
    OwnLogin,
    /// Salted hashes do not tell whether two passwords are the same.
    Password,
    Differs,
}

/// `operator` is the user who runs the command.
pub(super) fn select<'p>(
    planned: &'p Map<String, Value>,
    exported: &Value,
    operator: &str,
    overwrites: bool,
) -> Selection<'p> {
    let mut selection = Selection::default();
    for (section, value) in planned {
        let Value::Array(objects) = value else {
            selection.import.insert(section.clone(), value.clone());
            continue;
        };
        let present = exported[section].as_array().into_iter().flatten();
        let present: HashMap<_, _> = present.map(|old| (key(section, old), old)).collect();
        let mut import = Vec::new();
        for object in objects {
            let old = present.get(&key(section, object));
            if old.is_some() {
                *selection.existing.entry(section).or_default() += 1;
            }
            let reason = match old {
                Some(old) if contains(old, object) => continue,
                _ if restricts(section, object, operator, old.is_some()) => Reason::OwnLogin,
                Some(_) if overwrites || DECLARED.contains(&section.as_str()) => {
                    import.push(object.clone());
                    continue;
                }
                Some(old) if section == "users" && has_same_access(old, object) => Reason::Password,
                Some(_) => Reason::Differs,
                None => {
                    import.push(object.clone());
                    continue;
                }
            };
            selection.kept.push(Kept { section, object: identity(section, object), reason });
        }
        selection.import.insert(section.clone(), import.into());
    }
    selection
}

impl Selection<'_> {
    /// The queues to import that have attributes or tags. Only the broker knows all their spellings
    /// and defaults, so it must compare them.
    pub(super) fn queues_with_attributes(&self) -> Vec<&Value> {
        let queues = self.import.get(QUEUES).and_then(Value::as_array).into_iter().flatten();
        queues.filter(|it| !it["attributes"].is_null() || !it["tags"].is_null()).collect()
    }

    /// Leaves alone the queues that the import would change.
    pub(super) fn keep_changed_queues(&mut self, differences: &[Difference]) {
        let Some(Value::Array(queues)) = self.import.get_mut(QUEUES) else { return };
        let changed = differences.iter().filter(|it| it.kind == DifferenceKind::Changed);
        let changed: HashSet<_> = changed.map(|it| key(QUEUES, &json!(it.object))).collect();
        for queue in queues.extract_if(.., |queue| changed.contains(&key(QUEUES, queue))) {
            let object = identity(QUEUES, &queue);
            self.kept.push(Kept { section: QUEUES, object, reason: Reason::Differs });
        }
    }
}

/// For each section, how many more objects `after` has than `before`.
pub(super) fn created<'e>(before: &Value, after: &'e Value) -> BTreeMap<&'e str, usize> {
    let count = |list: &Value| list.as_array().map_or(0, Vec::len);
    let sections = after.as_object().into_iter().flatten();
    let added =
        sections.map(|(name, list)| (&**name, count(list).saturating_sub(count(&before[name]))));
    added.filter(|(_, count)| *count > 0).collect()
}

/// Whether importing `object` could take something from `operator`.
fn restricts(section: &str, object: &Value, operator: &str, exists: bool) -> bool {
    match section {
        "users" => object[field!(User, name)] == operator,
        "iam_users" => object[field!(IamUser, name)] == operator,
        "topic_permissions" => object[field!(TopicPermission, user)] == operator,
        "permissions" => exists && object[field!(Permission, user)] == operator,
        _ => false,
    }
}

fn has_same_access(old: &Value, planned: &Value) -> bool {
    let tags = |user: &Value| {
        let mut tags: Vec<String> = match &user[field!(User, tags)] {
            Value::Array(tags) => tags.iter().filter_map(Value::as_str).map(Into::into).collect(),
            tags => tags.as_str().unwrap_or("").split(',').map(|tag| tag.trim().into()).collect(),
        };
        tags.retain(|tag| !tag.is_empty());
        tags.sort();
        tags
    };
    let is_local = |user: &Value| user[field!(User, loopback_only)] == true;
    tags(old) == tags(planned) && (!is_local(planned) || is_local(old))
}

/// The fields that name an object.
fn identity(section: &str, object: &Value) -> Map<String, Value> {
    let fields: &[&str] = match section {
        "permissions" | "topic_permissions" => &["vhost", "user", "exchange"],
        "bindings" => &["vhost", "source", "destination_type", "destination", "routing_key"],
        // Not the endpoint, which may be secret.
        "subscriptions" => &["vhost", "topic", "protocol", "id"],
        _ => &["vhost", "component", "platform", "application", "database", "table", "name", "id"],
    };
    fields.iter().filter_map(|name| Some(((*name).to_owned(), object.get(name)?.clone()))).collect()
}

fn key(section: &str, object: &Value) -> String {
    let mut fields = identity(section, object);
    match section {
        "bindings" if !is_empty(&object["arguments"]) => {
            fields.insert("arguments".to_owned(), object["arguments"].clone())
        }
        // A client that has subscribed first got another id.
        "subscriptions" => fields.insert("id".to_owned(), object["endpoint"].clone()),
        _ => None,
    };
    json!(fields).to_string()
}

/// Whether `old` has everything that `planned` has. An export adds defaults, and omits empty fields.
fn contains(old: &Value, planned: &Value) -> bool {
    match planned {
        Value::Object(fields) => fields.iter().all(|(name, value)| {
            // RabbitMQ exports these for a virtual host that has the defaults.
            matches!(
                (&**name, value.as_str()),
                ("default_queue_type", Some("undefined")) | ("description", Some(""))
            ) || contains(&old[name], value)
        }),
        _ => old == planned || is_empty(old) && is_empty(planned),
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        _ => false,
    }
}
