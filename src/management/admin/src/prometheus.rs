//! The routes of the Prometheus listeners, which behave like RabbitMQ's port 15692.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Query, Request, State};
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::get;

use crate::api::caller::{Caller, Tag};
use crate::api::object_metrics::{self, Selection};
use crate::api::{Api, ApiError};
use crate::http::{Admin, with_body_limits};
use crate::metrics::Format;

/// RabbitMQ sends this format, whatever the request accepts.
const FORMAT: Format = Format::Text;

/// What the Prometheus listeners serve, and to whom.
#[derive(Clone, Copy, Debug)]
pub struct PrometheusOptions<'a> {
    /// The path of the metrics. It begins with a slash, and needs no escaping.
    pub path: &'a str,
    /// Whether that path has a series for each object instead of totals.
    pub is_per_object: bool,
    /// Whether requests need a user with the tag `monitoring`.
    pub needs_login: bool,
}

/// The metrics, and no other route. They are never forwarded to the leader: a standby reports no
/// objects, so that a sum over all nodes counts each object once.
pub fn prometheus_router(admin: Admin, api: Arc<Api>, options: PrometheusOptions<'_>) -> Router {
    let admin = admin.with_api(Some(Arc::clone(&api)));
    let metrics = match options.is_per_object {
        true => get(async move |State(api): State<Arc<Api>>| {
            let head = admin.own_metrics(FORMAT).await?;
            object_metrics::all(&api, head).await
        }),
        false => get(async move || admin.totals(FORMAT).await),
    };
    let per_object =
        async |State(api): State<Arc<Api>>| object_metrics::per_object(&api, FORMAT).await;
    let detailed = async |State(api): State<Arc<Api>>, Query(selection): Query<Selection>| {
        object_metrics::detailed(&api, FORMAT, selection).await
    };
    let base = options.path.trim_end_matches('/');
    let mut routes = Router::new()
        .route(&format!("{base}/"), metrics.clone())
        .route(&format!("{base}/per-object"), get(per_object))
        .route(&format!("{base}/detailed"), get(detailed));
    if !base.is_empty() {
        routes = routes.route(base, metrics);
    }
    if options.needs_login {
        routes = routes.route_layer(middleware::from_fn_with_state(Arc::clone(&api), authorize));
    }
    with_body_limits(routes.with_state(api))
}

async fn authorize(caller: Caller, request: Request, next: Next) -> Result<Response, ApiError> {
    caller.must_be(Tag::Monitoring)?;
    Ok(next.run(request).await)
}
