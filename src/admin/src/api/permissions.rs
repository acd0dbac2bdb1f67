//! Permissions and topic permissions.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_auth::{Permission, TopicPermission};
use isthmus_model::{SettingKey, SettingKind, Table, Value as ModelValue, json as convert};
use serde::Deserialize;
use serde_json::{Value, json};

use super::body::Body;
use super::caller::{Caller, Tag};
use super::{Api, ApiError, ApiState};

#[derive(Debug, Deserialize)]
pub(super) struct PermissionBody {
    configure: String,
    write: String,
    read: String,
}

#[derive(Debug, Deserialize)]
pub(super) struct TopicBody {
    exchange: String,
    write: String,
    read: String,
}

/// All permissions for whose key `wanted` is true.
pub(super) async fn all(
    api: &Api,
    wanted: impl Fn(&SettingKey) -> bool,
) -> Result<Vec<Value>, ApiError> {
    let settings = api.inspect(|shard| shard.ledger().settings().clone()).await?;
    let wanted = settings.of_kind(SettingKind::Permission).filter(|(key, _)| wanted(key));
    let shown = wanted.map(|(key, table)| {
        let mut shown = convert::object(table);
        shown["user"] = (*key.name).into();
        shown["vhost"] = (*key.vhost).into();
        shown
    });
    Ok(shown.collect())
}

/// All topic permissions for whose key `wanted` is true, one for each exchange.
pub(super) async fn all_topics(
    api: &Api,
    wanted: impl Fn(&SettingKey) -> bool,
) -> Result<Vec<Value>, ApiError> {
    let settings = api.inspect(|shard| shard.ledger().settings().clone()).await?;
    let mut shown = Vec::new();
    for (key, table) in settings.of_kind(SettingKind::TopicPermission) {
        if !wanted(key) {
            continue;
        }
        for (exchange, patterns) in &table.0 {
            let mut permission = convert::json(patterns);
            if permission.is_object() {
                permission["user"] = (*key.name).into();
                permission["vhost"] = (*key.vhost).into();
                permission["exchange"] = exchange.as_str().into();
                shown.push(permission);
            }
        }
    }
    Ok(shown)
}

pub(super) async fn list(State(api): ApiState, caller: Caller) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    Ok(Json(Value::Array(all(&api, |_| true).await?)))
}

pub(super) async fn list_of_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    caller.must_see(&api, &vhost).await?;
    Ok(Json(Value::Array(all(&api, |key| *key.vhost == *vhost).await?)))
}

pub(super) async fn list_of_user(
    State(api): ApiState,
    caller: Caller,
    Path(user): Path<String>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    Ok(Json(Value::Array(all(&api, |key| *key.name == *user).await?)))
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user)): Path<(String, String)>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let mut found = all(&api, |key| *key.vhost == *vhost && *key.name == *user).await?;
    found.pop().map(Json).ok_or(ApiError::NotFound)
}

pub(super) async fn put(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user)): Path<(String, String)>,
    body: Body<PermissionBody>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let body = body.0?;
    let key = SettingKey::of_vhost(SettingKind::Permission, &vhost, &user);
    let table = Permission::table(&body.configure, &body.write, &body.read);
    let had = api.change(key, |_| must_exist(&api, &user).map(|()| Some(table))).await?;
    Ok(if had { StatusCode::NO_CONTENT } else { StatusCode::CREATED })
}

fn must_exist(api: &Api, user: &str) -> Result<(), ApiError> {
    match api.directory.load().user(user) {
        Some(_) => Ok(()),
        None => Err(ApiError::Invalid(format!("there is no user '{user}'"))),
    }
}

pub(super) async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let key = SettingKey::of_vhost(SettingKind::Permission, &vhost, &user);
    api.change(key, |before| before.map(|_| None).ok_or(ApiError::NotFound)).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn list_topics(
    State(api): ApiState,
    caller: Caller,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    Ok(Json(Value::Array(all_topics(&api, |_| true).await?)))
}

pub(super) async fn list_topics_of_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    caller.must_see(&api, &vhost).await?;
    Ok(Json(Value::Array(all_topics(&api, |key| *key.vhost == *vhost).await?)))
}

pub(super) async fn list_topics_of_user(
    State(api): ApiState,
    caller: Caller,
    Path(user): Path<String>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    Ok(Json(Value::Array(all_topics(&api, |key| *key.name == *user).await?)))
}

pub(super) async fn get_topics(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user)): Path<(String, String)>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let found = all_topics(&api, |key| *key.vhost == *vhost && *key.name == *user).await?;
    if found.is_empty() { Err(ApiError::NotFound) } else { Ok(Json(json!(found))) }
}

pub(super) async fn put_topics(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user)): Path<(String, String)>,
    body: Body<TopicBody>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let body = body.0?;
    let key = SettingKey::of_vhost(SettingKind::TopicPermission, &vhost, &user);
    let entry = TopicPermission::entry(&body.exchange, &body.write, &body.read);
    api.change(key, |before| must_exist(&api, &user).map(|()| with_topic(before, entry))).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Topic permissions with one exchange's entry added or replaced.
pub(super) fn with_topic(before: Option<&Table>, entry: (String, ModelValue)) -> Option<Table> {
    let mut table = without_topic(before, &entry.0).unwrap_or_default();
    table.0.push(entry);
    Some(table)
}

/// Topic permissions without one exchange's entry; `None` if none are left.
fn without_topic(before: Option<&Table>, exchange: &str) -> Option<Table> {
    let mut entries = before?.0.clone();
    entries.retain(|(name, _)| name != exchange);
    (!entries.is_empty()).then_some(Table(entries))
}

/// The topic permission of a user for one exchange.
pub(super) async fn get_topic(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user, exchange)): Path<(String, String, String)>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let found = all_topics(&api, |key| *key.vhost == *vhost && *key.name == *user).await?;
    let found = found.into_iter().find(|permission| permission["exchange"] == *exchange);
    found.map(Json).ok_or(ApiError::NotFound)
}

#[derive(Debug, Deserialize)]
pub(super) struct TopicPatternsBody {
    write: String,
    read: String,
}

pub(super) async fn put_topic(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user, exchange)): Path<(String, String, String)>,
    body: Body<TopicPatternsBody>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let TopicPatternsBody { write, read } = body.0?;
    let key = SettingKey::of_vhost(SettingKind::TopicPermission, &vhost, &user);
    let entry = TopicPermission::entry(&exchange, &write, &read);
    api.change(key, |before| must_exist(&api, &user).map(|()| with_topic(before, entry))).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn delete_topic(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user, exchange)): Path<(String, String, String)>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let key = SettingKey::of_vhost(SettingKind::TopicPermission, &vhost, &user);
    let change = |before: Option<&Table>| {
        let is_there = before.is_some_and(|table| table.get(&exchange).is_some());
        if is_there { Ok(without_topic(before, &exchange)) } else { Err(ApiError::NotFound) }
    };
    api.change(key, change).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Debug, Default, Deserialize)]
pub(super) struct TopicQuery {
    exchange: Option<String>,
}

pub(super) async fn delete_topics(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user)): Path<(String, String)>,
    axum::extract::Query(query): axum::extract::Query<TopicQuery>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let key = SettingKey::of_vhost(SettingKind::TopicPermission, &vhost, &user);
    let change = |before: Option<&Table>| {
        if before.is_none() {
            return Err(ApiError::NotFound);
        }
        Ok(query.exchange.and_then(|exchange| without_topic(before, &exchange)))
    };
    api.change(key, change).await?;
    Ok(StatusCode::NO_CONTENT)
}
