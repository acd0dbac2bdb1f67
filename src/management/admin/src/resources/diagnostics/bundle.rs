//! The support bundle. Each part is a request of the same user to this node's routes, so one that
//! hangs or needs an absent leader does not affect the others.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Query, Request, State};
use axum::http::{HeaderMap, header};
use axum::{Extension, Json, Router};
use futures_util::future::{join, join_all};
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use isthmus_api::diagnostics::{PUBLIC_PARTS, SupportBundle, public_part};
use isthmus_broker::Peer;
use isthmus_model::unix_ms;
use serde::Deserialize;
use serde_json::Value;

use super::redaction::redact;
use crate::api::caller::LocalRequest;
use crate::api::view::spawn_blocking;
use crate::api::{ApiError, ApiState, request};

const PARTS: [(&str, &str); 18] = [
    ("audit_log_status", "/api/activity/status"),
    ("bridges", "/api/bridges?page=1&page_size=500"),
    ("clock", "/api/clock"),
    ("connections", "/api/connections?page=1&page_size=500"),
    ("data_streams", "/api/data-streams?page=1&page_size=500"),
    ("delivery_streams", "/api/delivery-streams?page=1&page_size=500"),
    ("encryption", "/api/encryption"),
    ("federation_links", "/api/federation-links?page=1&page_size=500"),
    ("findings", "/api/findings"),
    ("log_level", "/api/log-level"),
    ("nodes", "/api/nodes"),
    ("operator_policies", "/api/operator-policies?page=1&page_size=500"),
    ("overview", "/api/overview"),
    ("policies", "/api/policies?page=1&page_size=500"),
    ("queries", "/api/queries?page=1&page_size=500"),
    ("queues", "/api/queues?page=1&page_size=500&sort=messages&sort_reverse=true"),
    ("refused_clients", "/api/refused-clients"),
    ("vhosts", "/api/vhosts?page=1&page_size=500"),
];

const PART_BYTES_MAX: usize = 16 << 20;
const TIMEOUT_SECONDS: u32 = 10;
const TIMEOUT_SECONDS_MAX: u32 = 600;

/// What a bundle is collected from.
pub(super) struct Sources {
    routes: Router,
    settings: Value,
}

/// Lets `routes` collect support bundles. `settings` is the node's redacted configuration.
pub fn with_support_bundle(routes: Router, settings: Value) -> Router {
    routes.clone().layer(Extension(Arc::new(Sources { routes, settings })))
}

#[derive(Deserialize)]
pub(super) struct Options {
    /// For each part.
    timeout_seconds: Option<u32>,
}

struct Collector {
    routes: Router,
    peer: Peer,
    local: Option<LocalRequest>,
    headers: HeaderMap,
    timeout: Duration,
}

impl Collector {
    async fn fetch(&self, path: &str) -> Result<(u16, Bytes), String> {
        let mut request = Request::builder().uri(path).extension(self.peer.clone());
        if let Some(local) = self.local {
            request = request.extension(local);
        }
        for name in [header::HOST, header::AUTHORIZATION, header::COOKIE] {
            for value in self.headers.get_all(&name) {
                request = request.header(&name, value);
            }
        }
        let request = request.body(Body::empty()).map_err(|error| error.to_string())?;
        let responding = TowerToHyperService::new(self.routes.clone()).call(request);
        // In its own task, so that the timeout also works if a handler blocks its thread.
        let mut task = tokio::task::JoinSet::new();
        isthmus_tasks::reported("api-request", async move {
            let Ok(response) = responding.await;
            let status = response.status().as_u16();
            Some((status, to_bytes(response.into_body(), PART_BYTES_MAX).await.ok()?))
        })
        .spawn_in(&mut task);
        match tokio::time::timeout(self.timeout, task.join_next()).await {
            Ok(Some(Ok(Some(response)))) => Ok(response),
            Ok(_) => Err("the response is incomplete or too large".to_owned()),
            Err(_) => Err(format!("no response within {} s", self.timeout.as_secs())),
        }
    }
}

fn redacted_part(status: u16, body: &[u8]) -> Result<Value, String> {
    match (status, serde_json::from_slice(body)) {
        (200, Ok(part)) => Ok(redact(part)),
        (503, _) => {
            Err("unavailable: the node has no leader, or does not serve clients".to_owned())
        }
        _ => Err(format!("unexpected response with HTTP status {status}")),
    }
}

pub(super) async fn get(
    State(api): ApiState,
    Extension(sources): Extension<Arc<Sources>>,
    Extension(peer): Extension<Peer>,
    local: Option<Extension<LocalRequest>>,
    headers: HeaderMap,
    Query(options): Query<Options>,
) -> Result<Json<SupportBundle>, ApiError> {
    let seconds = options.timeout_seconds.unwrap_or(TIMEOUT_SECONDS);
    if !(1..=TIMEOUT_SECONDS_MAX).contains(&seconds) {
        let reason = format!("the timeout must be from 1 to {TIMEOUT_SECONDS_MAX} seconds");
        return Err(ApiError::Invalid(reason));
    }
    let timeout = Duration::from_secs(seconds.into());
    let local = local.map(|Extension(local)| local);
    let collector = Collector { routes: sources.routes.clone(), peer, local, headers, timeout };
    let public = join_all(PUBLIC_PARTS.map(|(_, path)| collector.fetch(path)));
    let private = join_all(PARTS.map(|(_, path)| collector.fetch(path)));
    let (public, private) = join(public, private).await;
    let node = api.node_name();
    // Not in the audit log: it changes nothing, and a standby could not store the entry.
    if let Some(author) = request::author() {
        tracing::info!(user = %author.user, address = %author.address, "support bundle created");
    }
    spawn_blocking(move || {
        let mut bundle = SupportBundle::new(unix_ms(SystemTime::now()));
        bundle.add("node", Ok(node.into()));
        bundle.add("configuration", Ok(sources.settings.clone()));
        for ((name, _), response) in PUBLIC_PARTS.into_iter().zip(public) {
            bundle.add(name, response.and_then(|(status, body)| public_part(status, &body)));
        }
        for ((name, _), response) in PARTS.into_iter().zip(private) {
            bundle.add(name, response.and_then(|(status, body)| redacted_part(status, &body)));
        }
        Json(bundle)
    })
    .await
}
