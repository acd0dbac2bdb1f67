//! The history of an exchange.

use axum::extract::{Path, Query, State};

use super::name_in_path;
use crate::api::caller::Caller;
use crate::api::history::{Response, Wanted};
use crate::api::{ApiError, ApiState};
use crate::mirror::{EXCHANGE_SERIES, STEP_MS};

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(wanted): Query<Wanted>,
) -> Response {
    caller.must_see(&api, &vhost).await?;
    let name = name_in_path(&name);
    api.view().await?.topology.exchange(&vhost, name).map_err(|_| ApiError::NotFound)?;
    let history = api.mirror.routing().await.exchanges.get(&(vhost.into(), name.into()));
    wanted.respond(&EXCHANGE_SERIES, &history.points(wanted.start_ms()), STEP_MS)
}
