//! `/metrics/per-object` and `/metrics/detailed`: the metrics of single queues under RabbitMQ's paths,
//! names and groups, and our own groups for backlogs, streams, SNS, Kinesis, Firehose
//! and bridges.
//!
//! They show names, so on the management API's listeners they need a login. The statistics come from
//! the mirror, and the page is written while it is sent, so that 100,000 queues cost neither the
//! core's time nor much memory.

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
use super::view::spawn_blocking;
use super::{Api, ApiError, ApiState};
use crate::metrics::{Format, Identity, Page, Type, write_identity, write_node};
use crate::process::ProcessUsage;
use crate::resources::{
    bridges, federation, firehose, kinesis, queries, queues, sns, storage_quota, streams, vhosts,
};

/// Objects that are looked up in one turn of the core, or written at a time.
pub(crate) const PIECE: usize = 500;

/// The text of some metrics, which is written as it is read.
pub(crate) type Pieces = Box<dyn Iterator<Item = String> + Send>;

/// A metric of each object, whose statistics are a `T`.
pub(crate) struct Metric<T, V = u64> {
    pub(crate) name: &'static str,
    pub(crate) kind: Type,
    pub(crate) help: &'static str,
    pub(crate) value: fn(&T) -> V,
}

pub(crate) const fn counter<T>(
    name: &'static str,
    help: &'static str,
    value: fn(&T) -> u64,
) -> Metric<T> {
    Metric { name, kind: Type::Counter, help, value }
}

pub(crate) const fn gauge<T>(
    name: &'static str,
    help: &'static str,
    value: fn(&T) -> u64,
) -> Metric<T> {
    Metric { name, kind: Type::Gauge, help, value }
}

impl Api {
    /// What this node and its cluster are called.
    pub(crate) fn identity(&self) -> Identity {
        Identity {
            node: self.node_name(),
            cluster: self.cluster_name(),
            cluster_id: self.cluster_id().unwrap_or_default(),
        }
    }
}

/// A queue with its statistics.
pub(crate) struct Row {
    pub(crate) id: QueueId,
    pub(crate) vhost: Arc<str>,
    pub(crate) name: Arc<str>,
    pub(crate) stats: QueueStats,
    pub(crate) is_stream: bool,
    /// The label `queue_type`.
    pub(crate) kind: &'static str,
}

/// The query of `/metrics/detailed`.
pub(crate) type Selection = Vec<(String, String)>;

/// They are not in the table of routes, which describes what is under `/api`.
pub(super) fn router() -> Router<Arc<Api>> {
    Router::new()
        .route("/metrics/per-object", get(get_per_object))
        .route("/metrics/detailed", get(get_detailed))
}

async fn get_per_object(
    State(api): ApiState,
    caller: Caller,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    caller.must_be(Tag::Monitoring)?;
    per_object(&api, Format::requested(&headers)).await
}

async fn get_detailed(
    State(api): ApiState,
    caller: Caller,
    headers: HeaderMap,
    Query(selection): Query<Selection>,
) -> Result<Response, ApiError> {
    caller.must_be(Tag::Monitoring)?;
    detailed(&api, Format::requested(&headers), selection).await
}

pub(crate) async fn per_object(api: &Arc<Api>, format: Format) -> Result<Response, ApiError> {
    all(api, Page::new(format)).await
}

/// Continues `head` with RabbitMQ's node metrics, and all metrics of all objects except those of
/// single federation links.
pub(crate) async fn all(api: &Arc<Api>, mut head: Page) -> Result<Response, ApiError> {
    write_identity(&mut head, &api.identity(), api.status.version(), "per-object");
    if let Some(metrics) = api.metrics.get().cloned() {
        let (now, usage) =
            spawn_blocking(move || (metrics.snapshot(), ProcessUsage::read())).await?;
        write_node(&mut head, &now, &usage, &api.status);
    }
    page(api, head, "rabbitmq_", &|group| group != federation::metrics::LINK_GROUP, &|_| true).await
}

/// Those groups and virtual hosts that the query names (`family`, `vhost`), each once or more. Without
/// a group it is none, and without a virtual host all.
pub(crate) async fn detailed(
    api: &Arc<Api>,
    format: Format,
    query: Selection,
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
    let mut head = Page::new(format);
    write_identity(&mut head, &api.identity(), api.status.version(), "detailed");
    page(api, head, "rabbitmq_detailed_", &is_wanted, &sees).await
}

async fn page(
    api: &Arc<Api>,
    mut head: Page,
    prefix: &str,
    is_wanted: &(dyn Fn(&str) -> bool + Sync),
    sees: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Response, ApiError> {
    let format = head.format();
    if is_wanted("bridge_metrics") {
        let bridges = bridges::metrics::of_vhosts(api, sees).await;
        bridges::metrics::write(&mut head, &bridges);
    }
    if is_wanted("query_metrics") {
        let all = queries::of_vhosts(api, sees).await.unwrap_or_default();
        queries::metrics::write(&mut head, &all);
    }
    if is_wanted(storage_quota::GROUP) {
        storage_quota::write_metrics(&mut head, api.broker()?, sees).await;
    }
    let (shown, rows) = rows(api, sees).await?;
    let mut own = Vec::new();
    if is_wanted(queues::backlog_metrics::GROUP) {
        own.push(queues::backlog_metrics::pieces(api, format, &rows).await?);
    }
    let wants = [streams::metrics::GROUP, streams::metrics::CONSUMER_GROUP].map(is_wanted);
    if wants.contains(&true) {
        own.push(streams::metrics::pieces(api, format, prefix, &rows, wants).await?);
    }
    let wants = [kinesis::metrics::GROUP, firehose::metrics::GROUP].map(is_wanted);
    if wants.contains(&true) {
        let Usage { mut shards, mut deliveries } = api.stream_usage(None).await?;
        let ids: IdSet<_> = rows.iter().filter(|row| row.is_stream).map(|row| row.id).collect();
        shards.retain(|shard| wants[0] && ids.contains(&shard.id));
        deliveries.retain(|one| wants[1] && shown.iter().any(|vhost| **vhost == one.vhost));
        own.push(kinesis::metrics::pieces(format, shards));
        own.push(firehose::metrics::pieces(format, deliveries));
    }
    let wants = [federation::metrics::GROUP, federation::metrics::LINK_GROUP].map(is_wanted);
    own.push(Box::new(std::iter::once(
        federation::metrics::text(api, format, &shown, wants).await?,
    )));
    if is_wanted(sns::metrics::GROUP) {
        own.push(sns::metrics::pieces(api, format, shown).await?);
    }
    let mut pieces = queues::metrics::pieces(api, format, prefix, rows, is_wanted).await?;
    pieces.extend(own);
    let end = std::iter::once_with(move || Page::new(format).finish());
    let text = std::iter::once(head.take()).chain(pieces.into_iter().flatten()).chain(end);
    let body = Body::from_stream(stream::iter(text.map(Ok::<_, !>)));
    Ok(([(header::CONTENT_TYPE, format.content_type())], body).into_response())
}

/// The virtual hosts for which `sees` is true, and their queues. A node that is starting or does not
/// lead has none.
async fn rows(
    api: &Arc<Api>,
    sees: impl Fn(&str) -> bool,
) -> Result<(Vec<Arc<str>>, Vec<Row>), ApiError> {
    let Ok(broker) = api.broker() else { return Ok(Default::default()) };
    let Some(known) = api.mirror.queues(broker).await else { return Ok(Default::default()) };
    let mut shown = vhosts::names(api).await?;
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
                    kind: queue.def.rabbitmq_type(),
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
pub(crate) fn family<R: Send + Sync + 'static, T, V: Display>(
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
