//! Definitions: everything that operators and applications have declared, as one JSON document in
//! RabbitMQ's form (<https://www.rabbitmq.com/docs/definitions>), users with their password hashes
//! included.
//!
//! An import first reads the document ([`document`]) and checks all of it ([`plan`]); then it
//! carries out what can be done ([`apply`]). What cannot be imported does not stop it, but is
//! reported ([`LeftOut`]).

mod apply;
mod document;
mod export;
mod left_out;
mod plan;
mod preview;
mod restore;
mod sns;
#[cfg(test)]
mod tests;
mod unsupported;

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use isthmus_model::{SettingKey, SettingKind, Table, Value as ModelValue};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

pub(super) use self::export::{export, export_vhost};
pub use self::left_out::{LeftOut, LeftOutCode};
use self::plan::{Known, Plan};
pub(super) use self::preview::preview;
pub(super) use self::restore::{owner, restore};
use super::caller::{Caller, Tag};
use super::users::UserBody;
use super::{Api, ApiError, ApiState, request};

/// The largest document, in bytes.
pub(crate) const BYTES_MAX: usize = 32 << 20;

/// The prefix of names that only the broker gives.
const RESERVED_PREFIX: &str = "amq.";

/// The parameter that remembers which document was imported at a start.
const IMPORTED: &str = "definitions.file";

/// How long an import at a start waits for the newest format of the log, without which parameters
/// and properties of virtual hosts cannot be stored. Clients wait longer for a new leader.
const FORMAT_PATIENCE: Duration = Duration::from_secs(3);

pub(super) async fn import(
    State(api): ApiState,
    caller: Caller,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    caller.must_be(Tag::Administrator)?;
    answer(api, &caller, None, &headers, &body).await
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
    answer(api, &caller, Some(vhost), &headers, &body).await
}

/// Imports the document in a request: 204 if all of it was imported, otherwise 200 and what was
/// left out.
async fn answer(
    api: Arc<Api>,
    caller: &Caller,
    vhost: Option<String>,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<Response, ApiError> {
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let document = document::from_request(content_type, body)?;
    let shown = vhost.clone();
    // In a task of its own, so that it completes even if the client disconnects.
    let importing = request::spawn(async move { import_document(&api, document, vhost).await });
    let left_out = importing.await.map_err(|_| ApiError::Unavailable)??;
    let (user, vhost) = (caller.user.name(), shown);
    tracing::info!(%user, vhost, left_out = left_out.len(), "definitions imported");
    if left_out.is_empty() {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    Ok(Json(json!({ "left_out": left_out })).into_response())
}

/// Imports all that can be imported, and returns the rest.
async fn import_document(
    api: &Api,
    document: Map<String, Value>,
    vhost: Option<String>,
) -> Result<Vec<LeftOut>, ApiError> {
    // Other requests must not change settings between the check and the changes.
    let guard = api.changing.lock().await;
    let known = known(api).await?;
    let planning = move || Plan::new(document, vhost.as_deref(), known);
    let plan = tokio::task::spawn_blocking(planning).await.map_err(|_| ApiError::Unavailable)?;
    let Plan { settings, topology, topics, mut left_out } = plan;
    left_out.extend(apply::apply(api, settings).await?);
    drop(guard);
    left_out.extend(apply::apply(api, topology).await?);
    left_out.extend(sns::import(api, &topics).await?);
    Ok(left_out)
}

async fn known(api: &Api) -> Result<Known, ApiError> {
    let (vhosts, topic_permissions, vhost_properties, parameters) = api
        .inspect(|shard| {
            let vhosts = shard.dispatcher().topology().vhosts().into_iter().cloned().collect();
            let of_kind = |kind| {
                let settings = shard.ledger().settings().of_kind(kind);
                settings.map(|(key, table)| (key.clone(), Arc::clone(table))).collect()
            };
            let [topics, properties] =
                [SettingKind::TopicPermission, SettingKind::VhostProperties].map(of_kind);
            (vhosts, topics, properties, of_kind(SettingKind::ComponentParameter))
        })
        .await?;
    let (directory, hashing) = (api.directory.load_full(), api.hashing.clone());
    Ok(Known { vhosts, directory, topic_permissions, vhost_properties, parameters, hashing })
}

/// Checks that `file` contains a document.
pub(super) fn check(file: &[u8]) -> Result<(), ApiError> {
    document::read(file).map(drop)
}

/// Imports the document in `file`, unless it is the one that was imported last. Returns what was
/// left out, or `None` if nothing was done.
pub(super) async fn import_once(api: &Api, file: &[u8]) -> Result<Option<Vec<LeftOut>>, ApiError> {
    let imported = SettingKey::global(SettingKind::Parameter, IMPORTED);
    let key = imported.clone();
    let last = api.inspect(move |shard| shard.ledger().settings().get(&key).cloned()).await?;
    let digest = ModelValue::String(format!("{:x}", Sha256::digest(file)));
    if last.is_some_and(|last| last.get("sha256") == Some(&digest)) {
        return Ok(None);
    }
    // It is not imported again, so nothing should be left out that can be stored in a moment.
    api.broker()?.wait_for_newest_format(FORMAT_PATIENCE).await;
    let left_out = import_document(api, document::read(file)?, None).await?;
    api.set(imported, Some(Table(vec![("sha256".to_owned(), digest)]))).await?;
    Ok(Some(left_out))
}

/// The first administrator in `file` who will be able to log in once it is imported.
pub(super) fn administrator(file: &[u8]) -> Option<String> {
    let document = document::read(file).ok()?;
    let entries = document.get("users")?.as_array()?.iter();
    let mut users = entries.filter_map(|entry| UserBody::deserialize(entry).ok());
    users.find(UserBody::is_usable_administrator)?.name
}
