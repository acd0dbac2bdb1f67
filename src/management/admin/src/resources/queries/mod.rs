//! Continuous SQL queries: what operators do to them, and checks and previews.

pub(crate) mod findings;
pub(crate) mod metrics;
pub(crate) mod workers;

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use isthmus_api::queries::{
    PutQuery, QueryCheck, QueryPreview, QueryPreviewPage, QuerySql, QueryState, QueryStatus,
    QueryWarning,
};
use isthmus_model::CommandError;
use isthmus_queries::{Action, Queries};
use serde::Deserialize;

use crate::api::body::Body;
use crate::api::caller::Caller;
use crate::api::pages::Part;
use crate::api::routes::{Route, table};
use crate::api::signature::{Either, Encoded, List};
use crate::api::{Api, ApiError, ApiState};

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/queries" management list "All queries, with state, lag and last error";
    get    "/api/queries/{vhost}" management list "The queries of a virtual host";
    get    "/api/queries/{vhost}/{name}" management get "A query";
    put    "/api/queries/{vhost}/{name}" policymaker put "Create or replace a query";
    delete "/api/queries/{vhost}/{name}" policymaker delete "Delete a query with its state";
    post   "/api/queries/{vhost}/{name}/pause" policymaker pause "Pause a query";
    post   "/api/queries/{vhost}/{name}/resume" policymaker resume "Resume a query, or retry a failed one now";
    post   "/api/query-checks/{vhost}" policymaker check "Check SQL, and list what it reads and writes";
    post   "/api/query-previews/{vhost}" policymaker start_preview "Run SQL without writing its results";
    get    "/api/query-previews/{vhost}/{id}" policymaker get_preview "The rows of a preview, from the number `after` on";
    delete "/api/query-previews/{vhost}/{id}" policymaker end_preview "End a preview";
    get    "/api/query-workers" management workers::list "The connected SQL workers";
};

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
pub(crate) async fn of_vhosts(
    api: &Api,
    sees: impl Fn(&str) -> bool,
) -> Result<Vec<QueryStatus>, ApiError> {
    let Some(queries) = api.queries.get() else { return Ok(Vec::new()) };
    let mut all = queries.list(None, None).await?;
    all.retain(|query| sees(&query.vhost));
    Ok(all)
}

async fn list(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    part: Part,
) -> Result<List<QueryStatus>, ApiError> {
    let vhosts = caller.vhosts(&api, vhost).await?;
    let all = of_vhosts(&api, |vhost| vhosts.iter().any(|seen| **seen == *vhost)).await?;
    part.of_shown(&all)
}

async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<Json<QueryStatus>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let missing = || CommandError::NotFound(format!("no query '{name}' in vhost '{vhost}'"));
    Ok(Json(api.queries()?.list(Some(&vhost), Some(&name)).await?.pop().ok_or_else(missing)?))
}

/// Does `action` for a policymaker: 201 if it has created the query.
pub(crate) async fn act(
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

async fn put(
    State(api): ApiState,
    caller: Caller,
    Path(path): Path<(String, String)>,
    body: Body<PutQuery>,
) -> Result<Either<StatusCode, (StatusCode, Json<QueryWarning>)>, ApiError> {
    let status = act(&api, caller, path.clone(), Action::Put(body.0?)).await?;
    if status == StatusCode::CREATED
        && let Ok(found) = api.queries()?.list(Some(&path.0), Some(&path.1)).await
        && let [QueryStatus { state: QueryState::Waiting, error: Some(why), .. }] = &found[..]
    {
        return Ok(Either::Right((status, Json(QueryWarning { warning: why.to_string() }))));
    }
    Ok(Either::Left(status))
}

async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path(path): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    act(&api, caller, path, Action::Delete).await
}

async fn pause(
    State(api): ApiState,
    caller: Caller,
    Path(path): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    act(&api, caller, path, Action::Pause).await
}

async fn resume(
    State(api): ApiState,
    caller: Caller,
    Path(path): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    act(&api, caller, path, Action::Resume).await
}

async fn check(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    body: Body<QuerySql>,
) -> Result<Json<QueryCheck>, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    Ok(Json(api.queries()?.check(caller.user, Arc::from(vhost), body.0?).await?))
}

async fn start_preview(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    body: Body<QuerySql>,
) -> Result<(StatusCode, Json<QueryPreview>), ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let preview = api.queries()?.start_preview(caller.user, vhost.into(), body.0?).await?;
    Ok((StatusCode::CREATED, Json(preview)))
}

/// Which rows of a preview are wanted.
#[derive(Deserialize)]
struct After {
    after: Option<String>,
}

async fn get_preview(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, id)): Path<(String, String)>,
    Query(After { after }): Query<After>,
) -> Result<Encoded<QueryPreviewPage>, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let invalid = |_| ApiError::Invalid("'after' must be the 'next' of an earlier response".into());
    let after = after.map_or(Ok(0), |after| after.parse()).map_err(invalid)?;
    let page = api.queries()?.preview(&*caller.user, &vhost, &id, after).await?;
    Ok(Encoded::new(Json(page)))
}

async fn end_preview(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, id)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    api.queries()?.end_preview(&*caller.user, &vhost, &id).await?;
    Ok(StatusCode::NO_CONTENT)
}
