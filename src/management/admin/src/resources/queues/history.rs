//! The history of a queue.

use axum::extract::{Path, Query, State};
use isthmus_broker::Leader;
use isthmus_model::now_ms;

use crate::api::caller::Caller;
use crate::api::history::{Response, Wanted};
use crate::api::{ApiError, ApiState};
use crate::mirror::{QUEUE_SERIES, STEP_MS};

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(wanted): Query<Wanted>,
) -> Response {
    caller.must_see(&api, &vhost).await?;
    let find = move |leader: &Leader<'_>| leader.dispatcher().queue_status(&vhost, &name);
    let (queue, _) = api.inspect(find).await?.ok_or(ApiError::NotFound)?;
    let known = api.mirror.queue(api.broker()?, queue.id).await.ok_or(ApiError::Unavailable)?;
    wanted.respond(&QUEUE_SERIES, &known.points(now_ms(), wanted.start_ms()), STEP_MS)
}
