//! Parameters: JSON that is kept for tools, as RabbitMQ keeps what configures its plugins. Those of
//! virtual hosts belong to a component; global ones do not.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_api::common::Object;
use isthmus_api::policies::{GlobalParameter, Parameter, SetParameter};
use isthmus_broker::secrets::{self, Writer};
use isthmus_definitions::objects::parameter::{
    BRIDGE_COMPONENT, CLUSTER_NAME, VALUE, all, all_global, check_component, check_global,
    is_federation, table, value_of,
};
use isthmus_definitions::objects::query;
use isthmus_model::{SettingKey, SettingKind, Table, json as convert};
use serde_json::Value;

use crate::api::body::{Body, WithSchema};
use crate::api::caller::{Caller, Tag};
use crate::api::{Api, ApiError, ApiState};
use crate::resources::bridges::{self, BridgeAction};
use crate::resources::definitions::{SecretsQuery, wants_secrets};
use crate::resources::federation::upstreams;
use crate::resources::trash::Permanence;

/// Components whose parameters are settings of their own here, and where these are set.
const SET_ELSEWHERE: [(&str, &str); 4] = [
    (query::COMPONENT, "/api/queries"),
    ("policy", "/api/policies"),
    ("operator_policy", "/api/operator-policies"),
    ("vhost-limits", "/api/vhost-limits"),
];

/// The parameters that `caller` may see and that `is_wanted` accepts.
async fn seen(
    api: &Api,
    caller: &Caller,
    is_wanted: &(dyn Fn(&Parameter) -> bool + Sync),
) -> Result<Json<Vec<Parameter>>, ApiError> {
    caller.must_be(Tag::Policymaker)?;
    let mut seen = Vec::new();
    for parameter in all(&api.settings().await?) {
        if is_wanted(&parameter) && caller.sees(&parameter.vhost).await {
            seen.push(parameter);
        }
    }
    Ok(Json(seen))
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
) -> Result<Json<Vec<Parameter>>, ApiError> {
    seen(&api, &caller, &|_| true).await
}

pub(super) async fn list_of_component(
    State(api): ApiState,
    caller: Caller,
    Path(component): Path<String>,
) -> Result<Json<Vec<Parameter>>, ApiError> {
    seen(&api, &caller, &|one| one.component == component).await
}

pub(super) async fn list_of_vhost(
    State(api): ApiState,
    caller: Caller,
    Path((component, vhost)): Path<(String, String)>,
) -> Result<Json<Vec<Parameter>>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    seen(&api, &caller, &|one| one.component == component && one.vhost == vhost).await
}

/// The writer of its secrets gets them too, because Terraform compares them.
pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((component, vhost, name)): Path<(String, String, String)>,
    query: SecretsQuery,
) -> Result<Json<Parameter>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let is_wanted =
        |one: &Parameter| one.component == component && one.vhost == vhost && one.name == name;
    let Json(found) = seen(&api, &caller, &is_wanted).await?;
    let mut found = found.into_iter().next().ok_or(ApiError::NotFound)?;
    let key = SettingKey::parameter(&vhost, &component, &name);
    if wants_secrets(query)? != Some(false)
        && secrets::is_in_component(&component)
        && let Some(table) = api.recent_settings()?.get(&key)
        && Writer::of(table) == Writer::user(&*caller.user)
    {
        found.value = value_of(&api.broker()?.open_secrets(&key, table));
    }
    Ok(Json(found))
}

fn given(body: Body<Object>) -> Result<Value, ApiError> {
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
    WithSchema(body, _): WithSchema<Body<Object>, SetParameter>,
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
    permanence: Permanence,
) -> Result<StatusCode, ApiError> {
    let key = settable(&api, &caller, &path).await?;
    if path.0 == BRIDGE_COMPONENT {
        return bridges::remove(&api, &caller, (&path.1, &path.2), permanence).await;
    }
    if is_federation(&path.0) {
        return upstreams::delete(&api, &caller, key).await;
    }
    remove(&api, key).await
}

const CLUSTER_TAGS: &str = "cluster_tags";

impl Api {
    /// The stored ones, and defaults for those that RabbitMQ always has.
    async fn global_parameters(&self) -> Result<Vec<GlobalParameter>, ApiError> {
        let mut all = all_global(&self.settings().await?);
        let id = self.cluster_id().map(|id| ("internal_cluster_id", Value::String(id)));
        for (name, value) in [(CLUSTER_TAGS, Value::Array(Vec::new()))].into_iter().chain(id) {
            if all.iter().all(|stored| stored.name != name) {
                all.push(GlobalParameter { name: name.to_owned(), value });
            }
        }
        Ok(all)
    }

    pub(crate) fn cluster_tags(&self) -> Option<Object> {
        let key = SettingKey::global(SettingKind::GlobalParameter, CLUSTER_TAGS);
        let stored = self.broker().ok()?.settings().borrow().get(&key).cloned()?;
        value_of(&stored).as_object().cloned()
    }
}

pub(super) async fn list_global(
    State(api): ApiState,
    caller: Caller,
) -> Result<Json<Vec<GlobalParameter>>, ApiError> {
    caller.must_be(Tag::Policymaker)?;
    Ok(Json(api.global_parameters().await?))
}

pub(super) async fn get_global(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<GlobalParameter>, ApiError> {
    caller.must_be(Tag::Policymaker)?;
    let found = api.global_parameters().await?.into_iter().find(|parameter| parameter.name == name);
    found.map(Json).ok_or(ApiError::NotFound)
}

pub(super) async fn put_global(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
    WithSchema(body, _): WithSchema<Body<Object>, SetParameter>,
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
