//! The metrics of each shard that Kinesis clients use.

use isthmus_api::aws::ShardUsage;
use isthmus_model::shards::shard_id;

use crate::api::object_metrics::{Metric, PIECE, Pieces, counter, gauge};
use crate::metrics::{Format, Page};

pub(crate) const GROUP: &str = "kinesis_metrics";

static METRICS: [Metric<ShardUsage>; 7] = [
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

/// Nothing if there are no shards.
pub(crate) fn pieces(format: Format, shards: Vec<ShardUsage>) -> Pieces {
    let pieces = shards.len().div_ceil(PIECE);
    let all = METRICS.iter().flat_map(move |metric| (0..pieces).map(move |at| (metric, at)));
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
