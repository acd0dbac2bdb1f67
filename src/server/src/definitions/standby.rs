//! A node that starts as a standby has the leader import its definitions. If it kept them until it
//! leads, a failover would revert all changes since its start.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use axum::{Json, Router};
use isthmus_admin::{Api, DefinitionsFile, FileOutcome};

use super::{Definitions, File};
use crate::cluster::Clients;

/// Only nodes send requests to it: a standby forwards no such path for a client.
const PATH: &str = "/node/definitions";

/// The header with the options, as JSON.
const OPTIONS: &str = "x-isthmus-options";

const RETRY: Duration = Duration::from_millis(500);

/// Attempts between two warnings.
const WARN_EVERY: u32 = 120;

/// Adds the leader's route to the router for other nodes.
pub(crate) fn with_route(router: &Router, api: &Arc<Api>) -> Router {
    let route = Router::new().route(PATH, post(import)).layer(DefaultBodyLimit::disable());
    route.with_state(Arc::clone(api)).fallback_service(router.clone())
}

async fn import(
    State(api): State<Arc<Api>>,
    headers: HeaderMap,
    json: Bytes,
) -> Result<Json<FileOutcome>, (StatusCode, String)> {
    let failed = |why: String| (StatusCode::SERVICE_UNAVAILABLE, why);
    let options = headers.get(OPTIONS).map(|value| value.as_bytes()).unwrap_or_default();
    let options = serde_json::from_slice(options).map_err(|error| failed(error.to_string()))?;
    // In a task of its own, so that it completes even if the standby stops.
    let importing = async move { api.import_file(&DefinitionsFile { json, options }).await };
    let imported = isthmus_tasks::reported("definitions-file", importing).spawn().await;
    let imported = imported.map_err(|error| failed(error.to_string()))?;
    imported.map(Json).map_err(|error| failed(error.to_string()))
}

impl Definitions {
    /// Sends the files to the leader, without retries.
    pub(crate) async fn send_once(&self, clients: &Clients) -> io::Result<()> {
        for file in &self.0 {
            send(file, clients).await?;
            if !file.is_done() {
                return Err(io::Error::other("the cluster has no leader"));
            }
        }
        Ok(())
    }

    /// Completes when all files are imported, by another leader or by this node.
    pub(crate) async fn send_to_leader(self: Arc<Self>, clients: Clients, api: Arc<Api>) {
        for file in &self.0 {
            let mut failures = 0;
            while !file.is_done() {
                if let Err(error) = send(file, &clients).await {
                    failures += 1;
                    if failures % WARN_EVERY == 0 {
                        let file = &file.file;
                        tracing::warn!(
                            file,
                            %error,
                            "changes in this node's definitions are not in effect, because the \
                             leader has not imported them; retrying. See `isthmus cluster status`"
                        );
                    }
                }
                if !file.is_done() {
                    tokio::time::sleep(RETRY).await;
                }
            }
            file.report(&api);
        }
    }
}

async fn send(file: &File, clients: &Clients) -> io::Result<()> {
    let DefinitionsFile { json, options } = file.request();
    let request = Request::post(PATH).header(OPTIONS, serde_json::to_vec(&options)?);
    let request = request.body(Body::from(json)).map_err(io::Error::other)?;
    let Some(response) = clients.ask_leader(request).await else { return Ok(()) };
    let (head, body) = response?.into_parts();
    let body = to_bytes(body, usize::MAX).await.map_err(io::Error::other)?;
    if !head.status.is_success() {
        return Err(io::Error::other(String::from_utf8_lossy(&body)));
    }
    file.finish(&serde_json::from_slice(&body)?);
    Ok(())
}
