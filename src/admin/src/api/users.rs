//! Users.

use std::collections::HashSet;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_auth::{GUEST, Hashing, PasswordHash, User};
use isthmus_model::{SettingKey, SettingKind, Table, json as convert};
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value, json};

use super::body::{Body, object};
use super::caller::{Caller, Tag};
use super::{Api, ApiError, ApiState, access_keys, connections, request, set_with};

/// The longest name of a user, in bytes. RabbitMQ has no limit, and distinguished names of
/// certificates can be long; but a name that does not fit into the frame of an AMQP login is of no
/// use.
const NAME_BYTES_MAX: usize = 4096;

/// The body of a request for a user: RabbitMQ's fields, and `loopback_only`.
#[derive(Debug, Default, Deserialize)]
pub(super) struct UserBody {
    pub(super) name: Option<String>,
    pub(super) password: Option<String>,
    pub(super) password_hash: Option<String>,
    pub(super) hashing_algorithm: Option<String>,
    #[serde(default, deserialize_with = "tags")]
    tags: Vec<String>,
    /// If absent, it stays as it was: RabbitMQ has this in its configuration and does not export
    /// it.
    pub(super) loopback_only: Option<bool>,
    #[serde(default, deserialize_with = "object")]
    pub(super) limits: Map<String, Value>,
}

impl UserBody {
    /// Whether this is an administrator who will be able to log in.
    pub(super) fn is_usable_administrator(&self) -> bool {
        let has_name = self.name.as_deref().is_some_and(|name| check_name(name).is_ok());
        let has_password = match (self.password.as_deref(), self.stored_hash()) {
            (Some(password), Ok(None)) => !password.is_empty(),
            (None | Some(""), Ok(Some(hash))) => hash != PasswordHash::None,
            _ => false,
        };
        has_name && has_password && self.tags.iter().any(|tag| tag == "administrator")
    }

    /// The password's hash, if the body has one.
    ///
    /// # Errors
    /// Why it cannot be used.
    pub(super) fn stored_hash(&self) -> Result<Option<PasswordHash>, String> {
        let hash = |text| PasswordHash::read(text, self.hashing_algorithm.as_deref());
        let hash = self.password_hash.as_deref().map(hash).transpose();
        hash.map_err(|what| format!("password_hash {what}"))
    }
}

/// Tags: a list, or a string separated by commas.
fn tags<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let tags = match Value::deserialize(deserializer)? {
        Value::Null => Vec::new(),
        Value::String(text) => text.split(',').map(str::to_owned).collect(),
        list => Vec::<String>::deserialize(list).map_err(D::Error::custom)?,
    };
    let tags = tags.iter().map(|tag| tag.trim()).filter(|tag| !tag.is_empty());
    Ok(tags.map(str::to_owned).collect())
}

pub(super) async fn list(State(api): ApiState, caller: Caller) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    Ok(Json(Value::Array(all(&api).await?)))
}

/// All users, with their limits.
pub(super) async fn all(api: &Api) -> Result<Vec<Value>, ApiError> {
    let settings = api.inspect(|shard| shard.ledger().settings().clone()).await?;
    let users = settings.of_kind(SettingKind::User).map(|(key, table)| {
        let limits = SettingKey::global(SettingKind::UserLimit, &key.name);
        show(&key.name, table, settings.get(&limits).map(|limits| &**limits))
    });
    Ok(users.collect())
}

fn show(name: &str, table: &Table, limits: Option<&Table>) -> Value {
    let mut user = convert::object(table);
    user["name"] = name.into();
    user["limits"] = limits.map_or_else(|| Value::Object(Map::new()), convert::object);
    user
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let found = all(&api).await?.into_iter().find(|user| user["name"] == *name);
    found.map(Json).ok_or(ApiError::NotFound)
}

pub(super) async fn put(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<UserBody>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let mut body = body.0?;
    let key = SettingKey::global(SettingKind::User, &name);
    let limits_key = SettingKey::global(SettingKind::UserLimit, &name);
    let limits = convert::table(std::mem::take(&mut body.limits));
    let (hashing, before) = (api.hashing.clone(), api.directory.load().user(&name).cloned());
    let is_new = before.is_none();
    let making = move || user(&hashing, before.as_deref(), &name, body);
    let user = tokio::task::spawn_blocking(making).await.map_err(|_| ApiError::Unavailable)??;
    // First, so that invalid limits do not leave a user without any.
    if !limits.is_empty() {
        api.set(limits_key, Some(limits)).await?;
    }
    api.set(key, Some(user.table())).await?;
    Ok(if is_new { StatusCode::CREATED } else { StatusCode::NO_CONTENT })
}

fn check_name(name: &str) -> Result<(), ApiError> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        return Err(ApiError::Invalid(format!(
            "a user's name must be 1 to {NAME_BYTES_MAX} bytes without control characters"
        )));
    }
    Ok(())
}

/// The user that `body` describes, who was `before`. Hashes the password, which blocks for about 20
/// ms.
pub(super) fn user(
    hashing: &Hashing,
    before: Option<&User>,
    name: &str,
    body: UserBody,
) -> Result<User, ApiError> {
    check_name(name)?;
    let stored = body.stored_hash().map_err(ApiError::Invalid)?;
    let password_hash = match (body.password, stored) {
        (Some(_), Some(_)) => {
            let text = "give password or password_hash, not both";
            return Err(ApiError::Invalid(text.to_owned()));
        }
        (Some(password), None) => hashing
            .hash(password.as_bytes())
            .map_err(|error| ApiError::Invalid(error.to_string()))?,
        (None, Some(hash)) => hash,
        // As in RabbitMQ, such a user can log in only by other means.
        (None, None) => PasswordHash::None,
    };
    let before = before.map(|user| user.loopback_only);
    let loopback_only = body.loopback_only.or(before).unwrap_or(name == GUEST);
    Ok(User { password_hash, tags: body.tags, loopback_only })
}

#[derive(Debug, Deserialize)]
pub(super) struct Names {
    users: Vec<String>,
}

/// Deletes several users. Those who do not exist are passed over, as in RabbitMQ.
pub(super) async fn bulk_delete(
    State(api): ApiState,
    caller: Caller,
    body: Body<Names>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let names = body.0?.users;
    let removing = request::spawn(async move {
        for name in names {
            match remove(&api, &name).await {
                Ok(()) | Err(ApiError::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    });
    removing.await.map_err(|_| ApiError::Unavailable)??;
    Ok(StatusCode::NO_CONTENT)
}

/// Users who may not enter any virtual host.
pub(super) async fn list_without_permissions(
    State(api): ApiState,
    caller: Caller,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let settings = api.inspect(|shard| shard.ledger().settings().clone()).await?;
    let permissions = settings.of_kind(SettingKind::Permission);
    let entering: HashSet<&str> = permissions.map(|(key, _)| &*key.name).collect();
    let mut users = all(&api).await?;
    users.retain(|user| user["name"].as_str().is_none_or(|name| !entering.contains(name)));
    Ok(Json(Value::Array(users)))
}

/// The hash of a password, for `password_hash`.
pub(super) async fn hash_password(
    State(api): ApiState,
    caller: Caller,
    Path(password): Path<String>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let hashing = api.hashing.clone();
    let hashed = tokio::task::spawn_blocking(move || hashing.hash(password.as_bytes())).await;
    let hash = hashed.map_err(|_| ApiError::Unavailable)?;
    let hash = hash.map_err(|error| ApiError::Invalid(error.to_string()))?;
    Ok(Json(json!({ "ok": hash.text() })))
}

pub(super) async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    // In a task of its own, so that it completes even if the client disconnects. After the user is
    // removed, closing the connections could not be requested again.
    let removed = request::spawn(async move { remove(&api, &name).await });
    removed.await.map_err(|_| ApiError::Unavailable)??;
    Ok(StatusCode::NO_CONTENT)
}

/// Removes a user with permissions, limits, access keys, IAM policies and the roles that act as the
/// user, and closes the user's connections.
async fn remove(api: &Api, name: &str) -> Result<(), ApiError> {
    let _guard = api.changing.lock().await;
    if api.directory.load().user(name).is_none() {
        return Err(ApiError::NotFound);
    }
    let settings = api.inspect(|shard| shard.ledger().settings().clone()).await?;
    let mut operator = api.operator().await?;
    // A later user of the same name must not inherit these. They are removed first: if this is
    // interrupted, the request can be repeated as long as the user exists.
    for kind in [SettingKind::Permission, SettingKind::TopicPermission, SettingKind::UserLimit] {
        for (key, _) in settings.of_kind(kind).filter(|(key, _)| *key.name == *name) {
            set_with(&mut operator, key.clone(), None).await?;
        }
    }
    for key in access_keys::of_user(&settings, name) {
        set_with(&mut operator, key.clone(), None).await?;
    }
    // After the keys, which would be allowed more without the policies.
    for kind in [SettingKind::Subscription, SettingKind::Role, SettingKind::IdentityPolicy] {
        for (key, table) in settings.of_kind(kind) {
            if super::definitions::owner(key, table) == Some(name) {
                set_with(&mut operator, key.clone(), None).await?;
            } else if let Some(changed) = isthmus_auth::iam::without_user(table, name) {
                set_with(&mut operator, key.clone(), Some(changed)).await?;
            }
        }
    }
    set_with(&mut operator, SettingKey::global(SettingKind::User, name), None).await?;
    connections::close_all_of(api.broker()?, name);
    Ok(())
}
