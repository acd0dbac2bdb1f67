//! Limits of users and of virtual hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use isthmus_api::users::{SetLimit, UserLimits};
use isthmus_api::vhosts::{VhostLimits, VhostUsage};
use isthmus_auth::{Membership, User};
use isthmus_broker::Settings;
use isthmus_definitions::objects::to_object;
use isthmus_model::{SettingKey, SettingKind, Table, Value as ModelValue, users};
use serde::Deserialize;

use super::storing::edit;
use crate::api::body::Body;
use crate::api::caller::{Caller, Tag};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState};
use crate::pace;

fn user_key(name: &str) -> SettingKey {
    SettingKey::global(SettingKind::UserLimit, name)
}

fn vhost_key(name: &str) -> SettingKey {
    SettingKey::of_vhost(SettingKind::VhostLimit, name, "")
}

/// The lower of an administrator's limits and a team's; `None` if neither has set any.
fn show_user(settings: &Settings, name: &str) -> Option<UserLimits> {
    let mut value = settings.get(&user_key(name)).map(|it| to_object(it)).unwrap_or_default();
    let team = settings.get(&users::key(name)).and_then(|user| Membership::read(user).ok()?);
    let mut set_by_team = Vec::new();
    for (limit, max) in team.into_iter().flat_map(|team| team.limits) {
        if value.get(&limit).and_then(|it| it.as_u64()).is_none_or(|imposed| max <= imposed) {
            value.insert(limit.clone(), max.into());
            set_by_team.push(limit);
        }
    }
    (!value.is_empty()).then(|| UserLimits { user: name.to_owned(), value, set_by_team })
}

/// The limits of the user in the path, or of all that have any.
pub(super) async fn list_users(
    State(api): ApiState,
    caller: Caller,
    name: Option<Path<String>>,
) -> Result<Json<Vec<UserLimits>>, ApiError> {
    let team = if caller.is(Tag::Monitoring) { None } else { caller.team(&api)? };
    let settings = api.settings().await?;
    spawn_blocking(move || {
        let names = match &name {
            Some(Path(name)) => BTreeSet::from([&**name]),
            None => {
                let is_member = |user: &Table| Membership::read(user).is_ok_and(|it| it.is_some());
                let all = pace::each(settings.of_kind(SettingKind::User));
                let members = all.filter(|(_, user)| is_member(user));
                let limited = settings.of_kind(SettingKind::UserLimit).chain(members);
                limited.map(|(key, _)| &*key.name).collect()
            }
        };
        let is_seen = |name: &&str| team.as_ref().is_none_or(|team| team.vhost_of(name).is_some());
        let seen = pace::each(names).filter(is_seen);
        Json(seen.filter_map(|name| show_user(&settings, name)).collect())
    })
    .await
}

/// Sets or removes one limit and keeps the others. As in RabbitMQ, a limit need not be set to be
/// removed.
async fn set(
    api: &Api,
    key: SettingKey,
    limit: &str,
    value: Option<i64>,
) -> Result<StatusCode, ApiError> {
    let is_known = is_known(&key, limit);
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
    match api.change(key, change).await {
        Err(ApiError::NotFound) if is_known && value.is_none() => Ok(StatusCode::NO_CONTENT),
        changed => changed.map(|_| StatusCode::NO_CONTENT),
    }
}

fn only(limit: &str, value: i64) -> Table {
    Table(vec![(limit.to_owned(), ModelValue::Int(value))])
}

fn is_known(key: &SettingKey, limit: &str) -> bool {
    isthmus_auth::Directory::check(key, &Arc::new(only(limit, 1))).is_ok()
}

/// A team changes only its own value. An administrator's change also removes the team's, which could
/// otherwise hide it.
async fn set_of_user(
    api: &Api,
    caller: &Caller,
    (name, limit): (&str, &str),
    value: Option<i64>,
) -> Result<StatusCode, ApiError> {
    let mut own = BTreeMap::new();
    let is_team = caller.team(api)?.is_some();
    if is_team {
        own = Membership::read_limits(&only(limit, value.unwrap_or(-1)))
            .map_err(|error| ApiError::Invalid(error.to_string()))?;
    } else {
        let user = api.directory.load().user(name).cloned().ok_or(ApiError::NotFound)?;
        let status = set(api, user_key(name), limit, value).await?;
        if !user.team.as_ref().is_some_and(|team| team.limits.contains_key(limit)) {
            return Ok(status);
        }
    }
    let change = |user: &mut User| {
        let Some(team) = &mut user.team else { return Ok(()) };
        let lifts_nothing = team.limits.remove(limit).is_none() && own.is_empty();
        let imposed = api.directory.load().administrators_limits(name).of_user(limit);
        if is_team && lifts_nothing && imposed.is_some() {
            let why =
                format!("an administrator has set {limit} for '{name}'; you can only lower it");
            return Err(ApiError::Forbidden(why));
        }
        team.limits.extend(own);
        Ok(())
    };
    edit(api, caller, name, change).await
}

pub(super) async fn put_user(
    State(api): ApiState,
    caller: Caller,
    Path((name, limit)): Path<(String, String)>,
    body: Body<SetLimit>,
) -> Result<StatusCode, ApiError> {
    set_of_user(&api, &caller, (&name, &limit), Some(body.0?.value)).await
}

pub(super) async fn delete_user(
    State(api): ApiState,
    caller: Caller,
    Path((name, limit)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    set_of_user(&api, &caller, (&name, &limit), None).await
}

#[derive(Debug, Deserialize)]
pub(super) struct VhostQuery {
    /// Adds the usage, and the virtual hosts without limits.
    #[serde(default)]
    with_usage: bool,
}

/// The limits of the virtual host in the path, or of all that have any.
pub(super) async fn list_vhosts(
    State(api): ApiState,
    caller: Caller,
    name: Option<Path<String>>,
    Query(query): Query<VhostQuery>,
) -> Result<Json<Vec<VhostLimits>>, ApiError> {
    if !caller.is(Tag::Monitoring) {
        caller.must_be(Tag::Policymaker)?;
    }
    let vhosts = match caller.vhosts(&api, name).await {
        // RabbitMQ's tools expect an empty list.
        Err(ApiError::NotFound) => Vec::new(),
        vhosts => vhosts?,
    };
    let mut usage = if query.with_usage { usage(&api, &vhosts).await? } else { BTreeMap::new() };
    let settings = api.settings().await?;
    let show = |vhost: &Arc<str>| {
        let (limits, usage) = (settings.get(&vhost_key(vhost)), usage.remove(vhost));
        let value = limits.map(|table| to_object(table)).unwrap_or_default();
        let is_listed = limits.is_some() || usage.is_some();
        is_listed.then(|| VhostLimits { vhost: vhost.to_string(), value, usage })
    };
    Ok(Json(vhosts.iter().filter_map(show).collect()))
}

async fn usage(api: &Api, vhosts: &[Arc<str>]) -> Result<BTreeMap<Arc<str>, VhostUsage>, ApiError> {
    let (broker, topology) = (api.broker()?.clone(), api.view().await?.topology);
    let mut all = BTreeMap::from_iter(vhosts.iter().map(|vhost| {
        let queues = topology.limited_queue_count(vhost).unwrap_or_default() as u64;
        (Arc::clone(vhost), VhostUsage { queues, ..VhostUsage::default() })
    }));
    for storage in broker.storage_usage().await {
        if let Some(usage) = all.get_mut(&storage.vhost) {
            (usage.bytes, usage.trash_bytes) = (storage.bytes, storage.trash_bytes);
            usage.publishers_refused = storage.is_blocked;
        }
    }
    spawn_blocking(move || {
        for connection in pace::each(broker.each_connection()) {
            if let Some(usage) = connection.vhost.and_then(|vhost| all.get_mut(&vhost)) {
                usage.connections += 1;
            }
        }
        all
    })
    .await
}

pub(super) async fn put_vhost(
    State(api): ApiState,
    Path((name, limit)): Path<(String, String)>,
    body: Body<SetLimit>,
) -> Result<StatusCode, ApiError> {
    set(&api, vhost_key(&name), &limit, Some(body.0?.value)).await
}

pub(super) async fn delete_vhost(
    State(api): ApiState,
    Path((name, limit)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    api.existing_vhost(&name).await?;
    set(&api, vhost_key(&name), &limit, None).await
}
