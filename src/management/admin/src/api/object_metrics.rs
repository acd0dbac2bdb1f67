//! `/metrics/per-object` and `/metrics/detailed`: the metrics of single queues under RabbitMQ's paths,
//! names and groups, and our own groups for backlogs, streams, SNS, Kinesis, Firehose
//! and bridges.
//!
//! Unlike `/metrics` they need a login, because they show names. The statistics come from the mirror, and
//! the page is written while it is sent, so that 100,000 queues cost neither the core's time nor much
//! memory.

mod aws_streams;
mod backlog;
mod streams;
mod topics;

use std::convert::Infallible;
use std::fmt::Display;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures_util::stream;
use isthmus_broker::QueueStats;
use isthmus_model::{IdSet, QueueId};

use super::aws_streams::Usage;
use super::caller::{Caller, Tag};
use super::federation::metrics as federation;
use super::view::spawn_blocking;
use super::{Api, ApiError, ApiState, bridges, queries, vhosts};
use crate::metrics::{Format, Identity, Page, Type, write_identity};

/// Objects that are looked up in one turn of the core, or written at a time.
const PIECE: usize = 500;

/// The text of some metrics, which is written as it is read.
type Pieces = Box<dyn Iterator<Item = String> + Send>;

/// A metric of each object, whose statistics are a `T`.
struct Metric<T, V = u64> {
    name: &'static str,
    kind: Type,
    help: &'static str,
    value: fn(&T) -> V,
}

/// A metric of each queue, with the group that `/metrics/detailed` selects it by.
type Grouped = (&'static str, Metric<QueueStats>);

const fn gauge(
    group: &'static str,
    name: &'static str,
    help: &'static str,
    value: fn(&QueueStats) -> u64,
) -> Grouped {
    (group, Metric { name, kind: Type::Gauge, help, value })
}

const fn count(name: &'static str, help: &'static str, value: fn(&QueueStats) -> u64) -> Grouped {
    ("queue_delivery_metrics", Metric { name, kind: Type::Counter, help, value })
}

static METRICS: [Grouped; 16] = [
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
    count("queue_messages_published_total", "Messages published to the queue", |q| {
        q.counters.published
    }),
    count(
        "queue_messages_delivered_ack_total",
        "Messages delivered to consumers in manual acknowledgement mode",
        |q| q.counters.delivered,
    ),
    count(
        "queue_messages_delivered_total",
        "Messages delivered to consumers in automatic acknowledgement mode",
        |q| q.counters.delivered_settled,
    ),
    count(
        "queue_get_ack_total",
        "Messages fetched with basic.get in manual acknowledgement mode",
        |q| q.counters.fetched,
    ),
    count(
        "queue_get_total",
        "Messages fetched with basic.get in automatic acknowledgement mode",
        |q| q.counters.fetched_settled,
    ),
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

/// A queue with its statistics.
struct Row {
    id: QueueId,
    vhost: Arc<str>,
    name: Arc<str>,
    stats: QueueStats,
    is_stream: bool,
}

/// They are not in the table of routes, which describes what is under `/api`.
pub(super) fn router() -> Router<Arc<Api>> {
    Router::new()
        .route("/metrics/per-object", get(per_object))
        .route("/metrics/detailed", get(detailed))
}

/// All metrics of all objects, except those of single federation links.
async fn per_object(
    State(api): ApiState,
    caller: Caller,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    page(&api, &caller, &headers, "rabbitmq_", |group| group != federation::LINK_GROUP, |_| true)
        .await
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
    let is_wanted = |group: &str| {
        groups.iter().any(|wanted| wanted == group)
            || group == "queue_consumer_count" && groups.iter().any(|g| g == "queue_metrics")
    };
    let sees = |vhost: &str| vhosts.is_empty() || vhosts.iter().any(|wanted| wanted == vhost);
    page(&api, &caller, &headers, "rabbitmq_detailed_", is_wanted, sees).await
}

async fn page(
    api: &Arc<Api>,
    caller: &Caller,
    headers: &HeaderMap,
    prefix: &'static str,
    is_wanted: impl Fn(&str) -> bool + Sync,
    sees: impl Fn(&str) -> bool + Sync,
) -> Result<Response, ApiError> {
    caller.must_be(Tag::Monitoring)?;
    let accept = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let format = Format::accepted(accept);
    let mut head = Page::new(format);
    write_identity(&mut head, &api.identity(), api.status.version());
    if is_wanted("bridge_metrics") {
        let bridges = bridges::metrics::of_vhosts(api, &sees).await;
        bridges::metrics::write(&mut head, &bridges);
    }
    if is_wanted("query_metrics") {
        let all = queries::of_vhosts(api, &sees).await.unwrap_or_default();
        queries::write_metrics(&mut head, &all);
    }
    let (shown, rows) = rows(api, caller, &sees).await?;
    let mut own = Vec::new();
    if is_wanted(backlog::GROUP) {
        own.push(backlog::pieces(api, format, &rows).await?);
    }
    if is_wanted(streams::GROUP) {
        own.push(streams::pieces(api, format, &rows).await?);
    }
    let wants = [aws_streams::KINESIS_GROUP, aws_streams::FIREHOSE_GROUP].map(&is_wanted);
    if wants.contains(&true) {
        let Usage { mut shards, mut deliveries } = api.stream_usage(None).await?;
        let ids: IdSet<_> = rows.iter().filter(|row| row.is_stream).map(|row| row.id).collect();
        shards.retain(|shard| wants[0] && ids.contains(&shard.id));
        deliveries.retain(|one| wants[1] && shown.iter().any(|vhost| **vhost == one.vhost));
        own.push(aws_streams::of_shards(format, shards));
        own.push(aws_streams::of_delivery_streams(format, deliveries));
    }
    let wants = [federation::GROUP, federation::LINK_GROUP].map(&is_wanted);
    own.push(Box::new(std::iter::once(federation::text(api, format, &shown, wants).await?)));
    if is_wanted(topics::GROUP) {
        own.push(topics::pieces(api, format, shown).await?);
    }
    let rows = Arc::new(rows);
    let wanted = METRICS.iter().filter(|(group, _)| is_wanted(group)).map(|(_, metric)| {
        family(format, prefix, metric, &rows, |row| {
            ([("vhost", &*row.vhost), ("queue", &*row.name)], &row.stats)
        })
    });
    let pieces: Vec<Pieces> = wanted.chain(own).collect();
    let end = std::iter::once_with(move || Page::new(format).finish());
    let text = std::iter::once(head.take()).chain(pieces.into_iter().flatten()).chain(end);
    let body = Body::from_stream(stream::iter(text.map(Ok::<_, Infallible>)));
    Ok(([(header::CONTENT_TYPE, format.content_type())], body).into_response())
}

/// The caller's virtual hosts for which `sees` is true, and their queues. A node that does not lead
/// has none.
async fn rows(
    api: &Arc<Api>,
    caller: &Caller,
    sees: impl Fn(&str) -> bool,
) -> Result<(Vec<Arc<str>>, Vec<Row>), ApiError> {
    let Some(known) = api.mirror.queues(api.broker()?).await else { return Ok(Default::default()) };
    let mut shown = vhosts::seen_by(caller, api).await?;
    shown.retain(|vhost| sees(vhost));
    let view = api.view().await?;
    spawn_blocking(move || {
        let mut rows = Vec::new();
        for vhost in &shown {
            for queue in view.topology.queues(vhost).unwrap_or_default() {
                rows.push(Row {
                    id: queue.id,
                    vhost: Arc::clone(vhost),
                    name: Arc::clone(&queue.def.name),
                    stats: known.get(queue.id).map(|known| known.stats).unwrap_or_default(),
                    is_stream: queue.def.is_stream(),
                });
            }
        }
        (shown, rows)
    })
    .await
}

/// An object's labels and its statistics.
type Labelled<'r, T> = ([(&'static str, &'r str); 2], &'r T);

/// One metric with a sample for each row. A metric without samples is still named.
fn family<R: Send + Sync + 'static, T, V: Display>(
    format: Format,
    prefix: &str,
    metric: &'static Metric<T, V>,
    rows: &Arc<Vec<R>>,
    labelled: fn(&R) -> Labelled<'_, T>,
) -> Pieces {
    let (name, rows) = (format!("{prefix}{}", metric.name), Arc::clone(rows));
    Box::new((0..rows.len().div_ceil(PIECE).max(1)).map(move |piece| {
        let mut page = Page::new(format);
        if piece == 0 {
            page.family(&name, metric.kind, metric.help);
        }
        for (labels, statistics) in rows.iter().skip(piece * PIECE).take(PIECE).map(labelled) {
            page.sample(&name, &labels, (metric.value)(statistics));
        }
        page.take()
    }))
}
