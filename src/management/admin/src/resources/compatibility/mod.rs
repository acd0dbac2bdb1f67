//! Constant responses, for RabbitMQ's tools that request features which Isthmus does not have.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_api::common::Object;
use isthmus_api::nodes::{DeprecatedFeature, FeatureFlag};

use crate::api::routes::{Route, table};
use crate::api::{ApiError, ApiState};

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/version" open version "The version of Isthmus";
    get    "/api/extensions" management empty_list "Extensions of the console: none";
    get    "/api/feature-flags" management feature_flags "Feature flags that clients check for";
    put    "/api/feature-flags/{name}/enable" administrator enable_feature_flag "Enable a feature flag; all listed flags are always enabled";
    get    "/api/deprecated-features" management deprecated_features "Features that RabbitMQ has deprecated, and whether they work here";
    get    "/api/deprecated-features/used" management empty_list "Deprecated features in use: none";
    post   "/api/rebalance/queues" administrator nothing_to_do "Rebalance queue leaders: no effect, since one node leads all queues";
    post   "/api/queues/{vhost}/{name}/actions" management nothing_to_do "Synchronise a queue: no effect, since queues are always in sync";
    get    "/api/queues/quorum/{vhost}/{name}/status" monitoring empty_list "The replicas of a queue: they are the nodes of the cluster";
};

pub(crate) use isthmus_api::overview::RABBITMQ_VERSION;

/// Tools cannot decode an overview without it.
pub(crate) const ERLANG_VERSION: &str = "0.0.0";

/// What RabbitMQ has deprecated: name, description, and whether clients can use it here.
const DEPRECATED_FEATURES: [(&str, &str, bool); 7] = [
    ("amqp_address_v1", "AMQP 1.0 addresses such as /queue/NAME", true),
    ("classic_queue_mirroring", "Mirroring policies; all durable queues are replicated", false),
    ("global_qos", "A prefetch limit for a whole channel", true),
    ("management_metrics_collection", "Statistics in the management API", true),
    ("queue_master_locator", "Has no effect, since one node leads all queues", true),
    ("ram_node_type", "Nodes that keep definitions only in memory", false),
    ("transient_nonexcl_queues", "Queues that are neither durable nor exclusive", true),
];

/// What clients look for before they rely on a feature: name and description.
const FEATURE_FLAGS: [(&str, &str); 5] = [
    ("quorum_queue", "Quorum queues can be declared"),
    ("stream_filtering", "Consumers of streams can filter by value"),
    ("stream_queue", "Streams can be declared"),
    ("stream_single_active_consumer", "Streams can have a single active consumer"),
    ("user_limits", "Users can have limits"),
];

async fn empty_list() -> Json<Vec<Object>> {
    Json(Vec::new())
}

async fn deprecated_features() -> Json<Vec<DeprecatedFeature>> {
    let feature = |(name, desc, is_permitted)| DeprecatedFeature {
        name,
        desc,
        doc_url: "",
        state: if is_permitted { "permitted" } else { "denied" },
        deprecation_phase: if is_permitted { "permitted_by_default" } else { "removed" },
        provided_by: "isthmus",
    };
    Json(DEPRECATED_FEATURES.into_iter().map(feature).collect())
}

async fn nothing_to_do() -> StatusCode {
    StatusCode::NO_CONTENT
}

async fn version(State(api): ApiState) -> Json<&'static str> {
    Json(api.status.version())
}

async fn enable_feature_flag(Path(name): Path<String>) -> Result<StatusCode, ApiError> {
    if FEATURE_FLAGS.iter().any(|(known, _)| *known == name) {
        return Ok(StatusCode::NO_CONTENT);
    }
    // RabbitMQ answers 400 too.
    Err(ApiError::Invalid(format!("unsupported feature flag '{name}'; see /api/feature-flags")))
}

async fn feature_flags() -> Json<Vec<FeatureFlag>> {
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
