//! Policies and operator policies.

use std::convert::Infallible;

use axum::Json;
use axum::extract::{FromRequestParts, Path, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use isthmus_definitions::objects::policy;
use isthmus_model::{SettingKey, SettingKind};
use serde_json::{Map, Value};

use super::body::Body;
use super::caller::Caller;
use super::{Api, ApiError, ApiState};

/// The kind of policy that a request is about, by its path.
pub(super) struct Kind(pub(super) SettingKind);

impl<S: Send + Sync> FromRequestParts<S> for Kind {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Kind, Infallible> {
        let is_operators = parts.uri.path().starts_with("/api/operator-policies");
        Ok(Kind(if is_operators { SettingKind::OperatorPolicy } else { SettingKind::Policy }))
    }
}

/// All policies of a kind, in virtual hosts that `caller` may see.
async fn all(api: &Api, caller: &Caller, kind: SettingKind) -> Result<Vec<Value>, ApiError> {
    let settings = api.settings().await?;
    let mut shown = Vec::new();
    for (key, table) in settings.of_kind(kind) {
        if caller.sees(&key.vhost).await {
            shown.push(policy::to_json(key, table));
        }
    }
    Ok(shown)
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    Kind(kind): Kind,
) -> Result<Json<Value>, ApiError> {
    Ok(Json(Value::Array(all(&api, &caller, kind).await?)))
}

pub(super) async fn list_of_vhost(
    State(api): ApiState,
    caller: Caller,
    Kind(kind): Kind,
    Path(vhost): Path<String>,
) -> Result<Json<Value>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let mut policies = all(&api, &caller, kind).await?;
    policies.retain(|policy| policy["vhost"] == *vhost);
    Ok(Json(Value::Array(policies)))
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Kind(kind): Kind,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<Json<Value>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let policies = all(&api, &caller, kind).await?;
    let found = policies.into_iter().find(|p| p["vhost"] == *vhost && p["name"] == *name);
    found.map(Json).ok_or(ApiError::NotFound)
}

pub(super) async fn put(
    State(api): ApiState,
    caller: Caller,
    Kind(kind): Kind,
    Path((vhost, name)): Path<(String, String)>,
    body: Body<Map<String, Value>>,
) -> Result<StatusCode, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let table = policy::table(body.0?);
    let key = SettingKey::of_vhost(kind, &vhost, &name);
    api.definitions()?.check_policy_author(&*caller.user, &key, &table).await?;
    let asked = key.clone();
    let is_new = api.inspect(move |shard| shard.ledger().settings().get(&asked).is_none()).await?;
    api.set(key, Some(table)).await?;
    Ok(if is_new { StatusCode::CREATED } else { StatusCode::NO_CONTENT })
}

pub(super) async fn delete(
    State(api): ApiState,
    caller: Caller,
    Kind(kind): Kind,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let key = SettingKey::of_vhost(kind, &vhost, &name);
    let asked = key.clone();
    if api.inspect(move |shard| shard.ledger().settings().get(&asked).is_none()).await? {
        return Err(ApiError::NotFound);
    }
    api.set(key, None).await?;
    Ok(StatusCode::NO_CONTENT)
}
