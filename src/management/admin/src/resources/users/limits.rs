//! Limits of users and of virtual hosts.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_api::users::{SetLimit, UserLimits};
use isthmus_api::vhosts::VhostLimits;
use isthmus_definitions::objects::to_object;
use isthmus_model::{SettingKey, SettingKind, Table, Value as ModelValue};

use crate::api::body::Body;
use crate::api::caller::{Caller, Tag};
use crate::api::{Api, ApiError, ApiState};

fn user_key(name: &str) -> SettingKey {
    SettingKey::global(SettingKind::UserLimit, name)
}

fn vhost_key(name: &str) -> SettingKey {
    SettingKey::of_vhost(SettingKind::VhostLimit, name, "")
}

fn show_user(key: &SettingKey, table: &Table) -> UserLimits {
    UserLimits { user: key.name.to_string(), value: to_object(table) }
}

fn show_vhost(key: &SettingKey, table: &Table) -> VhostLimits {
    VhostLimits { vhost: key.vhost.to_string(), value: to_object(table) }
}

/// The limits of all users or all virtual hosts that have any, or of the one called `name`.
async fn of_kind<T>(
    api: &Api,
    caller: &Caller,
    kind: SettingKind,
    name: Option<&str>,
    show: fn(&SettingKey, &Table) -> T,
) -> Result<Json<Vec<T>>, ApiError> {
    caller.must_be(Tag::Monitoring)?;
    let settings = api.settings().await?;
    Ok(Json(match name {
        None => settings.of_kind(kind).map(|(key, table)| show(key, table)).collect(),
        Some(name) => {
            let key = if kind == SettingKind::UserLimit { user_key(name) } else { vhost_key(name) };
            settings.get(&key).into_iter().map(|table| show(&key, table)).collect()
        }
    }))
}

/// Sets or removes one limit and keeps the others.
async fn set(
    api: &Api,
    key: SettingKey,
    limit: &str,
    value: Option<i64>,
) -> Result<StatusCode, ApiError> {
    let change = |before: Option<&Table>| {
        let mut entries = before.map(|table| table.0.clone()).unwrap_or_default();
        let had = entries.iter().any(|(name, _)| name == limit);
        entries.retain(|(name, _)| name != limit);
        match value {
            Some(value) => entries.push((limit.to_owned(), ModelValue::Int(value))),
            None if !had => return Err(ApiError::NotFound),
            None => {}
        }
        Ok((!entries.is_empty()).then_some(Table(entries)))
    };
    api.change(key, change).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// As in RabbitMQ, a limit need not be set to be removed. A misspelled name is still reported.
async fn clear(api: &Api, key: SettingKey, limit: &str) -> Result<StatusCode, ApiError> {
    let example = Arc::new(Table(vec![(limit.to_owned(), ModelValue::Int(1))]));
    let is_known = isthmus_auth::Directory::check(&key, &example).is_ok();
    match set(api, key, limit, None).await {
        Err(ApiError::NotFound) if is_known => Ok(StatusCode::NO_CONTENT),
        result => result,
    }
}

pub(super) async fn list_users(
    State(api): ApiState,
    caller: Caller,
) -> Result<Json<Vec<UserLimits>>, ApiError> {
    of_kind(&api, &caller, SettingKind::UserLimit, None, show_user).await
}

pub(super) async fn list_user(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<Vec<UserLimits>>, ApiError> {
    of_kind(&api, &caller, SettingKind::UserLimit, Some(&name), show_user).await
}

pub(super) async fn put_user(
    State(api): ApiState,
    caller: Caller,
    Path((name, limit)): Path<(String, String)>,
    body: Body<SetLimit>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let body = body.0?;
    if api.directory.load().user(&name).is_none() {
        return Err(ApiError::NotFound);
    }
    set(&api, user_key(&name), &limit, Some(body.value)).await
}

pub(super) async fn delete_user(
    State(api): ApiState,
    caller: Caller,
    Path((name, limit)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    if api.directory.load().user(&name).is_none() {
        return Err(ApiError::NotFound);
    }
    clear(&api, user_key(&name), &limit).await
}

pub(super) async fn list_vhosts(
    State(api): ApiState,
    caller: Caller,
) -> Result<Json<Vec<VhostLimits>>, ApiError> {
    of_kind(&api, &caller, SettingKind::VhostLimit, None, show_vhost).await
}

pub(super) async fn list_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<Vec<VhostLimits>>, ApiError> {
    of_kind(&api, &caller, SettingKind::VhostLimit, Some(&name), show_vhost).await
}

pub(super) async fn put_vhost(
    State(api): ApiState,
    caller: Caller,
    Path((name, limit)): Path<(String, String)>,
    body: Body<SetLimit>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let body = body.0?;
    set(&api, vhost_key(&name), &limit, Some(body.value)).await
}

pub(super) async fn delete_vhost(
    State(api): ApiState,
    caller: Caller,
    Path((name, limit)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let key = vhost_key(&name);
    if !api.inspect(move |leader| leader.dispatcher().has_vhost(&name)).await? {
        return Err(ApiError::NotFound);
    }
    clear(&api, key, &limit).await
}
