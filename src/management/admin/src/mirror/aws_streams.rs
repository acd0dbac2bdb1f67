//! What Kinesis and Firehose report, and its history.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use isthmus_api::aws::{ShardUsage, StreamSource};
use isthmus_api::firehose::{DeliveryCounts, DeliveryReading};
use isthmus_model::now_ms;

use super::histories::{Histories, Name};
use super::track::Point;
use crate::pace;

pub(crate) const DATA_STREAM_SERIES: [&str; 4] = ["put", "read", "throttled", "throttled_reads"];
pub(crate) const DELIVERY_STREAM_SERIES: [&str; 4] = ["received", "delivered", "errors", "lag"];

/// A Kinesis client counts as active for this long after its last request.
pub(crate) const ACTIVE_MS: u64 = 60_000;

fn history_name(shard: &ShardUsage) -> Name {
    (Arc::clone(&shard.stream.0), shard.id.0.to_string().into())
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
        self.shard_reads.get(&history_name(shard)).rate(0)
    }

    /// Adds a reading. With `sweeps`, also frees what is old or deleted.
    pub(super) fn read(&mut self, source: &dyn StreamSource, sweeps: bool) {
        let (shards, deliveries, at_ms) =
            (source.shards(None, None), source.delivery_streams(), now_ms());
        let mut sums: HashMap<&Name, [u64; DATA_STREAM_SERIES.len()]> = HashMap::new();
        for one in pace::each(&shards) {
            self.shard_reads.set(history_name(one), Point { at_ms, values: [one.records_out] });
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
            let names: HashSet<_> = shards.iter().map(history_name).collect();
            self.shard_reads.sweep(|name| names.contains(name));
            self.data_streams.sweep(|name| sums.contains_key(name));
            let names: HashSet<_> = deliveries.iter().map(DeliveryReading::full_name).collect();
            self.delivery_streams.sweep(|name| names.contains(name));
        }
    }
}
