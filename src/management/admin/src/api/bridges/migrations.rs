//! Moves: the bridges with which `isthmus migrate` empties an old broker.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use serde_json::{Map, Value};

use super::Wanted;
use crate::api::body::Body;
use crate::api::caller::Caller;
use crate::api::{ApiError, ApiState};

pub(in crate::api) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path(wanted): Path<Wanted>,
) -> Result<Json<Value>, ApiError> {
    match &wanted.vhost {
        Some(vhost) => caller.must_see(&api, vhost).await?,
        // A node that does not lead must not answer that there are none.
        None => api.inspect(|_| ()).await?,
    }
    Ok(Json(api.bridges()?.migrations(wanted.vhost.as_deref()).await.into()))
}

pub(in crate::api) async fn start(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    body: Body<Map<String, Value>>,
) -> Result<Json<Value>, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let (operator, body) = (api.operator().await?, body.0?.into());
    Ok(Json(api.bridges()?.migrate(&*caller.user, &operator, &vhost, None, body).await?))
}

pub(in crate::api) async fn act(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name, action)): Path<(String, String, String)>,
    body: Body<Map<String, Value>>,
) -> Result<StatusCode, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let (operator, target) = (api.operator().await?, Some((&*name, &*action)));
    api.bridges()?.migrate(&*caller.user, &operator, &vhost, target, body.0?.into()).await?;
    Ok(StatusCode::NO_CONTENT)
}
