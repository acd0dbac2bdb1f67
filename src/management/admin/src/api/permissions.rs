//! Permissions and topic permissions.

use std::borrow::Cow;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use isthmus_auth::{Permission, TopicPermission};
use isthmus_definitions::objects::permission::{show, show_topic, with_topic, without_topic};
use isthmus_model::{SettingKey, SettingKind, Table};
use serde::Deserialize;
use serde_json::{Value, json};

use super::body::Body;
use super::caller::{Caller, Tag};
use super::pages::{Key, Part};
use super::setting_rows::{self, Entry, Listing};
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

/// The user or the virtual host that a path names, if any.
#[derive(Debug, Deserialize)]
pub(super) struct Scope {
    vhost: Option<String>,
    user: Option<String>,
}

/// Permissions, or topic permissions with a row for each exchange.
struct Permissions(SettingKind, Scope);

impl Permissions {
    fn exchange<'s>(&self, entry: Entry<'s>) -> Option<&'s str> {
        (self.0 == SettingKind::TopicPermission).then(|| &*entry.table.0[entry.index].0)
    }
}

impl Listing for Permissions {
    fn kind(&self) -> SettingKind {
        self.0
    }

    fn rows(&self, key: &SettingKey, table: &Table) -> usize {
        let Permissions(kind, Scope { vhost, user }) = self;
        let fits = |wanted: &Option<String>, own: &str| wanted.as_ref().is_none_or(|w| w == own);
        match kind {
            _ if !fits(user, &key.name) || !fits(vhost, &key.vhost) => 0,
            SettingKind::TopicPermission => table.0.len(),
            _ => 1,
        }
    }

    fn text<'s>(&self, entry: Entry<'s>) -> Cow<'s, str> {
        let name = if self.1.user.is_some() { &entry.key.vhost } else { &entry.key.name };
        match self.exchange(entry) {
            Some(exchange) => format!("{name}\n{exchange}").into(),
            None => Cow::Borrowed(name),
        }
    }

    fn field<'s>(&self, entry: Entry<'s>, field: &str) -> Option<Key<'s>> {
        Some(Key::Text(Cow::Borrowed(match field {
            "user" => &*entry.key.name,
            "vhost" => &*entry.key.vhost,
            "exchange" => self.exchange(entry)?,
            _ => return None,
        })))
    }

    fn show(&self, Entry { key, table, index, .. }: Entry<'_>) -> Value {
        match self.0 {
            SettingKind::TopicPermission => show_topic(key, &table.0[index]).unwrap_or_default(),
            _ => show(key, table),
        }
    }
}

async fn list_of(
    api: &Api,
    caller: &Caller,
    part: Part,
    listing: Permissions,
) -> Result<Response, ApiError> {
    caller.must_be(Tag::Administrator)?;
    if let Some(vhost) = &listing.1.vhost {
        caller.must_see(api, vhost).await?;
    }
    setting_rows::list(api, part, Box::new(listing)).await
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    Path(scope): Path<Scope>,
    part: Part,
) -> Result<Response, ApiError> {
    list_of(&api, &caller, part, Permissions(SettingKind::Permission, scope)).await
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user)): Path<(String, String)>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let key = SettingKey::of_vhost(SettingKind::Permission, &vhost, &user);
    let settings = api.settings().await?;
    Ok(Json(show(&key, settings.get(&key).ok_or(ApiError::NotFound)?)))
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
    Path(scope): Path<Scope>,
    part: Part,
) -> Result<Response, ApiError> {
    list_of(&api, &caller, part, Permissions(SettingKind::TopicPermission, scope)).await
}

/// The topic permissions of `user` in `vhost`.
async fn topics_of(api: &Api, vhost: &str, user: &str) -> Result<Vec<Value>, ApiError> {
    let key = SettingKey::of_vhost(SettingKind::TopicPermission, vhost, user);
    let settings = api.settings().await?;
    let entries = settings.get(&key).map_or(&[][..], |table| &table.0[..]);
    Ok(entries.iter().filter_map(|entry| show_topic(&key, entry)).collect())
}

pub(super) async fn get_topics(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user)): Path<(String, String)>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let found = topics_of(&api, &vhost, &user).await?;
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
    let found = topics_of(&api, &vhost, &user).await?;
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
