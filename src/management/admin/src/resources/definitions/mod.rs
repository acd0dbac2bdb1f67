//! The routes that export and import definitions.

pub(crate) mod file;
mod form;
mod links;
pub(crate) mod open_items;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::Json;
use axum::body::Bytes;
use axum::extract::rejection::QueryRejection;
use axum::extract::{FromRequest, Path, Query, State};
use axum::http::{StatusCode, header};
use isthmus_api::definitions::{DefinitionsDocument, ImportReport, LeftOut};
use isthmus_api::previews::ImportPreview;
use isthmus_definitions::{Definitions, Document};
use serde::Deserialize;
use tokio::sync::OwnedMutexGuard;

use crate::api::body::{Unread, WithSchema};
use crate::api::caller::{Caller, Tag};
use crate::api::routes::{Route, table};
use crate::api::signature::{Either, Encoded};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState, request};

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/all-configuration" administrator export "Export all definitions";
    get    "/api/definitions" administrator export "Export all definitions; `secrets=true` adds the passwords and keys of bridges and upstreams";
    post   "/api/definitions" administrator import "Import definitions";
    get    "/api/definitions/{vhost}" administrator export_vhost "Export the definitions of a virtual host";
    post   "/api/definitions/{vhost}" administrator import_vhost "Import definitions into a virtual host";
    post   "/api/definitions-preview" administrator preview "Compare definitions with the broker, and preview their import";
    post   "/api/definitions-preview/{vhost}" administrator preview "The same for one virtual host";
};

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
            links: links::of(self),
            starts_links: false,
            default_queue_type: self.default_queue_type.get().cloned(),
            adopts_sessions: false,
            author: request::author(),
        })
    }
}

#[derive(Deserialize)]
pub(crate) struct SecretsOption {
    secrets: Option<bool>,
}

/// The query parameter `secrets`.
pub(crate) type SecretsQuery = Result<Query<SecretsOption>, QueryRejection>;

pub(crate) fn wants_secrets(query: SecretsQuery) -> Result<Option<bool>, ApiError> {
    query.map(|Query(it)| it.secrets).map_err(|error| ApiError::Invalid(error.body_text()))
}

async fn export_response(
    api: &Api,
    vhost: &str,
    mut document: Document,
    query: SecretsQuery,
) -> Result<Encoded<DefinitionsDocument>, ApiError> {
    if wants_secrets(query)? == Some(true) {
        if let Some(object) = api.definitions()?.add_secrets(&mut document).first() {
            return Err(ApiError::Precondition(format!(
                "the secret of {object} cannot be decrypted; give this node the key ring's secret \
                 in auth.secret_file, or enter the password or key again"
            )));
        }
        api.audit_intent("secrets_export", vhost, "definitions").await?;
    }
    Ok(Encoded::new(Json(document)))
}

async fn export(
    State(api): ApiState,
    caller: Caller,
    query: SecretsQuery,
) -> Result<Encoded<DefinitionsDocument>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let document = api.definitions()?.export(api.status.version()).await?;
    export_response(&api, "", document, query).await
}

async fn export_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    query: SecretsQuery,
) -> Result<Encoded<DefinitionsDocument>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    caller.must_see(&api, &vhost).await?;
    let document = api.definitions()?.export_vhost(&vhost).await?;
    export_response(&api, &vhost, document, query).await
}

async fn import(
    State(api): ApiState,
    caller: Caller,
    body: Unread<DefinitionsDocument>,
) -> Result<ImportResponse, ApiError> {
    caller.must_be(Tag::Administrator)?;
    import_body(&api, &caller, None, body).await
}

async fn import_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    body: Unread<DefinitionsDocument>,
) -> Result<ImportResponse, ApiError> {
    caller.must_be(Tag::Administrator)?;
    caller.must_see(&api, &vhost).await?;
    import_body(&api, &caller, Some(vhost), body).await
}

/// Reads a document. Its turn keeps other large documents out of memory.
async fn read(
    api: &Api,
    WithSchema(request, _): Unread<DefinitionsDocument>,
) -> Result<(Document, OwnedMutexGuard<()>), ApiError> {
    let content_type = request.headers().get(header::CONTENT_TYPE).cloned();
    let body = Bytes::from_request(request, &()).await?;
    let turn = Arc::clone(&api.importing).lock_owned().await;
    spawn_blocking(move || {
        let content_type = content_type.as_ref().and_then(|value| value.to_str().ok());
        Ok((form::from_request(content_type, &body)?, turn))
    })
    .await?
}

async fn preview(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    body: Unread<DefinitionsDocument>,
) -> Result<Json<ImportPreview>, ApiError> {
    preview_of(&api, &caller, vhost.map(|Path(vhost)| vhost), body).await.map(Json)
}

pub(crate) async fn preview_of(
    api: &Api,
    caller: &Caller,
    vhost: Option<String>,
    body: Unread<DefinitionsDocument>,
) -> Result<ImportPreview, ApiError> {
    if let Some(vhost) = &vhost {
        caller.must_see(api, vhost).await?;
    }
    let ((document, turn), definitions) = (read(api, body).await?, api.definitions()?);
    let previewing = request::spawn(async move {
        let _turn = turn;
        definitions.preview_import(document, vhost).await
    });
    Ok(previewing.await.map_err(|_| ApiError::Unavailable)??)
}

async fn import_body(
    api: &Api,
    caller: &Caller,
    vhost: Option<String>,
    body: Unread<DefinitionsDocument>,
) -> Result<ImportResponse, ApiError> {
    let (document, turn) = read(api, body).await?;
    let (definitions, shown) = (api.definitions()?, vhost.clone());
    // In a task of its own, so that it completes even if the client disconnects.
    let user = Arc::clone(&caller.user);
    let importing = request::spawn(async move {
        let _turn = turn;
        definitions.apply(definitions.plan(document, vhost).await?.on_behalf_of(user)).await
    });
    let left_out = importing.await.map_err(|_| ApiError::Unavailable)??;
    let (user, vhost) = (caller.user.name(), shown);
    tracing::info!(%user, vhost, left_out = left_out.len(), "definitions imported");
    Ok(import_response(left_out))
}

pub(crate) type ImportResponse = Either<StatusCode, Json<ImportReport>>;

/// 204 if everything was imported, otherwise 200 and what was skipped.
pub(crate) fn import_response(left_out: Vec<LeftOut>) -> ImportResponse {
    if left_out.is_empty() {
        Either::Left(StatusCode::NO_CONTENT)
    } else {
        Either::Right(Json(ImportReport { left_out }))
    }
}
