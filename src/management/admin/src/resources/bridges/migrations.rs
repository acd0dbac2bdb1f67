//! Moves: the bridges with which `isthmus migrate` empties an old broker.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_api::common::Unchecked;
use isthmus_api::field;
use isthmus_api::migrations::{
    MoveActionOptions, MoveStatus, StartMoveResult, StartMoves, SwitchOff,
};
use isthmus_api::mqtt_import::{MqttImport, MqttImportResult};
use isthmus_model::CommandError;
use serde_json::Value;

use super::{check_listing, fields};
use crate::api::body::Body;
use crate::api::caller::Caller;
use crate::api::{Api, ApiError, ApiState};
use crate::resources::audit_log::Action;

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
) -> Result<Json<Vec<MoveStatus>>, ApiError> {
    let vhost = vhost.as_ref().map(|vhost| vhost.as_str());
    check_listing(&api, &caller, vhost).await?;
    Ok(Json(api.bridges()?.migrations(vhost).await))
}

pub(super) async fn switch_off(
    State(api): ApiState,
    caller: Caller,
) -> Result<Json<Vec<SwitchOff>>, ApiError> {
    check_listing(&api, &caller, None).await?;
    let mut all = api.bridges()?.switch_off().await;
    if let Some(whole) = api.migration()?.switch_off(&api.operator().await?).await {
        // Moves that run after the migration has finished check the whole broker too.
        all.retain(|it| it.broker != whole.broker || whole.finished && !it.finished);
        if all.iter().all(|it| it.broker != whole.broker) {
            all.push(whole);
        }
    }
    Ok(Json(all))
}

pub(super) async fn preview(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    body: Body<Unchecked<StartMoves>>,
) -> Result<Json<Vec<StartMoveResult>>, ApiError> {
    start_or_preview(&api, &caller, &vhost, body, true).await
}

pub(super) async fn start(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    body: Body<Unchecked<StartMoves>>,
) -> Result<Json<Vec<StartMoveResult>>, ApiError> {
    start_or_preview(&api, &caller, &vhost, body, false).await
}

async fn start_or_preview(
    api: &Api,
    caller: &Caller,
    vhost: &str,
    body: Body<Unchecked<StartMoves>>,
    preview: bool,
) -> Result<Json<Vec<StartMoveResult>>, ApiError> {
    caller.must_manage(api, vhost).await?;
    let operator = api.operator().await?;
    let request = serde_json::from_value(fields(body)?.into())
        .map_err(|error| CommandError::Invalid(error.to_string()))?;
    let request = StartMoves { preview, ..request };
    api.migration()?.check_manual_move()?;
    Ok(Json(api.bridges()?.start_moves(&*caller.user, &operator, vhost, request).await?))
}

pub(super) async fn import_mqtt(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    body: Body<MqttImport>,
) -> Result<Json<MqttImportResult>, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let import = body.0?;
    api.audit_intent("MQTT import", &vhost, &vhost).await?;
    let result = api.bridges()?.import_mqtt(&*caller.user, &vhost, import).await?;
    let MqttImportResult { sessions, messages, retained, .. } = result;
    if sessions + messages + retained > 0 {
        let name = format!("{sessions} sessions, {messages} queued, {retained} retained");
        api.audit(Action::Created, "MQTT import", &vhost, &name);
    }
    Ok(Json(result))
}

pub(super) async fn act(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name, action)): Path<(String, String, String)>,
    body: Body<Unchecked<MoveActionOptions>>,
) -> Result<StatusCode, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let operator = api.operator().await?;
    let force = fields(body)?.get(field!(MoveActionOptions, force)) == Some(&Value::Bool(true));
    api.bridges()?.act_on_move(&*caller.user, &operator, (&vhost, &name), &action, force).await?;
    Ok(StatusCode::NO_CONTENT)
}
