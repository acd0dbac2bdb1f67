//! The metrics of each queue, under RabbitMQ's names and groups.

use std::sync::Arc;

use isthmus_api::queues::QueueStorage;
use isthmus_broker::QueueStats;

use super::contents::{Contents, measure};
use crate::api::object_metrics::{Metric, PIECE, Pieces, Row, family};
use crate::api::{Api, ApiError};
use crate::metrics::{Format, Page, Type};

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

static METRICS: [Grouped; 18] = [
    gauge("queue_coarse_metrics", "queue_messages_ready", "Messages waiting for a consumer", |q| {
        q.ready
    }),
    gauge(
        "queue_coarse_metrics",
        "queue_messages_unacked",
        "Messages delivered and not yet acknowledged",
        |q| q.unacked,
    ),
    gauge("queue_coarse_metrics", "queue_messages", "Messages in the queue", QueueStats::messages),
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
    gauge(
        "queue_metrics",
        "queue_messages_blocked",
        "Ready messages that are known to wait for an earlier one with their key",
        |q| q.blocked,
    ),
    count("queue_rate_limit_waits_total", "Times that deliveries waited for the rate limit", |q| {
        q.counters.rate_waits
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

/// A gauge of the group `queue_metrics` that needs a measurement: name, help and value.
type Measured = (&'static str, &'static str, fn(&QueueStorage, &Contents) -> Option<u64>);

const MEASURED: [Measured; 9] = [
    ("messages_bytes", "Size of all messages", |q, _| Some(q.message_bytes)),
    ("messages_unacked_bytes", "Size of unacknowledged messages", |q, _| {
        Some(q.message_bytes_unacknowledged)
    }),
    ("messages_persistent", "Persistent messages", |q, _| Some(q.messages_persistent)),
    ("messages_persistent_bytes", "Size of persistent messages", |q, _| q.message_bytes_persistent),
    ("messages_ram", "Messages in memory", |q, _| q.messages_ram),
    ("messages_ram_bytes", "Size of messages in memory", |q, _| q.message_bytes_ram),
    ("messages_paged_out", "Messages paged out to disk", |q, _| q.messages_paged_out),
    ("messages_paged_out_bytes", "Size of paged-out messages", |q, _| q.message_bytes_paged_out),
    ("head_message_timestamp", "Timestamp of the next message", |_, contents| {
        contents.head_timestamp.flatten()
    }),
];

/// A gauge for which `sample` writes the sample of each queue that has one.
fn each_queue(
    format: Format,
    (name, help): (String, &'static str),
    rows: &Arc<Vec<Row>>,
    sample: impl Fn(&mut Page, &str, &Row) + Send + 'static,
) -> Pieces {
    let (mut page, rows) = (Page::new(format), Arc::clone(rows));
    page.family(&name, Type::Gauge, help);
    Box::new((0..rows.len().div_ceil(PIECE).max(1)).map(move |piece| {
        rows.iter().skip(piece * PIECE).take(PIECE).for_each(|row| sample(&mut page, &name, row));
        page.take()
    }))
}

/// The metrics of the groups for which `is_wanted` is true.
pub(crate) async fn pieces(
    api: &Api,
    format: Format,
    prefix: &str,
    rows: Vec<Row>,
    is_wanted: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Vec<Pieces>, ApiError> {
    let rows = Arc::new(rows);
    let mut pieces = Vec::new();
    for (_, metric) in METRICS.iter().filter(|(group, _)| is_wanted(group)) {
        pieces.push(family(format, prefix, metric, &rows, |row| {
            ([("vhost", &*row.vhost), ("queue", &*row.name)], &row.stats)
        }));
    }
    if !pieces.is_empty() {
        let about = (format!("{prefix}queue_info"), "The type of the queue");
        pieces.push(each_queue(format, about, &rows, |page, name, row| {
            let (vhost, queue) = (("vhost", &*row.vhost), ("queue", &*row.name));
            page.sample(
                name,
                &[vhost, queue, ("queue_type", row.kind), ("membership", "leader")],
                1,
            );
        }));
    }
    if !is_wanted("queue_metrics") {
        return Ok(pieces);
    }
    let ids = rows.iter().filter(|row| row.stats.messages() > 0).map(|row| row.id).collect();
    let measured = Arc::new(measure(api, ids).await?);
    for (name, help, value) in MEASURED {
        let (about, measured) = ((format!("{prefix}queue_{name}"), help), Arc::clone(&measured));
        pieces.push(each_queue(format, about, &rows, move |page, name, row| {
            let contents = measured.get(&row.id).copied().unwrap_or_default();
            if let Some(value) = value(&contents.storage(&row.stats, row.is_stream), &contents) {
                page.sample(name, &[("vhost", &*row.vhost), ("queue", &*row.name)], value);
            }
        }));
    }
    Ok(pieces)
}
