//! Compares a document with the broker: what an import would do, and what has drifted.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use isthmus_api::common::Object;
use isthmus_api::definitions::{identity, sections};
use isthmus_api::previews::{
    ConversionAction, Difference, DifferenceKind, ImportConversion, ImportPreview, ValueChange,
};
use isthmus_auth::{HashMemory, Hashing, PasswordHash};
use serde_json::{Value, json};

use crate::definitions::blocking;
use crate::lockouts::Lockouts;
use crate::objects::{parameter, query};
use crate::preview::accepted_policy;
use crate::{Action, Definitions, Document, Error, Notice, Plan, RESERVED_PREFIX, unsupported};

/// The sections whose values cannot contain a secret.
const SHOWN: [&str; 7] =
    ["vhosts", "permissions", "topic_permissions", "policies", "exchanges", "queues", "bindings"];

/// What an omitted field means. Others keep the broker's value, and are not compared.
fn defaults(section: &str) -> Value {
    match section {
        "queues" => json!({ "durable": true, "auto_delete": false, "arguments": {} }),
        "exchanges" => {
            json!({ "durable": true, "auto_delete": false, "internal": false, "arguments": {} })
        }
        "bindings" => json!({ "routing_key": "", "arguments": {} }),
        "policies" => json!({ "apply-to": "all", "priority": 0 }),
        "permissions" => json!({ "publish": [], "subscribe": [], "topic_exchange": null }),
        "iam_users" => json!({ "vhost": null, "policies": null, "tags": null }),
        "iam_roles" => {
            json!({ "user": null, "max_session_duration": null, "policies": null, "tags": null })
        }
        "topics" => json!({ "attributes": null, "tags": null }),
        "subscriptions" | "platform_applications" | "sms" => json!({ "attributes": null }),
        _ => json!({}),
    }
}

/// An object in the one form that can be compared; `None` if an import skips it anyway.
fn normalized(section: &str, entry: &Value, vhost: Option<&str>) -> Option<Object> {
    let mut object = entry.as_object()?.clone();
    let text = |field| entry[field].as_str().unwrap_or_default();
    let is_skipped = match section {
        "exchanges" | "queues" => {
            text("name").is_empty() || text("name").starts_with(RESERVED_PREFIX)
        }
        "bindings" => text("source").is_empty(),
        "global_parameters" => unsupported::is_of_exported_cluster(text("name"), &entry["value"]),
        _ => false,
    };
    object.extend(vhost.map(|vhost| ("vhost".to_owned(), vhost.into())));
    for (field, default) in defaults(section).as_object()? {
        let value = object.entry(field).or_insert(Value::Null);
        if value.is_null() || *value == json!([]) {
            *value = default.clone();
        }
    }
    if section == "users" {
        if let Some(tags @ Value::Null) = object.get_mut("tags") {
            *tags = json!([]);
        }
        if entry["password_hash"].is_null() {
            object.retain(|field, _| field != "password_hash" && field != "hashing_algorithm");
            // An import removes the password.
            if entry["password"] == "" {
                object.insert("password_hash".to_owned(), "".into());
            }
        }
    }
    if text("component") == query::COMPONENT
        && let Some(Value::Object(value)) = object.get_mut("value")
    {
        // The conversion of an old query adds it, and no export has it.
        value.remove(query::REVIEW);
    }
    if let Some(Value::Object(arguments)) = object.get_mut("arguments") {
        arguments.retain(|name, value| name != "x-queue-type" || value != "classic");
    }
    if let Some(Value::Object(attributes)) = object.get_mut("attributes") {
        attributes.retain(|name, _| !name.ends_with("Timestamp"));
    }
    if let Some(tags) = object.get_mut("tags").filter(|_| matches!(section, "users" | "vhosts")) {
        let mut list: Vec<&str> = match &*tags {
            Value::String(text) => {
                text.split(',').map(str::trim).filter(|it| !it.is_empty()).collect()
            }
            other => other.as_array()?.iter().filter_map(Value::as_str).collect(),
        };
        list.sort_unstable();
        *tags = json!(list);
    }
    (!is_skipped).then_some(object)
}

fn by_identity(
    document: &Document,
    section: &str,
    vhost: Option<&str>,
) -> BTreeMap<String, (Object, Object)> {
    let keyed = |entry: &Value| {
        let object = normalized(section, entry, vhost)?;
        let mut id = identity(section, &Value::Object(object.clone()));
        if section == "bindings" && object["arguments"] != json!({}) {
            id.insert("arguments".to_owned(), object["arguments"].clone());
        }
        Some((json!(id).to_string(), (id, object)))
    };
    document.section(section).iter().filter_map(keyed).collect()
}

fn password_hash(user: &Object) -> Option<PasswordHash> {
    let algorithm = user.get("hashing_algorithm").and_then(Value::as_str);
    PasswordHash::read(user.get("password_hash")?.as_str()?, algorithm).ok()
}

/// Compares the passwords of a document's users with those of the broker.
struct Passwords {
    hashing: Hashing,
    memory: HashMemory,
    /// The users whose hashes cannot be compared.
    unchecked: Vec<String>,
}

impl Passwords {
    /// Leaves both users with fields that are equal unless the password changes.
    fn compare(&mut self, old: &mut Object, new: &mut Object) {
        let Some(before) = password_hash(old) else { return };
        if let Some(plain) = new.get("password").and_then(Value::as_str).filter(|it| !it.is_empty())
        {
            if self.hashing.verify(plain.as_bytes(), Some(&before), &mut self.memory).is_err() {
                old.insert("password".to_owned(), "".into());
            }
        } else if let Some(after) = password_hash(new) {
            // The broker replaces an imported hash at the next login.
            let is_rehashed =
                matches!((&before, &after), (PasswordHash::Argon2id(_), PasswordHash::Imported(_)));
            if is_rehashed {
                self.unchecked.extend(new.get("name").and_then(Value::as_str).map(str::to_owned));
            }
            if is_rehashed || before == after {
                new.remove("password_hash");
            }
            new.remove("hashing_algorithm");
        }
    }
}

/// A mask is no difference if the import would keep the secret.
fn add_kept_secrets(old: &Object, new: &mut Object) -> Option<()> {
    let [before, value] = [old, &*new].map(|it| it.get(parameter::VALUE).cloned());
    let value = parameter::completed(new.get("component")?.as_str()?, value?, before?).ok()?;
    new.insert(parameter::VALUE.to_owned(), value);
    Some(())
}

fn changed_values(
    section: &str,
    mut old: Object,
    mut new: Object,
    passwords: &mut Passwords,
) -> Vec<ValueChange> {
    if section == "users" {
        passwords.compare(&mut old, &mut new);
    } else if section == "parameters" {
        add_kept_secrets(&old, &mut new);
    }
    old.retain(|field, _| new.contains_key(field));
    new.retain(|field, _| old.contains_key(field));
    let is_limit = |name| new.get("component").is_some_and(|component| component == name);
    let is_shown =
        SHOWN.contains(&section) || is_limit("operator_policy") || is_limit("vhost-limits");
    let shown =
        |change: ValueChange| match is_shown || (section, &*change.field) == ("users", "tags") {
            true => change,
            false => change.hidden(),
        };
    ValueChange::between(&old, &new).into_iter().map(shown).collect()
}

/// Only the sections that the document has are compared.
fn differences(
    document: &Document,
    export: &Document,
    vhost: Option<&str>,
    passwords: &mut Passwords,
) -> Vec<Difference> {
    let mut all = Vec::new();
    for section in sections().filter(|section| document.0.contains_key(*section)) {
        let mut existing = by_identity(export, section, vhost);
        let mut add = |kind, object, values| {
            all.push(Difference { kind, section: section.to_owned(), object, values });
        };
        for (key, (id, new)) in by_identity(document, section, vhost) {
            let Some((_, old)) = existing.remove(&key) else {
                add(DifferenceKind::Missing, id, Vec::new());
                continue;
            };
            match changed_values(section, old, new, passwords) {
                values if values.is_empty() => {}
                values if matches!(section, "queues" | "exchanges") => {
                    add(DifferenceKind::Conflict, id, values);
                }
                values => add(DifferenceKind::Changed, id, values),
            }
        }
        existing.into_values().for_each(|(id, _)| add(DifferenceKind::Extra, id, Vec::new()));
    }
    all
}

fn shown_conversion(Notice { action, object, detail }: Notice) -> ImportConversion {
    let action = match action {
        Action::Pause => ConversionAction::Pause,
        Action::Convert => ConversionAction::Convert,
        Action::Review => ConversionAction::Review,
    };
    ImportConversion { action, object, detail }
}

impl Definitions {
    /// What importing `document` would do, into `vhost` if that is given. It changes nothing.
    ///
    /// # Errors
    /// If the broker stops or no longer leads.
    pub fn preview_import(
        &self,
        document: Document,
        vhost: Option<String>,
    ) -> BoxFuture<'_, Result<ImportPreview, Error>> {
        Box::pin(async move {
            let original = document.0.get("original_vhost_name").and_then(Value::as_str);
            let only = vhost.clone().or(original.map(str::to_owned));
            let mut export = match &only {
                Some(vhost) => self.export_vhost(vhost).await?,
                None => self.export("").await?,
            };
            self.add_secrets(&mut export);
            let hashing = self.hashing.clone();
            let comparing = blocking(move || {
                let mut passwords =
                    Passwords { hashing, memory: HashMemory::default(), unchecked: Vec::new() };
                let differences = differences(&document, &export, only.as_deref(), &mut passwords);
                (differences, passwords.unchecked, document.unknown_fields(), document)
            });
            let (differences, unchecked_passwords, unknown_fields, document) = comparing.await?;
            let Plan { settings, mut left_out, conversions, guard, .. } =
                self.plan(document, vhost).await?;
            let (_, stored) = self.snapshot().await?;
            drop(guard);
            let checking = blocking(move || {
                let lockouts = Lockouts::of(&settings, &stored);
                let jobs = settings.into_iter().flatten();
                let policies = jobs.filter_map(|job| accepted_policy(job, &mut left_out)).collect();
                (policies, left_out, lockouts)
            });
            let (policies, left_out, lockouts) = checking.await?;
            Ok(ImportPreview {
                differences,
                left_out,
                unknown_fields,
                conversions: conversions.into_iter().map(shown_conversion).collect(),
                unchecked_passwords,
                removed_passwords: lockouts.removed_passwords,
                removes_last_administrator: lockouts.removes_last_administrator,
                effects: self.policy_effects(policies).await?,
            })
        })
    }
}
