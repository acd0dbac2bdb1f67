//! Behaviour flags: new defaults that are disabled in upgraded data directories.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_api::behaviours::{BehaviourFlag, SetBehaviourFlag};
use isthmus_api::common::Unchecked;
use isthmus_definitions::objects::behaviour::setting;
use isthmus_model::Behaviour;

use crate::api::body::Body;
use crate::api::caller::{Caller, Tag};
use crate::api::{ApiError, ApiState};

pub(super) async fn list(
    State(api): ApiState,
    _: Caller,
) -> Result<Json<Vec<BehaviourFlag>>, ApiError> {
    let settings = api.settings().await?;
    let format = api.broker()?.format().in_use;
    let show = |flag: &Behaviour| {
        let enabled = settings.is_enabled(*flag);
        BehaviourFlag {
            name: flag.name().into(),
            enabled,
            description: flag.description().into(),
            preparation: flag.preparation().map(Into::into),
            available: flag.format() <= format,
        }
    };
    Ok(Json(Behaviour::ALL.iter().map(show).collect()))
}

pub(super) async fn put(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<Unchecked<SetBehaviourFlag>>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let body = body.0.map(|body| body.json).unwrap_or_default();
    let (key, value) = setting(&name, &body).map_err(ApiError::Invalid)?;
    api.set(key, value).await?;
    Ok(StatusCode::NO_CONTENT)
}
