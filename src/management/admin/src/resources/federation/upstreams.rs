//! Upstreams and upstream sets. Each is a parameter, stored with the user who defined it.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_auth::{Internal, SharedDirectory};
use isthmus_broker::secrets::{self, Writer};
use isthmus_broker::{Broker, Settings, User};
use isthmus_definitions::objects::parameter::{
    EXTERNAL_OWNER, UPSTREAM_COMPONENT, UPSTREAM_SET_COMPONENT, VALUE, owner,
};
use isthmus_model::{CommandError, SettingKey, SettingKind, Table, Value};

use super::Federation;
use crate::api::caller::{Caller, Tag};
use crate::api::{Api, ApiError, ApiState};

/// A stored upstream.
pub(crate) struct Upstream<'s> {
    pub(crate) vhost: &'s Arc<str>,
    pub(crate) name: &'s str,
    table: &'s Table,
}

impl Upstream<'_> {
    /// `None` after an import; its links are paused then.
    pub(crate) fn owner(&self) -> Option<&str> {
        owner(self.table)
    }

    /// Its URIs, which can have passwords.
    pub(super) fn uris(&self) -> Vec<&str> {
        let Some(Value::Map(value)) = self.table.get(VALUE) else { return Vec::new() };
        match value.get("uri") {
            Some(Value::List(uris)) => uris.iter().filter_map(Value::as_str).collect(),
            one => one.and_then(Value::as_str).into_iter().collect(),
        }
    }
}

pub(super) fn all(settings: &Settings) -> impl Iterator<Item = Upstream<'_>> {
    settings.of_kind(SettingKind::ComponentParameter).filter_map(|(key, table)| {
        let (component, name) = key.component_and_name()?;
        (component == UPSTREAM_COMPONENT).then(|| Upstream { vhost: &key.vhost, name, table })
    })
}

/// Refuses a caller who is trusted less than the owner.
fn check_owner(api: &Api, caller: &Caller, stored: Option<&Table>) -> Result<(), ApiError> {
    Ok(check_user(&api.directory, &*caller.user, stored)?)
}

/// The same for a user.
pub(crate) fn check_user(
    directory: &SharedDirectory,
    user: &dyn User,
    stored: Option<&Table>,
) -> Result<(), CommandError> {
    let has_tag = |user: &dyn User| user.tags().iter().any(|tag| tag == Tag::Administrator.name());
    let is_administrator = |name: &str| has_tag(&*Internal::without_login(directory, name));
    // Only administrators can be external owners.
    let is_protected = stored.is_some_and(|table| {
        // One without an owner was imported by an administrator.
        let has_secrets = || table.get(VALUE).is_some_and(|it| !secrets::texts(it).is_empty());
        table.get(EXTERNAL_OWNER).is_some()
            || owner(table).map_or_else(has_secrets, is_administrator)
    });
    if is_protected && !has_tag(user) {
        let text = "only administrators may change an administrator's upstream or upstream set";
        return Err(CommandError::Refused(text.to_owned()));
    }
    Ok(())
}

/// Checks that `caller` may change an upstream or, with `is_set`, an upstream set.
pub(crate) async fn check_change(
    api: &Api,
    caller: &Caller,
    (vhost, name): (&str, &str),
    is_set: bool,
) -> Result<(), ApiError> {
    caller.must_manage(api, vhost).await?;
    let component = if is_set { UPSTREAM_SET_COMPONENT } else { UPSTREAM_COMPONENT };
    let stored = api.settings().await?.get(&SettingKey::parameter(vhost, component, name)).cloned();
    check_owner(api, caller, stored.as_deref())
}

/// The setting to store when `user` replaces `before` with `given`, whose masks keep its secrets.
pub(crate) fn defined(
    broker: &Broker,
    federation: &dyn Federation,
    user: &dyn User,
    key: &SettingKey,
    given: &Value,
    before: Option<Arc<Table>>,
) -> Result<Table, CommandError> {
    let (component, _) = key.component_and_name().unwrap_or_default();
    let before = before.map(|table| broker.open_secrets(key, &table)).unwrap_or_default();
    let value = secrets::completed(given, before.get(VALUE)).map_err(CommandError::Invalid)?;
    let mut table = federation.parameter(user, &key.vhost, component, value)?;
    Writer::of(&before).after(user, given).add_to(&mut table);
    Ok(broker.seal_secrets(key, table))
}

/// Defines an upstream or a set, and makes `caller` its owner: 201 if it is new.
pub(crate) async fn put(
    api: &Api,
    caller: &Caller,
    (component, key): (&str, SettingKey),
    value: Value,
) -> Result<StatusCode, ApiError> {
    if component == UPSTREAM_SET_COMPONENT {
        api.definitions()?.check_upstream_set_author(&*caller.user, &key.vhost)?;
    }
    let (broker, federation) = (api.broker()?, api.federation()?);
    let replace = |before: Option<&Table>| {
        check_owner(api, caller, before)?;
        let before = before.cloned().map(Arc::new);
        let table = defined(broker, &**federation, &*caller.user, &key, &value, before);
        Ok(Some(table.map_err(|error| match error {
            CommandError::Invalid(why) => {
                CommandError::Invalid(format!("Validation failed: {why}"))
            }
            other => other,
        })?))
    };
    let was_there = api.change(key.clone(), replace).await?;
    Ok(if was_there { StatusCode::NO_CONTENT } else { StatusCode::CREATED })
}

pub(crate) async fn delete(
    api: &Api,
    caller: &Caller,
    key: SettingKey,
) -> Result<StatusCode, ApiError> {
    let remove = |before: Option<&Table>| {
        check_owner(api, caller, Some(before.ok_or(ApiError::NotFound)?)).map(|()| None)
    };
    api.change(key, remove).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Makes `caller` the owner of an upstream that has none.
pub(super) async fn resume(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let (broker, federation) = (api.broker()?, api.federation()?);
    let key = SettingKey::parameter(&vhost, UPSTREAM_COMPONENT, &name);
    let take_over = |before: Option<&Table>| {
        let before = before.ok_or(ApiError::NotFound)?;
        if owner(before).is_some() {
            return Ok(Some(before.clone()));
        }
        check_owner(&api, &caller, Some(before))?;
        // With masks, so that the new owner does not become the writer of its secrets.
        let value = before.get(VALUE).map_or(Value::Null, secrets::masked);
        let before = Some(Arc::new(before.clone()));
        Ok(Some(defined(broker, &**federation, &*caller.user, &key, &value, before)?))
    };
    api.change(key.clone(), take_over).await?;
    Ok(StatusCode::NO_CONTENT)
}
