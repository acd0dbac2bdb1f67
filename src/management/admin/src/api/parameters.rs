//! Parameters: JSON that is kept for tools, as RabbitMQ keeps what configures its plugins. Those of
//! virtual hosts belong to a component; global ones do not.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_definitions::objects::parameter::{
    BRIDGE_COMPONENT, CLUSTER_NAME, VALUE, all, all_global, check_component, check_global,
    is_federation, table,
};
use isthmus_definitions::objects::query;
use isthmus_model::{SettingKey, SettingKind, Table, json as convert};
use serde_json::{Map, Value};

use super::body::Body;
use super::bridges::{self, BridgeAction};
use super::caller::{Caller, Tag};
use super::federation::upstreams;
use super::{Api, ApiError, ApiState};

/// Components whose parameters are settings of their own here, and where these are set.
const SET_ELSEWHERE: [(&str, &str); 4] = [
    (query::COMPONENT, "/api/queries"),
    ("policy", "/api/policies"),
    ("operator_policy", "/api/operator-policies"),
    ("vhost-limits", "/api/vhost-limits"),
];

/// The parameters that `caller` may see and whose fields are as in `wanted`.
async fn seen(
    api: &Api,
    caller: &Caller,
    wanted: &[(&str, &str)],
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Policymaker)?;
    let mut seen = Vec::new();
    for parameter in all(&api.settings().await?) {
        let vhost = parameter["vhost"].as_str().unwrap_or_default();
        let is_wanted = wanted.iter().all(|(field, value)| parameter[*field] == **value);
        if is_wanted && caller.sees(vhost).await {
            seen.push(parameter);
        }
    }
    Ok(Json(Value::Array(seen)))
}

pub(super) async fn list(State(api): ApiState, caller: Caller) -> Result<Json<Value>, ApiError> {
    seen(&api, &caller, &[]).await
}

pub(super) async fn list_of_component(
    State(api): ApiState,
    caller: Caller,
    Path(component): Path<String>,
) -> Result<Json<Value>, ApiError> {
    seen(&api, &caller, &[("component", &component)]).await
}

pub(super) async fn list_of_vhost(
    State(api): ApiState,
    caller: Caller,
    Path((component, vhost)): Path<(String, String)>,
) -> Result<Json<Value>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    seen(&api, &caller, &[("component", &component), ("vhost", &vhost)]).await
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((component, vhost, name)): Path<(String, String, String)>,
) -> Result<Json<Value>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let wanted = [("component", &*component), ("vhost", &*vhost), ("name", &*name)];
    let Json(mut found) = seen(&api, &caller, &wanted).await?;
    let first = found.get_mut(0).map(Value::take);
    first.map(Json).ok_or(ApiError::NotFound)
}

fn given(body: Body<Map<String, Value>>) -> Result<Value, ApiError> {
    body.0?.remove(VALUE).ok_or_else(|| ApiError::Invalid(format!("'{VALUE}' is missing")))
}

/// Sets a parameter: 201 if it is new.
async fn set(api: &Api, key: SettingKey, value: Value) -> Result<StatusCode, ApiError> {
    let was_there = api.change(key, |_| Ok(Some(table(value)))).await?;
    Ok(if was_there { StatusCode::NO_CONTENT } else { StatusCode::CREATED })
}

async fn remove(api: &Api, key: SettingKey) -> Result<StatusCode, ApiError> {
    let remove = |before: Option<&Table>| before.map(|_| None).ok_or(ApiError::NotFound);
    api.change(key, remove).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// The key of a parameter that `caller` may set.
async fn settable(
    api: &Api,
    caller: &Caller,
    (component, vhost, name): &(String, String, String),
) -> Result<SettingKey, ApiError> {
    caller.must_be(Tag::Policymaker)?;
    caller.must_manage(api, vhost).await?;
    check_component(component)?;
    if let Some((_, route)) = SET_ELSEWHERE.iter().find(|(other, _)| other == component) {
        return Err(ApiError::Invalid(format!("use {route} for parameters of '{component}'")));
    }
    Ok(SettingKey::parameter(vhost, component, name))
}

pub(super) async fn put(
    State(api): ApiState,
    caller: Caller,
    Path(path): Path<(String, String, String)>,
    body: Body<Map<String, Value>>,
) -> Result<StatusCode, ApiError> {
    let key = settable(&api, &caller, &path).await?;
    if path.0 == BRIDGE_COMPONENT {
        let action = BridgeAction::Define(convert::value(given(body)?));
        return bridges::act(&api, &caller, (&path.1, &path.2), action).await;
    }
    if is_federation(&path.0) {
        return upstreams::put(&api, &caller, (&path.0, key), convert::value(given(body)?)).await;
    }
    set(&api, key, given(body)?).await
}

pub(super) async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path(path): Path<(String, String, String)>,
) -> Result<StatusCode, ApiError> {
    let key = settable(&api, &caller, &path).await?;
    if path.0 == BRIDGE_COMPONENT {
        return bridges::act(&api, &caller, (&path.1, &path.2), BridgeAction::Named("delete"))
            .await;
    }
    if is_federation(&path.0) {
        return upstreams::delete(&api, &caller, key).await;
    }
    remove(&api, key).await
}

pub(super) async fn list_global(
    State(api): ApiState,
    caller: Caller,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Policymaker)?;
    Ok(Json(Value::Array(all_global(&api.settings().await?))))
}

pub(super) async fn get_global(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<Value>, ApiError> {
    caller.must_be(Tag::Policymaker)?;
    let found =
        all_global(&api.settings().await?).into_iter().find(|parameter| parameter["name"] == *name);
    found.map(Json).ok_or(ApiError::NotFound)
}

pub(super) async fn put_global(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<Map<String, Value>>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let value = given(body)?;
    check_global(&name, &value)?;
    if name == CLUSTER_NAME {
        api.check_rename(value.as_str())?;
    }
    set(&api, SettingKey::global(SettingKind::GlobalParameter, &name), value).await
}

pub(super) async fn delete_global(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    if name == CLUSTER_NAME {
        api.check_rename(None)?;
    }
    remove(&api, SettingKey::global(SettingKind::GlobalParameter, &name)).await
}
