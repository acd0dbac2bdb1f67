//! The metrics of each queue, under RabbitMQ's names and groups.

use std::sync::Arc;

use isthmus_broker::QueueStats;

use crate::api::object_metrics::{Metric, Pieces, Row, family};
use crate::metrics::{Format, Type};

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

/// The metrics of the groups for which `is_wanted` is true.
pub(crate) fn pieces(
    format: Format,
    prefix: &str,
    rows: Vec<Row>,
    is_wanted: impl Fn(&str) -> bool,
) -> Vec<Pieces> {
    let rows = Arc::new(rows);
    let wanted = METRICS.iter().filter(|(group, _)| is_wanted(group)).map(|(_, metric)| {
        family(format, prefix, metric, &rows, |row| {
            ([("vhost", &*row.vhost), ("queue", &*row.name)], &row.stats)
        })
    });
    wanted.collect()
}
