//! Rehearsals of a migration. Only administrators see them, because they quote routing keys.

use axum::Json;
use axum::extract::{Path, State};
use isthmus_api::common::Unchecked;
use isthmus_api::rehearsals::{Rehearsal, StartRehearsal};
use isthmus_model::CommandError;

use super::{check_listing, fields};
use crate::api::body::Body;
use crate::api::caller::Caller;
use crate::api::{ApiError, ApiState};
use crate::resources::audit_log::Action;

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
) -> Result<Json<Vec<Rehearsal>>, ApiError> {
    check_listing(&api, &caller, None).await?;
    Ok(Json(api.bridges()?.rehearsals()))
}

pub(super) async fn renew(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
) -> Result<Json<Rehearsal>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    api.bridges()?.renew_rehearsal(&vhost).map(Json).ok_or(ApiError::NotFound)
}

pub(super) async fn start(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    body: Body<Unchecked<StartRehearsal>>,
) -> Result<Json<Rehearsal>, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let request = serde_json::from_value(fields(body)?.into())
        .map_err(|error| CommandError::Invalid(error.to_string()))?;
    api.audit_intent("rehearsal", &vhost, &vhost).await?;
    let started = api.bridges()?.start_rehearsal(&*caller.user, &vhost, request).await?;
    api.audit(Action::Created, "rehearsal", &vhost, &started.from);
    Ok(Json(started))
}
