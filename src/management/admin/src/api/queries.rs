//! Continuous SQL queries: what operators do to them, and checks and previews.

mod metrics;
pub(super) mod workers;

use std::borrow::Cow;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use isthmus_model::CommandError;
use isthmus_queries::{Action, Change, Queries, Status};
use serde::Deserialize;
use serde_json::{Value, json};

pub(super) use self::metrics::write as write_metrics;
use super::body::Body;
use super::caller::Caller;
use super::pages::{Key, Part, Row};
use super::{Api, ApiError, ApiState};

impl Api {
    /// Connects the API to the queries. Only the first call has an effect.
    pub fn set_queries(&self, queries: Queries) {
        self.queries.set(queries).ok();
    }

    fn queries(&self) -> Result<&Queries, ApiError> {
        self.queries.get().ok_or(ApiError::Unavailable)
    }
}

/// The queries in the virtual hosts that `sees` accepts.
pub(super) async fn of_vhosts(
    api: &Api,
    sees: impl Fn(&str) -> bool,
) -> Result<Vec<Status>, ApiError> {
    let Some(queries) = api.queries.get() else { return Ok(Vec::new()) };
    let mut all = queries.list(None, None).await?;
    all.retain(|query| sees(&query.vhost));
    Ok(all)
}

struct QueryRow(Value);

impl Row for QueryRow {
    type Shown = Value;

    fn name(&self) -> Cow<'_, str> {
        self.0["name"].as_str().unwrap_or_default().into()
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        match &self.0[field] {
            Value::String(text) => Some(Key::Text(text.into())),
            other => other.as_f64().map(Key::Number),
        }
    }

    fn show(&self) -> Value {
        self.0.clone()
    }
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    part: Part,
) -> Result<Response, ApiError> {
    let vhosts = caller.vhosts(&api, vhost).await?;
    let all = of_vhosts(&api, |vhost| vhosts.iter().any(|seen| **seen == *vhost)).await?;
    part.old_of(&Vec::from_iter(all.iter().map(|query| QueryRow(json!(query)))))
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<Json<Status>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let missing = || CommandError::NotFound(format!("no query '{name}' in vhost '{vhost}'"));
    Ok(Json(api.queries()?.list(Some(&vhost), Some(&name)).await?.pop().ok_or_else(missing)?))
}

/// Does `action` for a policymaker: 201 if it has created the query.
async fn act(
    api: &Api,
    caller: Caller,
    (vhost, name): (String, String),
    action: Action,
) -> Result<StatusCode, ApiError> {
    caller.must_manage(api, &vhost).await?;
    let operator = api.operator().await?;
    let was_there = api.queries()?.act(caller.user, operator, (&vhost, &name), action).await?;
    Ok(if was_there { StatusCode::NO_CONTENT } else { StatusCode::CREATED })
}

pub(super) async fn put(
    State(api): ApiState,
    caller: Caller,
    Path(path): Path<(String, String)>,
    body: Body<Change>,
) -> Result<StatusCode, ApiError> {
    act(&api, caller, path, Action::Put(body.0?)).await
}

pub(super) async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path(path): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    act(&api, caller, path, Action::Delete).await
}

pub(super) async fn pause(
    State(api): ApiState,
    caller: Caller,
    Path(path): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    act(&api, caller, path, Action::Pause).await
}

pub(super) async fn resume(
    State(api): ApiState,
    caller: Caller,
    Path(path): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    act(&api, caller, path, Action::Resume).await
}

/// The body of a check or a preview.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Sql {
    sql: String,
}

pub(super) async fn check(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    body: Body<Sql>,
) -> Result<Json<Value>, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let (plan, warning) = api.queries()?.check(caller.user, Arc::from(vhost), body.0?.sql).await?;
    let mut plan = json!(plan);
    if let Some(warning) = warning {
        plan["warning"] = warning.into();
    }
    Ok(Json(plan))
}

pub(super) async fn start_preview(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    body: Body<Sql>,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let (id, plan) = api.queries()?.start_preview(caller.user, vhost.into(), body.0?.sql).await?;
    Ok((StatusCode::CREATED, Json(json!({ "id": id, "outputs": plan.outputs }))))
}

/// Which rows of a preview are wanted.
#[derive(Deserialize)]
pub(super) struct After {
    after: Option<String>,
}

pub(super) async fn get_preview(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, id)): Path<(String, String)>,
    Query(After { after }): Query<After>,
) -> Result<Response, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let invalid = |_| ApiError::Invalid("'after' must be the 'next' of an earlier response".into());
    let after = after.map_or(Ok(0), |after| after.parse()).map_err(invalid)?;
    let page = api.queries()?.preview(&*caller.user, &vhost, &id, after).await?;
    Ok(([(header::CONTENT_TYPE, "application/json")], page).into_response())
}

pub(super) async fn end_preview(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, id)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    api.queries()?.end_preview(&*caller.user, &vhost, &id).await?;
    Ok(StatusCode::NO_CONTENT)
}
