//! The routes that export and import definitions.

mod form;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use isthmus_definitions::{Definitions, Document};
use serde_json::json;

use super::caller::{Caller, Tag};
use super::{Api, ApiError, ApiState, request};

impl Api {
    /// The broker's definitions. Within a request, its user is the author of changes.
    ///
    /// # Errors
    /// If the broker has not started.
    pub fn definitions(&self) -> Result<Definitions, ApiError> {
        Ok(Definitions {
            broker: self.broker()?.clone(),
            directory: Arc::clone(&self.directory),
            hashing: self.hashing.clone(),
            settings_lock: Arc::clone(&self.changing),
            aws: self.aws_definitions.get().cloned(),
            author: request::author(),
        })
    }
}

pub(super) async fn export(
    State(api): ApiState,
    caller: Caller,
) -> Result<Json<Document>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    Ok(Json(api.definitions()?.export(api.status.version()).await?))
}

pub(super) async fn export_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
) -> Result<Json<Document>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    caller.must_see(&api, &vhost).await?;
    Ok(Json(api.definitions()?.export_vhost(&vhost).await?))
}

pub(super) async fn import(
    State(api): ApiState,
    caller: Caller,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    caller.must_be(Tag::Administrator)?;
    answer(&api, &caller, None, &headers, &body).await
}

pub(super) async fn import_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    caller.must_be(Tag::Administrator)?;
    caller.must_see(&api, &vhost).await?;
    answer(&api, &caller, Some(vhost), &headers, &body).await
}

/// Imports the document in a request: 204 if all of it was imported, otherwise 200 and what was
/// left out.
async fn answer(
    api: &Api,
    caller: &Caller,
    vhost: Option<String>,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<Response, ApiError> {
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let document = form::from_request(content_type, body)?;
    let (definitions, shown) = (api.definitions()?, vhost.clone());
    // In a task of its own, so that it completes even if the client disconnects.
    let user = Arc::clone(&caller.user);
    let importing = request::spawn(async move {
        definitions.apply(definitions.plan(document, vhost).await?.on_behalf_of(user)).await
    });
    let left_out = importing.await.map_err(|_| ApiError::Unavailable)??;
    let (user, vhost) = (caller.user.name(), shown);
    tracing::info!(%user, vhost, left_out = left_out.len(), "definitions imported");
    if left_out.is_empty() {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    Ok(Json(json!({ "left_out": left_out })).into_response())
}
