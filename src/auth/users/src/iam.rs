//! IAM policies of users, and roles: their settings, and the validation of requests.
//!
//! Settings hold each policy as compact text.

use std::collections::HashSet;
use std::sync::Arc;

pub use isthmus_iam::{Identity, Role};
use isthmus_iam::{Kind, Policy, Tags, check_unique_names, is_name};
use isthmus_model::{SettingKey, SettingKind, Table, Value};
use serde_json::Value as Json;

use crate::key_ring::now_ms;
use crate::user::{entry, text};
use crate::{Directory, FormError};

/// Marks the name of a deleted user, so that it does not match a new one.
pub const DELETED_SUFFIX: &str = " (deleted)";

const POLICIES: &str = "policies";
const TAGS: &str = "tags";
/// The field with the trust policy of a role.
pub const TRUST: &str = "trust_policy";
/// The field with the maximum session duration of a role.
pub const DURATION: &str = "max_session_duration";
const CREATED: &str = "created_at";

/// Policies of one user or role. All of them are evaluated for each request.
const POLICIES_MAX: usize = 20;

const TAGS_MAX: usize = 50;

/// The longest session of a role that sets no other limit, in seconds.
const DURATION_DEFAULT_S: i64 = 3_600;

/// The names and texts of the policies or tags in a setting.
fn texts<'t>(table: &'t Table, field: &str) -> impl Iterator<Item = (&'t str, &'t str)> + use<'t> {
    let entries = match table.get(field) {
        Some(Value::Map(entries)) => &entries.0[..],
        _ => &[],
    };
    entries.iter().map(|(name, text)| (name.as_str(), text.as_str().unwrap_or_default()))
}

fn policies(table: &Table) -> Vec<Policy> {
    texts(table, POLICIES).map(|(_, text)| Policy::stored(text, Kind::Identity)).collect()
}

/// The policy documents of a user or role, by name.
pub fn policy_documents(table: &Table) -> serde_json::Map<String, Json> {
    texts(table, POLICIES).map(|(name, text)| (name.to_owned(), parsed(text))).collect()
}

/// The tags of a user or role.
pub fn tags(table: &Table) -> Tags {
    texts(table, TAGS).map(|(name, text)| (name.to_owned(), text.to_owned())).collect()
}

/// Reads a user's setting. It never fails, because without the setting the user could do more.
pub(crate) fn identity(table: &Table) -> Identity {
    Identity {
        home: text(table, "vhost").ok().map(Arc::from),
        policies: policies(table),
        tags: tags(table),
    }
}

pub(crate) fn role(table: &Table) -> Result<Role, FormError> {
    let number = |name| table.get(name).and_then(Value::as_i64);
    Ok(Role {
        created_ms: number(CREATED).unwrap_or_default(),
        trust: Policy::stored(text(table, TRUST)?, Kind::Trust),
        policies: policies(table),
        user: text(table, "user").ok().map(Arc::from),
        session_s_max: number(DURATION).unwrap_or(DURATION_DEFAULT_S),
        tags: tags(table),
    })
}

/// Reads the body of a request, which must not have a name twice in one object.
///
/// # Errors
/// What is wrong with it.
pub fn read_body(body: &[u8]) -> Result<Json, FormError> {
    let read = check_unique_names(body).and_then(|()| serde_json::from_slice(body));
    read.map_err(|error| FormError::new("body", format!("is not valid JSON: {error}")))
}

/// Checks a policy that is given as an object or as its text.
fn document(field: &str, given: &Json, kind: Kind) -> Result<(String, Value), FormError> {
    let text = match given {
        Json::Null => return Err(FormError::new(field, "is missing")),
        Json::String(text) => text.clone(),
        object => object.to_string(),
    };
    match Policy::parse(&text, kind) {
        Ok(_) => Ok(entry(field, parsed(&text).to_string())),
        Err(error) => Err(FormError::new(field, format!("is not a valid policy: {error}"))),
    }
}

fn parsed(text: &str) -> Json {
    serde_json::from_str(text).unwrap_or_default()
}

fn check_name(name: &str) -> Result<(), FormError> {
    const RULE: &str = "is not a valid name: use 1 to 64 letters, digits and _+=,.@-";
    if is_name(name) { Ok(()) } else { Err(FormError::new(name, RULE)) }
}

fn documents(given: &Json) -> Result<Table, FormError> {
    match given {
        Json::Null => Ok(Table::default()),
        Json::Object(all) if all.len() <= POLICIES_MAX => {
            let all = all.iter().map(|(name, policy)| {
                check_name(name)?;
                document(name, policy, Kind::Identity)
            });
            all.collect::<Result<_, _>>().map(Table)
        }
        _ => {
            let rule = format!("must be an object with at most {POLICIES_MAX} policies by name");
            Err(FormError::new(POLICIES, rule))
        }
    }
}

fn given_tags(given: &Json) -> Result<Table, FormError> {
    let tag = |(name, value): (&String, &Json)| {
        let value = value.as_str().filter(|value| value.chars().count() <= 256)?;
        (1..=128).contains(&name.chars().count()).then(|| entry(name, value))
    };
    let tags = match given {
        Json::Null => Some(Vec::new()),
        Json::Object(all) if all.len() <= TAGS_MAX => all.iter().map(tag).collect(),
        _ => None,
    };
    tags.map(Table).ok_or_else(|| {
        let rule = format!(
            "must be an object with at most {TAGS_MAX} strings of up to 256 characters, by names \
             of 1 to 128"
        );
        FormError::new(TAGS, rule)
    })
}

/// The setting `key`, of a user's policies or of a role, as `given` describes it. A role that is in
/// `directory` keeps its sessions.
///
/// # Errors
/// What is wrong with it.
pub fn table(key: &SettingKey, given: &Json, directory: &Directory) -> Result<Table, FormError> {
    let is_role = key.kind == SettingKind::Role;
    let known: &[&str] = match is_role {
        true => &["name", "vhost", POLICIES, TAGS, TRUST, "user", DURATION],
        false => &["name", "vhost", POLICIES, TAGS],
    };
    let fields = given.as_object().ok_or_else(|| FormError::new("body", "must be an object"))?;
    if let Some(other) = fields.keys().find(|name| !known.contains(&name.as_str())) {
        return Err(FormError::new(other, format!("is unknown; use {}", known.join(", "))));
    }
    let mut table = vec![(POLICIES.to_owned(), Value::Map(documents(&given[POLICIES])?))];
    let tags = Some(given_tags(&given[TAGS])?).filter(|tags| !tags.is_empty());
    table.extend(tags.map(|tags| (TAGS.to_owned(), Value::Map(tags))));
    let optional = if is_role { "user" } else { "vhost" };
    match &given[optional] {
        Json::Null => {}
        Json::String(name) => table.push(entry(optional, name)),
        _ => return Err(FormError::new(optional, "must be text")),
    }
    if is_role {
        check_name(&key.name)?;
        let seconds = match &given[DURATION] {
            Json::Null => Some(DURATION_DEFAULT_S),
            seconds => seconds.as_i64().filter(|seconds| (900..=43_200).contains(seconds)),
        };
        let seconds =
            seconds.ok_or_else(|| FormError::new(DURATION, "must be 900 to 43200 seconds"))?;
        let before = directory.role(&key.vhost, &key.name);
        table.extend([
            document(TRUST, &given[TRUST], Kind::Trust)?,
            (DURATION.to_owned(), Value::Int(seconds)),
            (CREATED.to_owned(), Value::Int(before.map_or_else(now_ms, |role| role.created_ms))),
        ]);
    }
    Ok(Table(table))
}

/// Checks the attribute `Policy` of a queue.
///
/// # Errors
/// What is wrong with it.
pub fn check_queue_policy(given: &Json) -> Result<(), FormError> {
    match given {
        Json::Null => Ok(()),
        Json::String(_) => document("Policy", given, Kind::Resource).map(drop),
        _ => Err(FormError::new("Policy", "must be text")),
    }
}

/// A role that no longer trusts `users`, or a subscription that is no longer theirs; `None` if
/// the setting names none of them. A later user with the same name must inherit neither.
pub fn without_users(setting: &Table, users: &HashSet<String>) -> Option<Table> {
    let (field, value) = if let Ok(subscriber) = text(setting, "subscriber").map(parsed) {
        let names = [&subscriber["user"], &subscriber["assumed"]["by"]];
        let is_own = names.iter().filter_map(|name| name.as_str()).any(|name| users.contains(name));
        is_own.then(|| entry("subscriber", ""))?
    } else {
        entry(TRUST, policy_without_users(text(setting, TRUST).ok()?, users)?)
    };
    let mut changed = setting.clone();
    changed.0.iter_mut().find(|(name, _)| *name == field)?.1 = value;
    Some(changed)
}

/// A trust or resource policy that no longer allows `users` anything by name; `None` if it never did.
pub fn policy_without_users(policy: &str, users: &HashSet<String>) -> Option<String> {
    let (mut policy, mut is_named) = (parsed(policy), false);
    for statement in items(policy.get_mut("Statement")?) {
        // An exception from a denial is a grant too.
        let granted =
            if statement["Effect"] == "Allow" { "/Principal/AWS" } else { "/NotPrincipal/AWS" };
        for arn in statement.pointer_mut(granted).into_iter().flat_map(items) {
            if let Json::String(arn) = arn
                && arn.split_once(":user/").is_some_and(|(_, user)| users.contains(user))
            {
                arn.push_str(DELETED_SUFFIX);
                is_named = true;
            }
        }
    }
    is_named.then(|| policy.to_string())
}

/// The items of a list, or a single value as the only item.
fn items(value: &mut Json) -> &mut [Json] {
    match value {
        Json::Array(items) => items,
        single => std::slice::from_mut(single),
    }
}
