//! Behaviour flags: new defaults that are disabled in upgraded data directories.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_definitions::objects::behaviour::setting;
use isthmus_model::Behaviour;
use serde_json::{Value, json};

use super::body::Body;
use super::caller::{Caller, Tag};
use super::{ApiError, ApiState};

pub(super) async fn list(State(api): ApiState, _: Caller) -> Result<Json<Value>, ApiError> {
    let settings = api.settings().await?;
    let show = |flag: &Behaviour| {
        let enabled = settings.is_enabled(*flag);
        json!({ "name": flag.name(), "enabled": enabled, "description": flag.description() })
    };
    Ok(Json(Behaviour::ALL.iter().map(show).collect()))
}

pub(super) async fn put(
    State(api): ApiState,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<Value>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let (key, value) = setting(&name, &body.0.unwrap_or_default()).map_err(ApiError::Invalid)?;
    api.set(key, value).await?;
    Ok(StatusCode::NO_CONTENT)
}
