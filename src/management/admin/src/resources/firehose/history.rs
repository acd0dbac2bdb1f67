//! The history of a delivery stream.

use axum::extract::{Path, Query, State};
use isthmus_model::{SettingKey, SettingKind};

use crate::api::caller::Caller;
use crate::api::history::{Response, Wanted};
use crate::api::{ApiError, ApiState};
use crate::mirror::{DELIVERY_STREAM_SERIES, STEP_MS};

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(wanted): Query<Wanted>,
) -> Response {
    caller.must_see(&api, &vhost).await?;
    let key = SettingKey::of_vhost(SettingKind::DeliveryStream, &vhost, &name);
    api.settings().await?.get(&key).ok_or(ApiError::NotFound)?;
    let history = api.mirror.routing().await.streams.delivery_streams.get(&(key.vhost, key.name));
    wanted.respond(&DELIVERY_STREAM_SERIES, &history.points(wanted.start_ms()), STEP_MS)
}
