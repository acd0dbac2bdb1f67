//! What Kinesis and Firehose report, and its history.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use isthmus_model::QueueId;
use serde::Serialize;

use super::histories::{Histories, Name};
use super::now_ms;
use super::track::Point;
use crate::{StreamTotals, pace};

pub(crate) const DATA_STREAM_SERIES: [&str; 4] = ["put", "read", "throttled", "throttled_reads"];
pub(crate) const DELIVERY_STREAM_SERIES: [&str; 4] = ["received", "delivered", "errors", "lag"];

/// A Kinesis client counts as active for this long after its last request.
pub(crate) const ACTIVE_MS: u64 = 60_000;

/// The statistics of Kinesis and Firehose. The calls may take milliseconds.
pub trait StreamSource: Send + Sync {
    /// The totals of both services. This call is cheap.
    fn totals(&self) -> StreamTotals;

    /// The shards that Kinesis clients have used, optionally of one virtual host or data stream. They
    /// may have been deleted since.
    fn shards(&self, vhost: Option<&str>, stream: Option<&str>) -> Vec<ShardUsage>;

    /// Every delivery stream.
    fn delivery_streams(&self) -> Vec<DeliveryReading>;
}

/// What Kinesis clients have done with a shard since this node started.
#[derive(Clone, Debug)]
pub struct ShardUsage {
    /// Its virtual host and data stream.
    pub stream: (Arc<str>, Arc<str>),
    /// Its number.
    pub shard: u32,
    /// The id of its stream.
    pub id: QueueId,
    /// Records put.
    pub records_in: u64,
    /// Their bytes.
    pub bytes_in: u64,
    /// Records read.
    pub records_out: u64,
    /// Their bytes.
    pub bytes_out: u64,
    /// Records that were refused for lack of throughput.
    pub throttled_records: u64,
    /// Read requests that were refused for the same reason.
    pub throttled_reads: u64,
    /// The most frequent partition keys, each with its share of the shard's recent records.
    pub hot_keys: Vec<(String, f64)>,
    /// Recent readers.
    pub readers: Vec<ShardReader>,
}

/// A Kinesis client that reads a shard.
#[derive(Clone, Debug)]
pub struct ShardReader {
    /// The name of a fan-out consumer, or else of the user who polls.
    pub name: Arc<str>,
    /// Whether it uses enhanced fan-out.
    pub is_fan_out: bool,
    /// The offset that it reads next.
    pub next: u64,
    /// `MillisBehindLatest` of its last read.
    pub behind_ms: u64,
    /// The time since that read.
    pub idle_ms: u64,
}

/// A delivery stream at one moment, as the API shows it. Times are in Unix milliseconds.
#[derive(Clone, Debug, Default, Serialize)]
pub struct DeliveryReading {
    /// Its virtual host.
    pub vhost: String,
    /// Its name.
    pub name: String,
    /// Its ARN.
    pub arn: String,
    /// The data stream that it reads; `None` for direct puts.
    pub source: Option<String>,
    /// The kind of destination, such as `s3`.
    pub destination: String,
    /// The bucket, URL, index or table, without secrets.
    pub target: String,
    /// The size at which the buffer is delivered.
    pub buffer_bytes: u64,
    /// The age at which it is delivered.
    pub buffer_seconds: u64,
    /// How long the source keeps records.
    pub retention_seconds: Option<u64>,
    /// Such as `buffering` or `retrying`.
    pub state: String,
    /// Records that are not delivered yet.
    pub lag: u64,
    /// About how many bytes they have.
    pub lag_bytes: u64,
    /// The age of the oldest of them.
    pub oldest_seconds: Option<u64>,
    /// When the last delivery was completed.
    pub last_delivery_at: Option<u64>,
    /// Since when every attempt has failed.
    pub failing_since: Option<u64>,
    /// The last error, even if deliveries have succeeded since.
    pub last_error: Option<String>,
    /// When that happened.
    pub last_error_at: Option<u64>,
    /// Counts since this node became the leader.
    pub counts: DeliveryCounts,
}

/// The counters of a delivery stream.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct DeliveryCounts {
    /// Records that have arrived.
    pub received: u64,
    /// Records delivered.
    pub delivered: u64,
    /// Their bytes.
    pub delivered_bytes: u64,
    /// Objects written and requests sent.
    pub deliveries: u64,
    /// Attempts that failed.
    pub failed_attempts: u64,
    /// Records written to the error output instead of the destination.
    pub error_records: u64,
    /// Records that a processor dropped.
    pub dropped: u64,
    /// Records that retention removed before they were delivered.
    pub lost: u64,
}

impl ShardUsage {
    fn history_name(&self) -> Name {
        (Arc::clone(&self.stream.0), self.id.0.to_string().into())
    }
}

impl DeliveryReading {
    pub(crate) fn full_name(&self) -> Name {
        (self.vhost.as_str().into(), self.name.as_str().into())
    }
}

/// The recent history of data streams, their shards, and delivery streams.
#[derive(Debug, Default)]
pub(crate) struct StreamHistories {
    pub(crate) data_streams: Histories<{ DATA_STREAM_SERIES.len() }>,
    pub(crate) delivery_streams: Histories<{ DELIVERY_STREAM_SERIES.len() }>,
    /// Records read. The core does not count them, because Kinesis clients are not its consumers.
    shard_reads: Histories<1>,
}

impl StreamHistories {
    pub(super) fn since(since_ms: u64) -> StreamHistories {
        StreamHistories {
            data_streams: Histories::since(since_ms),
            delivery_streams: Histories::since(since_ms),
            shard_reads: Histories::since(since_ms),
        }
    }

    /// Records per second that Kinesis clients read from a shard.
    pub(crate) fn read_rate(&self, shard: &ShardUsage) -> f64 {
        self.shard_reads.get(&shard.history_name()).rate(0)
    }

    /// Adds a reading. With `sweeps`, also frees what is old or deleted.
    pub(super) fn read(&mut self, source: &dyn StreamSource, sweeps: bool) {
        let (shards, deliveries, at_ms) =
            (source.shards(None, None), source.delivery_streams(), now_ms());
        let mut sums: HashMap<&Name, [u64; DATA_STREAM_SERIES.len()]> = HashMap::new();
        for one in pace::each(&shards) {
            self.shard_reads.set(one.history_name(), Point { at_ms, values: [one.records_out] });
            let own = [one.records_in, one.records_out, one.throttled_records, one.throttled_reads];
            let sum = sums.entry(&one.stream).or_default();
            *sum = std::array::from_fn(|series| sum[series] + own[series]);
        }
        for (name, values) in pace::each(&sums) {
            self.data_streams.set((*name).clone(), Point { at_ms, values: *values });
        }
        for one in pace::each(&deliveries) {
            let DeliveryCounts { received, delivered, error_records, .. } = one.counts;
            let values = [received, delivered, error_records, one.lag];
            self.delivery_streams.set(one.full_name(), Point { at_ms, values });
        }
        self.shard_reads.complete(at_ms);
        self.data_streams.complete(at_ms);
        self.delivery_streams.complete(at_ms);
        if sweeps {
            let names: HashSet<_> = shards.iter().map(ShardUsage::history_name).collect();
            self.shard_reads.sweep(|name| names.contains(name));
            self.data_streams.sweep(|name| sums.contains_key(name));
            let names: HashSet<_> = deliveries.iter().map(DeliveryReading::full_name).collect();
            self.delivery_streams.sweep(|name| names.contains(name));
        }
    }
}
