//! `/metrics/per-object` and `/metrics/detailed`: the figures of single queues under RabbitMQ's paths,
//! names and groups.
//!
//! Unlike `/metrics` they need a login, because they show names. The figures come from the mirror, and
//! the page is written while it is sent, so that 100,000 queues cost neither the core's time nor much
//! memory.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures_util::stream;
use isthmus_broker::QueueFigures;

use super::caller::{Caller, Tag};
use super::view::apart;
use super::{Api, ApiError, ApiState, bridges, vhosts};
use crate::metrics::{Format, Identity, Page, Type, write_identity};

/// Samples that are written at a time.
const PIECE: usize = 1000;

/// A metric of each queue.
struct Metric {
    /// The group that `/metrics/detailed` selects it by.
    group: &'static str,
    name: &'static str,
    kind: Type,
    help: &'static str,
    value: fn(&QueueFigures) -> u64,
}

const fn gauge(
    group: &'static str,
    name: &'static str,
    help: &'static str,
    value: fn(&QueueFigures) -> u64,
) -> Metric {
    Metric { group, name, kind: Type::Gauge, help, value }
}

const fn count(name: &'static str, help: &'static str, value: fn(&QueueFigures) -> u64) -> Metric {
    Metric { group: "queue_delivery_metrics", name, kind: Type::Counter, help, value }
}

static METRICS: [Metric; 16] = [
    gauge("queue_coarse_metrics", "queue_messages_ready", "Messages waiting for a consumer", |q| {
        q.ready
    }),
    gauge(
        "queue_coarse_metrics",
        "queue_messages_unacked",
        "Messages delivered and not yet acknowledged",
        |q| q.unacked,
    ),
    gauge("queue_coarse_metrics", "queue_messages", "Messages in the queue", |q| {
        q.ready + q.unacked
    }),
    gauge("queue_consumer_count", "queue_consumers", "Consumers of the queue", |q| {
        q.consumers.into()
    }),
    gauge(
        "queue_metrics",
        "queue_messages_ready_bytes",
        "Size of the messages that wait for a consumer",
        |q| q.ready_bytes,
    ),
    gauge("queue_metrics", "queue_messages_delayed", "Messages whose delay has not ended", |q| {
        q.delayed
    }),
    count("queue_messages_published_total", "Messages that came into the queue", |q| {
        q.counters.published
    }),
    count(
        "queue_messages_delivered_ack_total",
        "Messages delivered to consumers that acknowledge them",
        |q| q.counters.delivered,
    ),
    count(
        "queue_messages_delivered_total",
        "Messages delivered to consumers that do not acknowledge them",
        |q| q.counters.delivered_settled,
    ),
    count("queue_get_ack_total", "Messages fetched one by one, to be acknowledged", |q| {
        q.counters.fetched
    }),
    count("queue_get_total", "Messages fetched one by one without an acknowledgement", |q| {
        q.counters.fetched_settled
    }),
    count("queue_messages_redelivered_total", "Messages delivered again", |q| {
        q.counters.redelivered
    }),
    count("queue_messages_acked_total", "Messages acknowledged", |q| q.counters.acknowledged),
    count("queue_messages_dead_lettered_total", "Messages moved to a dead-letter exchange", |q| {
        q.counters.dead_lettered
    }),
    count("queue_messages_expired_total", "Messages that expired", |q| q.counters.expired),
    count(
        "queue_messages_dropped_total",
        "Messages rejected, expired or over a limit that had no dead-letter exchange",
        |q| q.counters.dropped,
    ),
];

impl Api {
    /// What this node and its cluster are called.
    pub(crate) fn identity(&self) -> Identity {
        Identity { node: self.node_name(), cluster: self.cluster_name() }
    }
}

/// A queue with its figures.
struct Row {
    vhost: Arc<str>,
    name: Arc<str>,
    figures: QueueFigures,
}

/// They are not in the table of routes, which describes what is under `/api`.
pub(super) fn router() -> Router<Arc<Api>> {
    Router::new()
        .route("/metrics/per-object", get(per_object))
        .route("/metrics/detailed", get(detailed))
}

/// All metrics of all queues.
async fn per_object(
    State(api): ApiState,
    caller: Caller,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    page(&api, &caller, &headers, "rabbitmq_", true, |_| true, |_| true).await
}

/// Those groups and virtual hosts that the query names (`family`, `vhost`), each once or more. Without
/// a group it is none, and without a virtual host all.
async fn detailed(
    State(api): ApiState,
    caller: Caller,
    headers: HeaderMap,
    Query(query): Query<Vec<(String, String)>>,
) -> Result<Response, ApiError> {
    let of = |key: &str| {
        let values = query.iter().filter(|(name, _)| name == key);
        values.map(|(_, value)| value.clone()).collect::<Vec<_>>()
    };
    let (groups, vhosts) = (of("family"), of("vhost"));
    // The first is a part of the second, and RabbitMQ writes it only once.
    let is_wanted = |metric: &Metric| {
        groups.iter().any(|group| group == metric.group)
            || metric.group == "queue_consumer_count" && groups.iter().any(|g| g == "queue_metrics")
    };
    let sees = move |vhost: &str| vhosts.is_empty() || vhosts.iter().any(|wanted| wanted == vhost);
    let with_bridges = groups.iter().any(|group| group == "bridge_metrics");
    page(&api, &caller, &headers, "rabbitmq_detailed_", with_bridges, is_wanted, sees).await
}

async fn page(
    api: &Arc<Api>,
    caller: &Caller,
    headers: &HeaderMap,
    prefix: &'static str,
    with_bridges: bool,
    is_wanted: impl Fn(&Metric) -> bool,
    sees: impl Fn(&str) -> bool + Send + Sync + 'static,
) -> Result<Response, ApiError> {
    caller.must_be(Tag::Monitoring)?;
    let accept = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let format = Format::accepted(accept);
    let bridges =
        if with_bridges { bridges::metrics::of_vhosts(api, &sees).await } else { Vec::new() };
    let rows = Arc::new(rows(api, caller, sees).await?);
    let mut head = Page::new(format);
    write_identity(&mut head, &api.identity(), api.status.version());
    bridges::metrics::write(&mut head, &bridges);
    let wanted: Vec<&'static Metric> = METRICS.iter().filter(|metric| is_wanted(metric)).collect();
    let pieces = wanted.into_iter().flat_map(move |metric| {
        let rows = Arc::clone(&rows);
        // A metric without samples is still named.
        let count = rows.len().div_ceil(PIECE).max(1);
        (0..count).map(move |piece| samples(format, prefix, metric, &rows, piece))
    });
    let end = std::iter::once_with(move || Page::new(format).finish());
    let text = std::iter::once(head.take()).chain(pieces).chain(end);
    let body = Body::from_stream(stream::iter(text.map(Ok::<_, Infallible>)));
    Ok(([(header::CONTENT_TYPE, format.content_type())], body).into_response())
}

/// The queues for which `sees` is true. A node that does not lead has none.
async fn rows(
    api: &Arc<Api>,
    caller: &Caller,
    sees: impl Fn(&str) -> bool + Send + 'static,
) -> Result<Vec<Row>, ApiError> {
    let Some(known) = api.mirror.queues(api.broker()?).await else { return Ok(Vec::new()) };
    let seen = vhosts::seen_by(caller, api).await?;
    let view = api.view().await?;
    let is_shown = move |vhost: &str| sees(vhost) && seen.iter().any(|seen| &**seen == vhost);
    apart(move || {
        let mut rows = Vec::new();
        for vhost in view.topology.vhosts().into_iter().filter(|vhost| is_shown(vhost)) {
            for queue in view.topology.queues(vhost).unwrap_or_default() {
                rows.push(Row {
                    vhost: Arc::clone(vhost),
                    name: Arc::clone(&queue.def.name),
                    figures: known.get(queue.id).map(|known| known.figures).unwrap_or_default(),
                });
            }
        }
        rows
    })
    .await
}

/// One piece of a metric's samples; the first begins with what the metric is.
fn samples(format: Format, prefix: &str, metric: &Metric, rows: &[Row], piece: usize) -> String {
    let name = format!("{prefix}{}", metric.name);
    let mut page = Page::new(format);
    if piece == 0 {
        page.family(&name, metric.kind, metric.help);
    }
    for row in rows.iter().skip(piece * PIECE).take(PIECE) {
        let labels = [("vhost", &*row.vhost), ("queue", &*row.name)];
        page.sample(&name, &labels, (metric.value)(&row.figures));
    }
    page.take()
}
