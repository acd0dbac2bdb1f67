//! The groups `kinesis_metrics` and `firehose_metrics`: each shard that Kinesis clients use, and each
//! delivery stream.

use std::sync::Arc;

use isthmus_api::aws::ShardUsage;
use isthmus_api::firehose::DeliveryReading;
use isthmus_model::shards::shard_id;

use super::{Metric, PIECE, Pieces, family};
use crate::metrics::{Format, Page, Type};

pub(super) const KINESIS_GROUP: &str = "kinesis_metrics";
pub(super) const FIREHOSE_GROUP: &str = "firehose_metrics";

const fn counter<T>(name: &'static str, help: &'static str, value: fn(&T) -> u64) -> Metric<T> {
    Metric { name, kind: Type::Counter, help, value }
}

const fn gauge<T>(name: &'static str, help: &'static str, value: fn(&T) -> u64) -> Metric<T> {
    Metric { name, kind: Type::Gauge, help, value }
}

static OF_SHARDS: [Metric<ShardUsage>; 7] = [
    counter("put_records_total", "Records put by Kinesis clients", |s| s.records_in),
    counter("put_bytes_total", "Bytes put by Kinesis clients", |s| s.bytes_in),
    counter("read_records_total", "Records read by Kinesis clients", |s| s.records_out),
    counter("read_bytes_total", "Bytes read by Kinesis clients", |s| s.bytes_out),
    counter("throttled_records_total", "Records that were throttled", |s| s.throttled_records),
    counter("throttled_reads_total", "Read requests that were throttled", |s| s.throttled_reads),
    gauge("iterator_age_seconds", "Largest MillisBehindLatest of a recent reader", |s| {
        s.readers.iter().map(|reader| reader.behind_ms / 1000).max().unwrap_or(0)
    }),
];

static OF_DELIVERY_STREAMS: [Metric<DeliveryReading>; 10] = [
    gauge("failing", "1 while deliveries fail", |d| d.failing_since.is_some().into()),
    gauge("lag_records", "Records that are not delivered yet", |d| d.lag),
    gauge("oldest_seconds", "Age of the oldest undelivered record", |d| {
        d.oldest_seconds.unwrap_or(0)
    }),
    counter("received_records_total", "Records that have arrived", |d| d.counts.received),
    counter("delivered_records_total", "Records delivered", |d| d.counts.delivered),
    counter("delivered_bytes_total", "Bytes delivered", |d| d.counts.delivered_bytes),
    counter("deliveries_total", "Objects written and requests sent", |d| d.counts.deliveries),
    counter("failed_attempts_total", "Failed delivery attempts", |d| d.counts.failed_attempts),
    counter("error_records_total", "Records written to the error output", |d| {
        d.counts.error_records
    }),
    counter("lost_records_total", "Records removed by retention before delivery", |d| {
        d.counts.lost
    }),
];

/// Nothing if there are no shards.
pub(super) fn of_shards(format: Format, shards: Vec<ShardUsage>) -> Pieces {
    let pieces = shards.len().div_ceil(PIECE);
    let all = OF_SHARDS.iter().flat_map(move |metric| (0..pieces).map(move |at| (metric, at)));
    Box::new(all.map(move |(metric, piece)| {
        let (name, mut page) =
            (format!("isthmus_kinesis_shard_{}", metric.name), Page::new(format));
        if piece == 0 {
            page.family(&name, metric.kind, metric.help);
        }
        for one in shards.iter().skip(piece * PIECE).take(PIECE) {
            let ((vhost, stream), shard) = (&one.stream, shard_id(one.shard));
            let labels = [("vhost", &**vhost), ("stream", &**stream), ("shard", &*shard)];
            page.sample(&name, &labels, (metric.value)(one));
        }
        page.take()
    }))
}

/// Nothing if there are no delivery streams.
pub(super) fn of_delivery_streams(format: Format, all: Vec<DeliveryReading>) -> Pieces {
    let metrics = if all.is_empty() { &[] } else { &OF_DELIVERY_STREAMS[..] };
    let rows = Arc::new(all);
    Box::new(metrics.iter().flat_map(move |metric| {
        family(format, "isthmus_delivery_stream_", metric, &rows, |row| {
            ([("vhost", &*row.vhost), ("delivery_stream", &*row.name)], row)
        })
    }))
}
