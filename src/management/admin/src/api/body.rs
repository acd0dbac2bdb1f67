//! The bodies of requests.

use std::marker::PhantomData;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{FromRequest, Request};
use isthmus_api::common::Unchecked;
use isthmus_api::json_size;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::ApiError;

/// The body of a request, or why it is invalid. As in RabbitMQ, it is read as JSON whatever its
/// content type, because curl declares every body as a form; and an empty body is an empty object.
pub(crate) struct Body<T>(pub(crate) Result<T, ApiError>);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Body<T> {
    type Rejection = !;

    async fn from_request(request: Request, state: &S) -> Result<Self, !> {
        let is_import = request.uri().path().ends_with(isthmus_api::mqtt_import::PATH_END);
        let max = if is_import { json_size::IMPORT_MAX } else { json_size::REQUEST_MAX };
        let bytes = Bytes::from_request(request, state).await;
        Ok(Body(bytes.map_err(ApiError::from).and_then(|bytes| read_up_to(&bytes, max))))
    }
}

/// A body that may be large. The handler reads it after it has checked the caller's permissions.
pub(crate) type Unread<T> = WithSchema<Request, T>;

impl<T> Unread<T> {
    pub(crate) async fn read<B: DeserializeOwned>(self) -> Body<B> {
        let Ok(body) = Body::from_request(self.0, &()).await;
        body
    }
}

pub(crate) fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    read_up_to(body, json_size::REQUEST_MAX)
}

fn read_up_to<T: DeserializeOwned>(body: &[u8], parsed_max: usize) -> Result<T, ApiError> {
    json_size::check(body, parsed_max).map_err(ApiError::Invalid)?;
    let Json(read) = Json::from_bytes(if body.is_empty() { b"{}" } else { body })?;
    Ok(read)
}

/// Decodes a body. Unlike those of `Body<T>`, its errors have no prefix and no position.
pub(crate) fn decode<T: DeserializeOwned>(body: Body<Unchecked<T>>) -> Result<T, ApiError> {
    decode_json(body.0?.json)
}

pub(crate) fn decode_json<T: DeserializeOwned>(json: Value) -> Result<T, ApiError> {
    serde_json::from_value(json).map_err(|error| ApiError::Invalid(error.to_string()))
}

/// Refuses a body with fields, so that a condition such as `if_unused` is not silently ignored.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NoBody {}

impl<S: Send + Sync> FromRequest<S> for NoBody {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<NoBody, ApiError> {
        let Ok(body) = Body::<Unchecked<NoBody>>::from_request(request, state).await;
        decode(body)
    }
}

/// A body that is read by the extractor `E`, and documented with the schema of `T`.
pub(crate) struct WithSchema<E, T>(pub(crate) E, pub(crate) PhantomData<fn() -> T>);

impl<E: FromRequest<S>, T, S: Send + Sync> FromRequest<S> for WithSchema<E, T> {
    type Rejection = E::Rejection;

    async fn from_request(request: Request, state: &S) -> Result<Self, E::Rejection> {
        Ok(WithSchema(E::from_request(request, state).await?, PhantomData))
    }
}
