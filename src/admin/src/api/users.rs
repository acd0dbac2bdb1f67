//! Users.

use std::collections::HashSet;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_definitions::objects::user::{self, UserBody};
use isthmus_model::{SettingKey, SettingKind, json as convert};
use serde::Deserialize;
use serde_json::{Value, json};

use super::body::Body;
use super::caller::{Caller, Tag};
use super::{Api, ApiError, ApiState, access_keys, connections, request, set_with};

pub(super) async fn list(State(api): ApiState, caller: Caller) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    Ok(Json(Value::Array(all(&api).await?)))
}

async fn all(api: &Api) -> Result<Vec<Value>, ApiError> {
    Ok(user::all(&api.settings().await?))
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
    let making = move || user::definition(&hashing, before.as_deref(), &name, body);
    let user = tokio::task::spawn_blocking(making).await.map_err(|_| ApiError::Unavailable)??;
    // First, so that invalid limits do not leave a user without any.
    if !limits.is_empty() {
        api.set(limits_key, Some(limits)).await?;
    }
    api.set(key, Some(user.table())).await?;
    Ok(if is_new { StatusCode::CREATED } else { StatusCode::NO_CONTENT })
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
    let settings = api.settings().await?;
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
    let settings = api.settings().await?;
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
            if user::owner(key, table) == Some(name) {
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
