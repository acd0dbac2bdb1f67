//! The history of a data stream.

use axum::extract::{Path, Query, State};

use crate::api::caller::Caller;
use crate::api::history::{Response, Wanted};
use crate::api::{ApiError, ApiState};
use crate::mirror::{DATA_STREAM_SERIES, STEP_MS};

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(wanted): Query<Wanted>,
) -> Response {
    caller.must_see(&api, &vhost).await?;
    let exists =
        api.view().await?.topology.exchange(&vhost, &name).is_ok_and(|e| e.is_super_stream());
    exists.then_some(()).ok_or(ApiError::NotFound)?;
    let history = api.mirror.routing().await.streams.data_streams.get(&(vhost.into(), name.into()));
    wanted.respond(&DATA_STREAM_SERIES, &history.points(wanted.start_ms()), STEP_MS)
}
