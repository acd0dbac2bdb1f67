//! Answers that are always the same: RabbitMQ's tools ask for things that Isthmus does not have, and
//! must not stumble over that.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use serde_json::{Value, json};

use super::{ApiError, ApiState};

/// The release of RabbitMQ whose management API this is. Clients compare it with the oldest that
/// they work with.
pub(super) const RABBITMQ_VERSION: &str = "4.1.0";

/// What clients look for before they rely on a feature: name and description.
const FEATURE_FLAGS: [(&str, &str); 5] = [
    ("quorum_queue", "Quorum queues can be declared"),
    ("stream_filtering", "Consumers of streams can filter by value"),
    ("stream_queue", "Streams can be declared"),
    ("stream_single_active_consumer", "Streams can have a single active consumer"),
    ("user_limits", "Users can have limits"),
];

pub(super) async fn empty_list() -> Json<Value> {
    Json(json!([]))
}

/// What RabbitMQ answers for a node that does not tell what its memory is used for.
pub(super) async fn no_memory_breakdown() -> Json<Value> {
    Json(json!({ "memory": "not_available" }))
}

pub(super) async fn nothing_to_do() -> StatusCode {
    StatusCode::NO_CONTENT
}

pub(super) async fn version(State(api): ApiState) -> Json<Value> {
    Json(api.status.version().into())
}

pub(super) async fn enable_feature_flag(Path(name): Path<String>) -> Result<StatusCode, ApiError> {
    if FEATURE_FLAGS.iter().any(|(known, _)| *known == name) {
        return Ok(StatusCode::NO_CONTENT);
    }
    // RabbitMQ answers 400 too.
    Err(ApiError::Invalid(format!("unsupported feature flag '{name}'; see /api/feature-flags")))
}

pub(super) async fn feature_flags() -> Json<Value> {
    let flag = |(name, about)| {
        json!({
            "name": name,
            "desc": about,
            "doc_url": "",
            "state": "enabled",
            "stability": "required",
            "provided_by": "isthmus",
        })
    };
    Json(FEATURE_FLAGS.into_iter().map(flag).collect())
}
