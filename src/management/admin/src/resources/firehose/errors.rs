//! The error queue of a delivery stream.

use axum::Json;
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use isthmus_api::firehose::{ErrorRecordCount, ErrorRecordPage};
use serde::Deserialize;

use super::open;
use crate::api::ApiError;
use crate::api::aws::Target;
use crate::api::body::NoBody;
use crate::resources::audit_log::Action;

const LIMIT_DEFAULT: u64 = 100;
const LIMIT_MAX: u64 = 1_000;

#[derive(Deserialize)]
pub(super) struct Page {
    offset: Option<u64>,
    limit: Option<u64>,
}

pub(super) async fn list(
    target: Target,
    Query(page): Query<Page>,
) -> Result<Json<ErrorRecordPage>, ApiError> {
    let (stream, limit) = (open(&target).await?, page.limit.unwrap_or(LIMIT_DEFAULT));
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(ApiError::Invalid(format!("limit must be from 1 to {LIMIT_MAX}")));
    }
    Ok(Json(stream.error_records(page.offset.unwrap_or(0), limit).await?))
}

pub(super) async fn redrive(target: Target, _: NoBody) -> Result<Json<ErrorRecordCount>, ApiError> {
    let (api, _, _, Path((vhost, name))) = &target;
    let stream = open(&target).await?;
    api.audit_intent("delivery_stream_redrive", vhost, name).await?;
    let count = stream.redrive().await?;
    api.audit(Action::Created, "delivery_stream_redrive", vhost, name);
    Ok(Json(count))
}

pub(super) async fn purge(target: Target, _: NoBody) -> Result<StatusCode, ApiError> {
    let (api, _, _, Path((vhost, name))) = &target;
    let stream = open(&target).await?;
    api.audit_intent("delivery_stream_error_records", vhost, name).await?;
    stream.purge_errors().await?;
    api.audit(Action::Deleted, "delivery_stream_error_records", vhost, name);
    Ok(StatusCode::NO_CONTENT)
}
