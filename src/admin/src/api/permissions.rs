//! Permissions and topic permissions.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_auth::{Permission, TopicPermission};
use isthmus_definitions::objects::permission::{all, all_topics, with_topic, without_topic};
use isthmus_model::{SettingKey, SettingKind, Table};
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

pub(super) async fn list(State(api): ApiState, caller: Caller) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    Ok(Json(Value::Array(all(&api.settings().await?, |_| true))))
}

pub(super) async fn list_of_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    caller.must_see(&api, &vhost).await?;
    Ok(Json(Value::Array(all(&api.settings().await?, |key| *key.vhost == *vhost))))
}

pub(super) async fn list_of_user(
    State(api): ApiState,
    caller: Caller,
    Path(user): Path<String>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    Ok(Json(Value::Array(all(&api.settings().await?, |key| *key.name == *user))))
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user)): Path<(String, String)>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let mut found = all(&api.settings().await?, |key| *key.vhost == *vhost && *key.name == *user);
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
    Ok(Json(Value::Array(all_topics(&api.settings().await?, |_| true))))
}

pub(super) async fn list_topics_of_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    caller.must_see(&api, &vhost).await?;
    Ok(Json(Value::Array(all_topics(&api.settings().await?, |key| *key.vhost == *vhost))))
}

pub(super) async fn list_topics_of_user(
    State(api): ApiState,
    caller: Caller,
    Path(user): Path<String>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    Ok(Json(Value::Array(all_topics(&api.settings().await?, |key| *key.name == *user))))
}

pub(super) async fn get_topics(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user)): Path<(String, String)>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let found =
        all_topics(&api.settings().await?, |key| *key.vhost == *vhost && *key.name == *user);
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

/// The topic permission of a user for one exchange.
pub(super) async fn get_topic(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user, exchange)): Path<(String, String, String)>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let found =
        all_topics(&api.settings().await?, |key| *key.vhost == *vhost && *key.name == *user);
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
