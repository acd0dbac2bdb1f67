//! Losses that other handlers count. Asking these gives the numbers that the user was shown.

use std::sync::Arc;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use isthmus_api::common::ErrorResponse;
use isthmus_api::firehose::DeliveryStreamStatus;
use isthmus_api::jobs::{ActOnMessages, JobPreview, MessageAction};
use isthmus_api::kinesis::DataStreamDetails;
use isthmus_api::previews::QueueEffect;
use serde::de::DeserializeOwned;

use super::{call, names};
use crate::api::{Api, ApiError, body, routes};

pub(super) const DATA_STREAM: &str = "/api/data-streams/{vhost}/{name}";
pub(super) const DELIVERY_STREAM: &str = "/api/delivery-streams/{vhost}/{name}";
pub(super) const ERROR_RECORDS: &str = "/api/delivery-streams/{vhost}/{name}/errors";
pub(super) const MESSAGES: &str = "/api/queues/{vhost}/{name}/messages/act";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reported {
    DataStream,
    DeliveryStream,
    ErrorRecords,
    Messages,
}

impl Reported {
    pub(super) async fn effect(
        self,
        api: &Arc<Api>,
        parts: &mut Parts,
        body: &[u8],
    ) -> Result<QueueEffect, ApiError> {
        let (vhost, name): (String, String) = names(parts).await?;
        let mut effect = QueueEffect { vhost, name, ..QueueEffect::default() };
        match self {
            Reported::DataStream => {
                let stream: DataStreamDetails = ask(api, parts, DATA_STREAM, None).await?;
                effect.discarded = stream.summary.messages;
            }
            Reported::DeliveryStream | Reported::ErrorRecords => {
                let status: DeliveryStreamStatus = ask(api, parts, DELIVERY_STREAM, None).await?;
                let reading = status.reading;
                // The records of a data stream stay in it.
                let loses_lag = self == Reported::DeliveryStream && reading.source.is_none();
                effect.discarded =
                    reading.error_queue.records + if loses_lag { reading.lag } else { 0 };
            }
            Reported::Messages => {
                let request: ActOnMessages = body::read(body)?;
                if request.action != MessageAction::Delete || request.dry_run {
                    return Ok(effect);
                }
                let dry_run = serde_json::json!(ActOnMessages { dry_run: true, ..request });
                let found: JobPreview =
                    ask(api, parts, MESSAGES, Some(dry_run.to_string())).await?;
                effect.discarded = found.messages;
                if !found.complete {
                    let (vhost, name) = (effect.vhost.clone(), effect.name.clone());
                    let status = api.inspect(move |it| it.dispatcher().queue_status(&vhost, &name));
                    let all = status.await?.map_or(0, |(_, stats)| stats.messages());
                    effect.at_risk = all.saturating_sub(found.looked_at);
                }
            }
        }
        Ok(effect)
    }
}

/// The response of the route at `path`, which has the same names: to a POST of `body`, or to a GET.
async fn ask<T: DeserializeOwned>(
    api: &Arc<Api>,
    parts: &Parts,
    path: &str,
    body: Option<String>,
) -> Result<T, ApiError> {
    let method = if body.is_some() { Method::POST } else { Method::GET };
    let route = routes::all()
        .find(|it| it.path == path && it.method.eq_ignore_ascii_case(method.as_str()))
        .ok_or(ApiError::NotFound)?;
    let response = call(api, route.handler, parts, (method, body.map(Body::from))).await;
    let status = response.status();
    let failed = |error: &dyn std::fmt::Display| ApiError::Failed(error.to_string());
    let text = axum::body::to_bytes(response.into_body(), usize::MAX).await;
    let text = text.map_err(|error| failed(&error))?;
    if status.is_success() {
        return serde_json::from_slice(&text).map_err(|error| failed(&error));
    }
    let ErrorResponse { reason, .. } = body::read(&text)?;
    Err(match status {
        StatusCode::NOT_FOUND => ApiError::NotFound,
        StatusCode::FORBIDDEN => ApiError::Forbidden(reason),
        StatusCode::SERVICE_UNAVAILABLE => ApiError::Unavailable,
        _ => ApiError::Invalid(reason),
    })
}
