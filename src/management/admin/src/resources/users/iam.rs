//! IAM policies of users, and roles. A path with a virtual host names a role.

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_api::field;
use isthmus_api::iam::{IamPolicy, IamRole, IamUser, PutIamRole, PutIamUser};
use isthmus_auth::{FormError, iam};
use isthmus_definitions::objects::iam::{show_role, show_user, to_json};
use isthmus_definitions::objects::user::owner;
use isthmus_model::{SettingKey, SettingKind, Table};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::api::body::WithSchema;
use crate::api::caller::{Caller, Tag};
use crate::api::pages::{Key, Part};
use crate::api::setting_rows::{self, Entry, Listing};
use crate::api::signature::{Encoded, List};
use crate::api::{Api, ApiError, ApiState};
use crate::resources::vhosts;

const POLICIES: &str = field!(IamUser, policies);

/// What a path names: a user or a role, or one of their policies.
#[derive(Deserialize)]
pub(super) struct Named {
    vhost: Option<String>,
    name: String,
    policy: Option<String>,
}

impl Named {
    fn key(&self) -> SettingKey {
        match &self.vhost {
            Some(vhost) => SettingKey::of_vhost(SettingKind::Role, vhost, &self.name),
            None => SettingKey::global(SettingKind::IdentityPolicy, &self.name),
        }
    }
}

fn valid<T>(result: Result<T, FormError>) -> Result<T, ApiError> {
    result.map_err(|error| ApiError::Invalid(error.to_string()))
}

/// The users that have IAM policies, or the roles.
struct Principals(SettingKind);

impl Listing for Principals {
    fn kind(&self) -> SettingKind {
        self.0
    }

    fn field<'s>(&self, entry: Entry<'s>, field: &str) -> Option<Key<'s>> {
        (field == field!(IamUser, name)).then(|| Key::Text(self.text(entry)))
    }
}

pub(super) async fn users(
    State(api): ApiState,
    caller: Caller,
    part: Part,
) -> Result<List<IamUser>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let show = |entry: Entry<'_>| show_user(entry.key, entry.table);
    setting_rows::list(&api, part, Principals(SettingKind::IdentityPolicy), show).await
}

pub(super) async fn roles(
    State(api): ApiState,
    caller: Caller,
    part: Part,
) -> Result<List<IamRole>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let show = |entry: Entry<'_>| show_role(entry.key, entry.table);
    setting_rows::list(&api, part, Principals(SettingKind::Role), show).await
}

pub(super) async fn get_user(
    State(api): ApiState,
    caller: Caller,
    Path(named): Path<Named>,
) -> Result<Json<IamUser>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let (settings, key) = (api.settings().await?, named.key());
    Ok(Json(show_user(&key, settings.get(&key).ok_or(ApiError::NotFound)?)))
}

pub(super) async fn get_role(
    State(api): ApiState,
    caller: Caller,
    Path(named): Path<Named>,
) -> Result<Json<IamRole>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let (settings, key) = (api.settings().await?, named.key());
    Ok(Json(show_role(&key, settings.get(&key).ok_or(ApiError::NotFound)?)))
}

pub(super) async fn get_policy(
    State(api): ApiState,
    Path(named): Path<Named>,
) -> Result<Encoded<IamPolicy>, ApiError> {
    let (settings, key) = (api.settings().await?, named.key());
    let whole = to_json(&key, settings.get(&key).ok_or(ApiError::NotFound)?);
    let policy = named.policy.and_then(|name| whole[POLICIES].get(name));
    Ok(Encoded::new(Json(policy.ok_or(ApiError::NotFound)?)))
}

fn checked(api: &Api, key: &SettingKey, given: &Value) -> Result<Table, ApiError> {
    let directory = api.directory.load();
    let table = valid(iam::table(key, given, &directory))?;
    match owner(key, &table).filter(|user| directory.user(user).is_none()) {
        Some(user) => Err(ApiError::Invalid(format!("there is no user '{user}'"))),
        None => Ok(table),
    }
}

pub(super) async fn put_user(
    State(api): ApiState,
    caller: Caller,
    Path(named): Path<Named>,
    WithSchema(body, _): WithSchema<Bytes, PutIamUser>,
) -> Result<StatusCode, ApiError> {
    put(&api, &caller, &named, &body).await
}

pub(super) async fn put_role(
    State(api): ApiState,
    caller: Caller,
    Path(named): Path<Named>,
    WithSchema(body, _): WithSchema<Bytes, PutIamRole>,
) -> Result<StatusCode, ApiError> {
    put(&api, &caller, &named, &body).await
}

pub(super) async fn put_policy(
    State(api): ApiState,
    caller: Caller,
    Path(named): Path<Named>,
    WithSchema(body, _): WithSchema<Bytes, IamPolicy>,
) -> Result<StatusCode, ApiError> {
    put(&api, &caller, &named, &body).await
}

async fn put(
    api: &Api,
    caller: &Caller,
    named: &Named,
    body: &[u8],
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let (key, given) = (named.key(), valid(iam::read_body(body))?);
    if let Some(vhost) = named.vhost.as_deref().or(given[field!(PutIamUser, vhost)].as_str())
        && !vhosts::names(api).await?.iter().any(|known| **known == *vhost)
    {
        return Err(ApiError::Invalid(format!("there is no virtual host '{vhost}'")));
    }
    let change = |stored: Option<&Table>| {
        let Some(policy) = &named.policy else { return checked(api, &key, &given).map(Some) };
        let mut whole = match stored {
            Some(table) => to_json(&key, table),
            None if key.kind == SettingKind::Role => return Err(ApiError::NotFound),
            None => json!({}),
        };
        whole[POLICIES][policy] = given;
        checked(api, &key, &whole).map(Some)
    };
    let was_set = api.change(named.key(), change).await?;
    Ok(if was_set { StatusCode::NO_CONTENT } else { StatusCode::CREATED })
}

pub(super) async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path(named): Path<Named>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let key = named.key();
    let change = |stored: Option<&Table>| {
        let mut whole = to_json(&key, stored.ok_or(ApiError::NotFound)?);
        let Some(policy) = &named.policy else { return Ok(None) };
        // The setting stays when its last policy goes: removing an Allow must not widen anything.
        let removed = whole[POLICIES].as_object_mut().and_then(|all| all.remove(policy));
        removed.ok_or(ApiError::NotFound)?;
        checked(&api, &key, &whole).map(Some)
    };
    api.change(named.key(), change).await?;
    Ok(StatusCode::NO_CONTENT)
}
