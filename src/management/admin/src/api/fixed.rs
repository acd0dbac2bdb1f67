//! Constant responses, for RabbitMQ's tools that request features which Isthmus does not have.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_api::common::Object;
use isthmus_api::nodes::{FeatureFlag, MemoryBreakdown};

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

pub(super) async fn empty_list() -> Json<Vec<Object>> {
    Json(Vec::new())
}

/// What RabbitMQ answers for a node that does not tell what its memory is used for.
pub(super) async fn no_memory_breakdown() -> Json<MemoryBreakdown> {
    Json(MemoryBreakdown { memory: "not_available" })
}

pub(super) async fn nothing_to_do() -> StatusCode {
    StatusCode::NO_CONTENT
}

pub(super) async fn version(State(api): ApiState) -> Json<&'static str> {
    Json(api.status.version())
}

pub(super) async fn enable_feature_flag(Path(name): Path<String>) -> Result<StatusCode, ApiError> {
    if FEATURE_FLAGS.iter().any(|(known, _)| *known == name) {
        return Ok(StatusCode::NO_CONTENT);
    }
    // RabbitMQ answers 400 too.
    Err(ApiError::Invalid(format!("unsupported feature flag '{name}'; see /api/feature-flags")))
}

pub(super) async fn feature_flags() -> Json<Vec<FeatureFlag>> {
    let flag = |(name, desc)| FeatureFlag {
        name,
        desc,
        doc_url: "",
        state: "enabled",
        stability: "required",
        provided_by: "isthmus",
    };
    Json(FEATURE_FLAGS.into_iter().map(flag).collect())
}
