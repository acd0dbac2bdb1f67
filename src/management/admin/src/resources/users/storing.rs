//! Creates and changes users.

use std::collections::BTreeMap;

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use isthmus_api::users::{PutUser, SetPermission, SetUserTags, SetUserTeam};
use isthmus_auth::{Stamp, Team, User};
use isthmus_definitions::objects::user;
use isthmus_model::{CommandError, SettingKey, SettingKind, Table, json as convert, users};
use serde::Deserialize;

use super::permissions;
use crate::api::body::Body;
use crate::api::caller::Caller;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState, set_with};

#[derive(Debug, Deserialize)]
pub(super) struct PutQuery {
    /// Refuses to replace an existing user.
    #[serde(default)]
    if_absent: bool,
    /// Checked again here, because the user may be deleted while the password is hashed.
    #[serde(default, rename = "if-exists")]
    if_exists: bool,
    /// Gives a new user what an earlier user of this name left behind.
    #[serde(default)]
    adopt: bool,
}

pub(super) async fn put(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
    Query(query): Query<PutQuery>,
    body: Body<PutUser>,
) -> Result<StatusCode, ApiError> {
    let (mut body, key) = (body.0?, users::key(&name));
    if let Some(team) = caller.team(&api)? {
        body.team = body.team.or_else(|| body.permissions.keys().next().cloned());
        user::for_team(&team, &name, &mut body)?;
    }
    let limits = convert::table(std::mem::take(&mut body.limits));
    let granted = std::mem::take(&mut body.permissions);
    let (vhost, team_limits) = (body.team.clone(), body.team_limits.clone());
    let (hashing, before) = (api.hashing.clone(), api.directory.load().user(&name).cloned());
    let keeps_tags = body.tags.is_none();
    let making = move || user::definition(&hashing, before.as_deref(), &name, body);
    let mut user = spawn_blocking(making).await??;
    let _guard = api.changing.lock().await;
    // It may have changed while the password was hashed.
    let (name, before) = (&*key.name, api.directory.load().user(&key.name).cloned());
    query.check(name, before.is_some())?;
    user.team = user::membership(before.as_deref(), vhost.as_deref(), team_limits)?;
    user.stamp.user = match &before {
        Some(before) => before.stamp.user,
        None => Stamp::random(&user.password_hash).map_err(|_| ApiError::Unavailable)?.user,
    };
    if let Some(before) = before.as_ref().filter(|_| keeps_tags) {
        user.tags.clone_from(&before.tags);
    }
    let (team, table) = (caller.team(&api)?, user.table());
    if let Some(team) = &team {
        team.check(&key, Some(&table))?;
    }
    if let Some(vhost) = &vhost {
        check_team(&api, vhost).await?;
    }
    let granted = checked_permissions(&api, team.as_ref(), name, granted).await?;
    if before.is_none() {
        prepare_name(&api, &caller, name, query.adopt).await?;
    }
    let mut operator = api.operator().await?;
    // First, so that invalid limits do not leave a user without any.
    if !limits.is_empty() {
        let key = SettingKey::global(SettingKind::UserLimit, name);
        set_with(&mut operator, key, Some(limits)).await?;
    }
    for (key, table) in [(key, table)].into_iter().chain(granted) {
        set_with(&mut operator, key, Some(table)).await?;
    }
    Ok(if before.is_none() { StatusCode::CREATED } else { StatusCode::NO_CONTENT })
}

impl PutQuery {
    fn check(&self, name: &str, exists: bool) -> Result<(), ApiError> {
        let state = match exists {
            true if self.if_absent => "already exists",
            false if self.if_exists => "no longer exists",
            _ => return Ok(()),
        };
        Err(ApiError::Precondition(format!("the user '{name}' {state}")))
    }
}

async fn must_have_vhost(api: &Api, vhost: &str) -> Result<(), ApiError> {
    match api.existing_vhost(vhost).await {
        Err(ApiError::NotFound) => {
            Err(ApiError::Invalid(format!("there is no virtual host '{vhost}'")))
        }
        found => found.map(drop),
    }
}

/// Checks that a user can be given to the team of `vhost`. An empty name stands for no team.
async fn check_team(api: &Api, vhost: &str) -> Result<(), ApiError> {
    if vhost.is_empty() {
        return Ok(());
    }
    // Release 0.5 would ignore its limits, and drop its team when it changes the user.
    api.broker()?.check_newest_format("a team's user")?;
    must_have_vhost(api, vhost).await
}

/// The settings for the permissions that come with a user, so that none is refused after the user
/// is stored.
async fn checked_permissions(
    api: &Api,
    team: Option<&Team>,
    user: &str,
    granted: BTreeMap<String, SetPermission>,
) -> Result<Vec<(SettingKey, Table)>, ApiError> {
    let mut all = Vec::new();
    for (vhost, permission) in granted {
        let key = SettingKey::of_vhost(SettingKind::Permission, &vhost, user);
        team.map_or(Ok(()), |team| team.check(&key, None))?;
        must_have_vhost(api, &vhost).await?;
        let before = api.settings().await?.get(&key).cloned();
        let table = permissions::table(api, permission, before.as_deref())?;
        team.map_or(Ok(()), |team| team.check(&key, Some(&table)))?;
        all.push((key, table));
    }
    Ok(all)
}

/// Keeps a new user from inheriting what is stored under its name, unless it `adopts` that.
async fn prepare_name(
    api: &Api,
    caller: &Caller,
    name: &str,
    adopts: bool,
) -> Result<(), ApiError> {
    let is_team = caller.team(api)?.is_some();
    if adopts && is_team {
        let why = "only an administrator can hand over what a deleted user owned";
        return Err(ApiError::Forbidden(why.to_owned()));
    }
    if adopts {
        let by = caller.user.name();
        tracing::info!(
            ?by,
            user = name,
            "the new user takes over the sessions and subscriptions of a deleted user with this name"
        );
        return Ok(());
    }
    match api.definitions()?.release_user_name(name).await.map_err(ApiError::from) {
        // The reason may name other virtual hosts.
        Err(ApiError::Broker(CommandError::Precondition(_))) if is_team => {
            Err(ApiError::Precondition(format!(
                "an earlier user named '{name}' still owns sessions, subscriptions or \
                 transactions; choose another name, or ask an administrator"
            )))
        }
        released => released,
    }
}

/// Changes a part of an existing user. [`put`] would also replace the password.
pub(super) async fn edit(
    api: &Api,
    caller: &Caller,
    name: &str,
    change: impl FnOnce(&mut User) -> Result<(), ApiError>,
) -> Result<StatusCode, ApiError> {
    let key = users::key(name);
    let checked = |before: Option<&Table>| {
        let team = caller.team(api)?;
        let before = before.filter(|_| team.as_ref().is_none_or(|team| team.sees(&key)));
        let user = User::read(before.ok_or(ApiError::NotFound)?);
        let mut user = user.map_err(|error| ApiError::Invalid(error.to_string()))?;
        change(&mut user)?;
        let table = user.table();
        team.map_or(Ok(()), |team| team.check(&key, Some(&table)))?;
        Ok(Some(table))
    };
    api.change(key.clone(), checked).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn put_tags(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<SetUserTags>,
) -> Result<StatusCode, ApiError> {
    let given = body.0?.tags;
    let tags = given.iter().map(|tag| tag.trim()).filter(|tag| !tag.is_empty());
    let tags = tags.map(str::to_owned).collect();
    let change = |user: &mut User| {
        user.tags = tags;
        Ok(())
    };
    edit(&api, &caller, &name, change).await
}

pub(super) async fn put_team(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<SetUserTeam>,
) -> Result<StatusCode, ApiError> {
    let vhost = body.0?.team;
    check_team(&api, &vhost).await?;
    let change = |user: &mut User| {
        user.team = user::membership(Some(user), Some(&vhost), None)?;
        Ok(())
    };
    edit(&api, &caller, &name, change).await
}
