//! Behaviour flags: new defaults that are disabled in upgraded data directories.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_broker::Settings;
use isthmus_model::{Behaviour, SettingKey, Table};
use serde_json::{Value, json};

use super::body::Body;
use super::caller::{Caller, Tag};
use super::{ApiError, ApiState};

pub(super) async fn list(State(api): ApiState, _: Caller) -> Result<Json<Value>, ApiError> {
    let settings = api.inspect(|leader| leader.ledger().settings().clone()).await?;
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

/// The setting that gives the flag `name` the state in `given`.
pub(super) fn setting(name: &str, given: &Value) -> Result<(SettingKey, Option<Table>), String> {
    let flag = Behaviour::named(name).ok_or_else(|| {
        let known: Vec<&str> = Behaviour::ALL.iter().map(|flag| flag.name()).collect();
        format!("unknown behaviour flag '{name}'; the flags are {}", known.join(", "))
    })?;
    let enabled = given["enabled"].as_bool().ok_or("the field 'enabled' must be true or false")?;
    Ok((flag.key(), enabled.then(Table::default)))
}

/// The flags for an export: the disabled ones, since a new broker has all of them enabled.
pub(super) fn disabled(settings: &Settings) -> Vec<Value> {
    let disabled = Behaviour::ALL.iter().filter(|flag| !settings.is_enabled(**flag));
    disabled.map(|flag| json!({ "name": flag.name(), "enabled": false })).collect()
}
