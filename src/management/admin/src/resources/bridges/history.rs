//! The history of a bridge.

use axum::extract::{Path, Query, State};

use crate::api::caller::Caller;
use crate::api::history::{Response, Wanted};
use crate::api::{ApiError, ApiState};
use crate::mirror::{BRIDGE_SERIES, STEP_MS};

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(wanted): Query<Wanted>,
) -> Response {
    caller.must_see(&api, &vhost).await?;
    api.bridges()?.list(Some(&vhost), Some(&name)).await.pop().ok_or(ApiError::NotFound)?;
    let history = api.mirror.routing().await.bridge_histories.get(&(vhost.into(), name.into()));
    wanted.respond(&BRIDGE_SERIES, &history.points(wanted.start_ms()), STEP_MS)
}
