//! The routes that export and import definitions.

mod deleting;
pub(crate) mod file;
mod form;
mod links;
pub(crate) mod open_items;
mod pruning;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::Json;
use axum::body::Bytes;
use axum::extract::rejection::QueryRejection;
use axum::extract::{FromRequest, Path, Query, State};
use axum::http::{StatusCode, Uri, header};
use isthmus_api::definitions::{DefinitionsDocument, ImportReport, LeftOut};
use isthmus_api::previews::ImportPreview;
use isthmus_api::pruning::ImportParameters;
use isthmus_definitions::{Definitions, Document, ImportOptions};
use serde::Deserialize;
use tokio::sync::OwnedMutexGuard;

use crate::api::body::{Unread, WithSchema};
use crate::api::caller::{Caller, Tag};
use crate::api::routes::{Route, table};
use crate::api::signature::{Either, Encoded};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState, request};
use crate::resources::trash::Permanence;

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/all-configuration" administrator export "Export all definitions";
    get    "/api/definitions" administrator export "Export all definitions; `secrets=true` adds the passwords and keys of bridges and upstreams, `secrets=false` omits password hashes, and `sessions=true` adds the queues of sessions";
    post   "/api/definitions" administrator import "Import definitions; `prune=true` also deletes what they omit";
    get    "/api/definitions/{vhost}" policymaker export_vhost "Export the definitions of a virtual host";
    post   "/api/definitions/{vhost}" policymaker import_vhost "Import definitions into a virtual host";
    post   "/api/definitions-preview" administrator preview "Compare definitions with the broker, and preview their import";
    post   "/api/definitions-preview/{vhost}" policymaker preview "The same for one virtual host";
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

#[derive(Deserialize)]
struct ExportParameters {
    secrets: Option<bool>,
    #[serde(default)]
    sessions: bool,
}

async fn export_response(
    api: &Api,
    vhost: &str,
    mut document: Document,
    ExportParameters { secrets, sessions }: ExportParameters,
) -> Result<Encoded<DefinitionsDocument>, ApiError> {
    let mut document = spawn_blocking(move || {
        if !sessions {
            document.remove_sessions();
        }
        if secrets == Some(false) {
            document.remove_secrets();
        }
        document
    })
    .await?;
    if secrets == Some(true) {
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
    Query(query): Query<ExportParameters>,
) -> Result<Encoded<DefinitionsDocument>, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let document = api.definitions()?.export(api.status.version()).await?;
    export_response(&api, "", document, query).await
}

async fn export_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    Query(mut query): Query<ExportParameters>,
) -> Result<Encoded<DefinitionsDocument>, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let definitions = api.definitions()?;
    let mut document = definitions.export_vhost(&vhost).await?;
    if query.secrets == Some(true) {
        caller.must_be(Tag::Administrator)?;
    } else if !caller.is(Tag::Administrator) {
        definitions.restrict_export(&caller.user, &vhost, &mut document).await?;
        query.secrets = Some(false);
    }
    export_response(&api, &vhost, document, query).await
}

async fn import(
    State(api): ApiState,
    caller: Caller,
    permanence: Permanence,
    body: Unread<DefinitionsDocument>,
) -> Result<ImportResponse, ApiError> {
    import_body(api, caller, None, permanence, body).await
}

async fn import_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    permanence: Permanence,
    body: Unread<DefinitionsDocument>,
) -> Result<ImportResponse, ApiError> {
    import_body(api, caller, Some(vhost), permanence, body).await
}

/// Checks that `caller` may import into `vhost`, or into the whole broker, and reads how.
async fn options(
    api: &Api,
    caller: &Caller,
    vhost: Option<String>,
    uri: Uri,
) -> Result<(ImportOptions, ImportParameters), ApiError> {
    let Query(parameters) = Query::<ImportParameters>::try_from_uri(&uri)
        .map_err(|error| ApiError::Invalid(error.body_text()))?;
    let ImportParameters { prune: prunes, all_vhosts, .. } = parameters;
    match &vhost {
        Some(_) if all_vhosts => {
            return Err(ApiError::Invalid("all-vhosts is not for one virtual host".to_owned()));
        }
        Some(vhost) => caller.must_manage(api, vhost).await?,
        None => caller.must_be(Tag::Administrator)?,
    }
    if parameters.preview_id.is_some() && !prunes {
        return Err(ApiError::Invalid("preview-id needs prune=true".to_owned()));
    }
    Ok((
        ImportOptions { vhost, user: Some(Arc::clone(&caller.user)), prunes, all_vhosts },
        parameters,
    ))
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
    api: &Arc<Api>,
    caller: &Caller,
    vhost: Option<String>,
    body: Unread<DefinitionsDocument>,
) -> Result<ImportPreview, ApiError> {
    let (options, parameters) = options(api, caller, vhost, body.0.uri().clone()).await?;
    let ((document, turn), api) = (read(api, body).await?, Arc::clone(api));
    let caller = caller.clone();
    let previewing = request::spawn_on_thread(Box::pin(async move {
        let _turn = turn;
        let (mut preview, deletions) =
            api.definitions()?.preview_import(document, &options).await?;
        if options.prunes {
            pruning::complete_preview(
                &api,
                &caller,
                &mut preview,
                &deletions,
                parameters.permanent,
            )
            .await?;
        }
        Ok(preview)
    }));
    previewing.await?
}

/// The virtual hosts and names of the document's topics that can have an archive.
fn fifo_topics(document: &Document, vhost: Option<&str>) -> Vec<[String; 2]> {
    let topics = document.section("topics").iter().filter_map(|topic| {
        let name = topic["name"].as_str().filter(|name| name.ends_with(".fifo"))?;
        Some([vhost.or(topic["vhost"].as_str())?, name].map(str::to_owned))
    });
    topics.collect()
}

async fn import_body(
    api: Arc<Api>,
    caller: Caller,
    vhost: Option<String>,
    permanence: Permanence,
    body: Unread<DefinitionsDocument>,
) -> Result<ImportResponse, ApiError> {
    let (options, parameters) = options(&api, &caller, vhost, body.0.uri().clone()).await?;
    let (document, turn) = read(&api, body).await?;
    let importing = request::spawn_on_thread(Box::pin(async move {
        let (_turn, definitions) = (turn, api.definitions()?);
        let topics = fifo_topics(&document, options.vhost.as_deref());
        let import = async {
            if options.prunes {
                let how = (&options, &parameters);
                return pruning::import(&api, &caller, document, how, permanence).await;
            }
            let plan = if caller.is(Tag::Administrator) {
                let plan = definitions.plan(document, options.vhost.clone()).await?;
                plan.on_behalf_of(Arc::clone(&caller.user))
            } else {
                definitions.prepare_import(document, &options).await?.plan
            };
            Ok(definitions.apply(plan).await?)
        };
        let left_out = api.import_with_archives(&caller, topics, permanence, import).await??;
        let (user, vhost, prunes) = (caller.user.name(), options.vhost, options.prunes);
        tracing::info!(%user, vhost, prunes, left_out = left_out.len(), "definitions imported");
        Ok(import_response(left_out))
    }));
    importing.await?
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
