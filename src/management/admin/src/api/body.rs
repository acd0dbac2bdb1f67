//! The bodies of requests.

use std::convert::Infallible;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{FromRequest, Request};
use serde::de::DeserializeOwned;

use super::ApiError;

/// The body of a request, or why it is invalid. As in RabbitMQ, it is read as JSON whatever its
/// content type, because curl declares every body as a form; and an empty body is an empty object.
pub(super) struct Body<T>(pub(super) Result<T, ApiError>);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Body<T> {
    type Rejection = Infallible;

    async fn from_request(request: Request, state: &S) -> Result<Self, Infallible> {
        let bytes = Bytes::from_request(request, state).await;
        Ok(Body(bytes.map_err(ApiError::from).and_then(|bytes| read(&bytes))))
    }
}

pub(super) fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    let Json(read) = Json::from_bytes(if body.is_empty() { b"{}" } else { body })?;
    Ok(read)
}
