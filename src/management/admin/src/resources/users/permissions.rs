//! Permissions and topic permissions.

use std::borrow::Cow;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_api::field;
use isthmus_api::users::{
    Permission, SetPermission, SetTopicPatterns, SetTopicPermission, TopicPermission,
};
use isthmus_auth::{Team, TopicFilters};
use isthmus_definitions::objects::permission::{show, show_topic, with_topic, without_topic};
use isthmus_model::{Action, SettingKey, SettingKind, Table};
use serde::{Deserialize, Serialize};

use super::sees;
use crate::api::body::Body;
use crate::api::caller::Caller;
use crate::api::pages::{Key, Part};
use crate::api::setting_rows::{self, Entry, Listing};
use crate::api::signature::List;
use crate::api::{Api, ApiError, ApiState};

/// The user or the virtual host that a path names, if any.
#[derive(Debug, Deserialize)]
pub(super) struct Scope {
    vhost: Option<String>,
    user: Option<String>,
}

/// Permissions, or topic permissions with a row for each exchange.
struct Permissions(SettingKind, Scope, Option<Team>);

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
        let Permissions(kind, Scope { vhost, user }, team) = self;
        let fits = |wanted: &Option<String>, own: &str| wanted.as_ref().is_none_or(|w| w == own);
        match kind {
            _ if !fits(user, &key.name) || !fits(vhost, &key.vhost) => 0,
            _ if !sees(team.as_ref(), key) => 0,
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
        const USER: &str = field!(Permission, user);
        const VHOST: &str = field!(Permission, vhost);
        const EXCHANGE: &str = field!(TopicPermission, exchange);
        Some(Key::Text(Cow::Borrowed(match field {
            USER => &*entry.key.name,
            VHOST => &*entry.key.vhost,
            EXCHANGE => self.exchange(entry)?,
            _ => return None,
        })))
    }
}

async fn list_of<T: Serialize + 'static>(
    api: &Api,
    caller: &Caller,
    part: Part,
    (kind, scope): (SettingKind, Scope),
    row: fn(Entry<'_>) -> T,
) -> Result<List<T>, ApiError> {
    if let Some(vhost) = &scope.vhost {
        caller.must_see(api, vhost).await?;
    }
    setting_rows::list(api, part, Permissions(kind, scope, caller.team(api)?), row).await
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    Path(scope): Path<Scope>,
    part: Part,
) -> Result<List<Permission>, ApiError> {
    let row = |entry: Entry<'_>| show(entry.key, entry.table);
    list_of(&api, &caller, part, (SettingKind::Permission, scope), row).await
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user)): Path<(String, String)>,
) -> Result<Json<Permission>, ApiError> {
    let key = SettingKey::of_vhost(SettingKind::Permission, &vhost, &user);
    Ok(Json(show(&key, &*find(&api, &caller, &key).await?)))
}

/// A permission or the topic permissions of a user, if the caller may see them.
async fn find(api: &Api, caller: &Caller, key: &SettingKey) -> Result<Arc<Table>, ApiError> {
    let (team, settings) = (caller.team(api)?, api.settings().await?);
    settings.get(key).filter(|_| sees(team.as_ref(), key)).cloned().ok_or(ApiError::NotFound)
}

/// As [`Api::change`], if the caller may make the change.
async fn change_as(
    api: &Api,
    caller: &Caller,
    key: SettingKey,
    change: impl FnOnce(Option<&Table>) -> Result<Option<Table>, ApiError>,
) -> Result<bool, ApiError> {
    let checked = |before: Option<&Table>| {
        let Some(team) = caller.team(api)? else { return change(before) };
        // First, because the errors of `change` reveal whether a user exists.
        team.check(&key, None)?;
        let value = change(before)?;
        team.check(&key, value.as_ref())?;
        Ok(value)
    };
    api.change(key.clone(), checked).await
}

/// The checked setting for a permission that replaces `before`.
pub(super) fn table(
    api: &Api,
    permission: SetPermission,
    before: Option<&Table>,
) -> Result<Table, ApiError> {
    let SetPermission { configure, write, read, publish, subscribe, topic_exchange } = permission;
    let exchange = topic_exchange.or_else(|| Some(api.mqtt().ok()?.exchange.to_string()));
    let patterns = isthmus_auth::Permission::table(&configure, &write, &read);
    let omitted = [(Action::Write, publish.is_none()), (Action::Read, subscribe.is_none())];
    let omitted = omitted.into_iter().filter_map(|(action, is)| is.then_some(action));
    let (publish, subscribe) = (publish.unwrap_or_default(), subscribe.unwrap_or_default());
    let table = TopicFilters { publish, subscribe, exchange }.add_to(patterns);
    isthmus_auth::Permission::check_request(&table, before, omitted)
        .map_err(|error| ApiError::Invalid(error.to_string()))?;
    Ok(table)
}

pub(super) async fn put(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user)): Path<(String, String)>,
    body: Body<SetPermission>,
) -> Result<StatusCode, ApiError> {
    let (body, key) = (body.0?, SettingKey::of_vhost(SettingKind::Permission, &vhost, &user));
    let change = |before: Option<&Table>| {
        must_exist(&api, &user)?;
        table(&api, body, before).map(Some)
    };
    let had = change_as(&api, &caller, key, change).await?;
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
    let key = SettingKey::of_vhost(SettingKind::Permission, &vhost, &user);
    change_as(&api, &caller, key, |before| before.map(|_| None).ok_or(ApiError::NotFound)).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn list_topics(
    State(api): ApiState,
    caller: Caller,
    Path(scope): Path<Scope>,
    part: Part,
) -> Result<List<TopicPermission>, ApiError> {
    let row = |entry: Entry<'_>| show_topic(entry.key, &entry.table.0[entry.index]);
    list_of(&api, &caller, part, (SettingKind::TopicPermission, scope), row).await
}

/// The topic permissions of `user` in `vhost`.
async fn topics_of(
    api: &Api,
    caller: &Caller,
    vhost: &str,
    user: &str,
) -> Result<Vec<TopicPermission>, ApiError> {
    let key = SettingKey::of_vhost(SettingKind::TopicPermission, vhost, user);
    Ok(find(api, caller, &key).await?.0.iter().map(|entry| show_topic(&key, entry)).collect())
}

pub(super) async fn get_topics(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user)): Path<(String, String)>,
) -> Result<Json<Vec<TopicPermission>>, ApiError> {
    let found = topics_of(&api, &caller, &vhost, &user).await?;
    if found.is_empty() { Err(ApiError::NotFound) } else { Ok(Json(found)) }
}

pub(super) async fn put_topics(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user)): Path<(String, String)>,
    body: Body<SetTopicPermission>,
) -> Result<StatusCode, ApiError> {
    let body = body.0?;
    let key = SettingKey::of_vhost(SettingKind::TopicPermission, &vhost, &user);
    let entry = isthmus_auth::TopicPermission::entry(&body.exchange, &body.write, &body.read);
    change_as(&api, &caller, key, |before| {
        must_exist(&api, &user).map(|()| with_topic(before, entry))
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// The topic permission of a user for one exchange.
pub(super) async fn get_topic(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user, exchange)): Path<(String, String, String)>,
) -> Result<Json<TopicPermission>, ApiError> {
    let found = topics_of(&api, &caller, &vhost, &user).await?;
    let found = found.into_iter().find(|permission| permission.exchange == exchange);
    found.map(Json).ok_or(ApiError::NotFound)
}

pub(super) async fn put_topic(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user, exchange)): Path<(String, String, String)>,
    body: Body<SetTopicPatterns>,
) -> Result<StatusCode, ApiError> {
    let SetTopicPatterns { write, read } = body.0?;
    let key = SettingKey::of_vhost(SettingKind::TopicPermission, &vhost, &user);
    let entry = isthmus_auth::TopicPermission::entry(&exchange, &write, &read);
    change_as(&api, &caller, key, |before| {
        must_exist(&api, &user).map(|()| with_topic(before, entry))
    })
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn delete_topic(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, user, exchange)): Path<(String, String, String)>,
) -> Result<StatusCode, ApiError> {
    let key = SettingKey::of_vhost(SettingKind::TopicPermission, &vhost, &user);
    let change = |before: Option<&Table>| {
        let is_there = before.is_some_and(|table| table.get(&exchange).is_some());
        if is_there { Ok(without_topic(before, &exchange)) } else { Err(ApiError::NotFound) }
    };
    change_as(&api, &caller, key, change).await?;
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
    let key = SettingKey::of_vhost(SettingKind::TopicPermission, &vhost, &user);
    let change = |before: Option<&Table>| {
        if before.is_none() {
            return Err(ApiError::NotFound);
        }
        Ok(query.exchange.and_then(|exchange| without_topic(before, &exchange)))
    };
    change_as(&api, &caller, key, change).await?;
    Ok(StatusCode::NO_CONTENT)
}
