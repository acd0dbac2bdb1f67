//! The metrics of each delivery stream.

use std::sync::Arc;

use isthmus_api::firehose::DeliveryReading;

use crate::api::object_metrics::{Metric, Pieces, counter, family, gauge};
use crate::metrics::Format;

pub(crate) const GROUP: &str = "firehose_metrics";

static METRICS: [Metric<DeliveryReading>; 22] = [
    gauge("failing", "1 while deliveries fail", |d| d.failing_since.is_some().into()),
    gauge("lag_records", "Records that are not delivered yet", |d| d.lag),
    gauge("lag_bytes", "Size of the undelivered records", |d| d.lag_bytes),
    gauge("lag_limit_bytes", "Size at which direct puts are throttled; 0 without a limit", |d| {
        d.lag_bytes_max.unwrap_or(0)
    }),
    counter("throttled_records_total", "Records rejected by a full backlog", |d| {
        d.counts.throttled
    }),
    gauge("oldest_seconds", "Age of the oldest undelivered record", |d| {
        d.oldest_seconds.unwrap_or(0)
    }),
    gauge("error_queue_records", "Records in the error queue", |d| d.error_queue.records),
    gauge("error_queue_bytes", "Size of the error queue", |d| d.error_queue.bytes),
    counter("received_records_total", "Records that have arrived", |d| d.counts.received),
    counter("delivered_records_total", "Records delivered", |d| d.counts.delivered),
    counter("delivered_bytes_total", "Bytes delivered", |d| d.counts.delivered_bytes),
    counter("deliveries_total", "Objects written and successful requests", |d| d.counts.deliveries),
    counter("failed_attempts_total", "Failed delivery attempts", |d| d.counts.failed_attempts),
    counter("error_records_total", "Records written to the error output", |d| {
        d.counts.error_records
    }),
    counter("deaggregated_records_total", "Records added by deaggregation", |d| {
        d.counts.deaggregated
    }),
    counter("redriven_records_total", "Records redriven from the error queue", |d| {
        d.counts.redriven
    }),
    counter("purged_records_total", "Records purged from the error queue", |d| d.counts.purged),
    counter("dropped_records_total", "Records dropped by a processor", |d| d.counts.dropped),
    counter(
        "skipped_records_total",
        "Records skipped as duplicates, or by a moved offset or a deleted source",
        |d| d.counts.skipped,
    ),
    counter(
        "reloaded_records_total",
        "Records that PostgreSQL lost and that are loaded again",
        |d| d.counts.reloaded,
    ),
    counter(
        "unrecoverable_records_total",
        "Records that PostgreSQL lost and the broker cannot reload",
        |d| d.counts.unrecoverable,
    ),
    counter(
        "lost_records_total",
        "Records removed by retention before delivery, or unrecoverable",
        |d| d.counts.lost,
    ),
];

/// Nothing if there are no delivery streams.
pub(crate) fn pieces(format: Format, all: Vec<DeliveryReading>) -> Pieces {
    let metrics = if all.is_empty() { &[] } else { &METRICS[..] };
    let rows = Arc::new(all);
    Box::new(metrics.iter().flat_map(move |metric| {
        family(format, "isthmus_delivery_stream_", metric, &rows, |row| {
            ([("vhost", &*row.vhost), ("delivery_stream", &*row.name)], row)
        })
    }))
}
