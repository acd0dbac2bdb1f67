//! Kinesis and Firehose in the management API and in `/metrics`.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_admin::{
    Api, AwsStreams, Count, DeliveryCounts, DeliveryReading, ShardReader, ShardUsage, SqsCaller,
    StreamService, StreamSource, StreamTotals,
};
use isthmus_aws::{DeliveryStatus, Endpoint, ShardStats, Stats, StreamRequest};
use isthmus_broker::{Author, Environment};
use isthmus_model::CommandError;
use serde_json::{Map, Value, json};

/// Lets `api` manage data streams and delivery streams.
pub(crate) fn prepare(endpoint: &Endpoint, api: &Api) {
    api.set_aws_streams(Arc::new(Managed(endpoint.clone())));
}

/// The traffic of both services.
pub(crate) fn totals(stats: &Stats) -> StreamTotals {
    StreamTotals {
        kinesis: (stats.kinesis_put_records, stats.kinesis_read_records),
        firehose: (stats.firehose_put_records, stats.firehose_delivered_records),
    }
}

/// Their counters, for `/metrics`.
pub(crate) fn counts(stats: &Stats) -> impl Iterator<Item = Count> {
    let counts = [
        ("isthmus_kinesis_requests_total", "Kinesis requests", stats.kinesis_requests),
        (
            "isthmus_kinesis_requests_refused_total",
            "Kinesis requests that were refused",
            stats.kinesis_refused,
        ),
        (
            "isthmus_kinesis_put_records_total",
            "Records put by Kinesis clients",
            stats.kinesis_put_records,
        ),
        (
            "isthmus_kinesis_put_bytes_total",
            "Bytes put by Kinesis clients",
            stats.kinesis_put_bytes,
        ),
        (
            "isthmus_kinesis_read_records_total",
            "Records read by Kinesis clients",
            stats.kinesis_read_records,
        ),
        (
            "isthmus_kinesis_read_bytes_total",
            "Bytes read by Kinesis clients",
            stats.kinesis_read_bytes,
        ),
        (
            "isthmus_kinesis_throttled_records_total",
            "Kinesis records that were throttled",
            stats.kinesis_throttled_records,
        ),
        (
            "isthmus_kinesis_throttled_reads_total",
            "Kinesis read requests that were throttled",
            stats.kinesis_throttled_reads,
        ),
        ("isthmus_firehose_requests_total", "Firehose requests", stats.firehose_requests),
        (
            "isthmus_firehose_requests_refused_total",
            "Firehose requests that were refused",
            stats.firehose_refused,
        ),
        (
            "isthmus_firehose_put_records_total",
            "Records put by Firehose clients",
            stats.firehose_put_records,
        ),
        (
            "isthmus_firehose_delivered_records_total",
            "Records delivered by delivery streams",
            stats.firehose_delivered_records,
        ),
        (
            "isthmus_firehose_error_records_total",
            "Records that delivery streams wrote to the error output",
            stats.firehose_error_records,
        ),
    ];
    counts.into_iter().map(|(name, help, total)| Count { name, help, reason: None, total })
}

struct Managed(Endpoint);

fn usage(shard: ShardStats) -> ShardUsage {
    let readers = shard.readers.into_iter().map(|reader| ShardReader {
        name: reader.name,
        is_fan_out: reader.is_fan_out,
        next: reader.next,
        behind_ms: reader.ms_behind,
        idle_ms: reader.idle_ms,
    });
    ShardUsage {
        stream: (shard.vhost, shard.stream),
        shard: shard.shard,
        id: shard.id,
        records_in: shard.records_in,
        bytes_in: shard.bytes_in,
        records_out: shard.records_out,
        bytes_out: shard.bytes_out,
        throttled_records: shard.throttled_records,
        throttled_reads: shard.throttled_reads,
        hot_keys: shard.hot_keys.into_iter().map(|hot| (hot.key, hot.share)).collect(),
        readers: readers.collect(),
    }
}

fn reading(status: DeliveryStatus, now_ms: u64) -> DeliveryReading {
    let counts = status.counts;
    let (last_error, last_error_at) =
        status.last_error.map(|error| (error.message, error.at_ms)).unzip();
    DeliveryReading {
        vhost: status.vhost,
        name: status.name,
        arn: status.arn,
        source: status.source,
        destination: status.destination.to_owned(),
        target: status.target,
        buffer_bytes: status.buffer_bytes,
        buffer_seconds: status.buffer_seconds,
        retention_seconds: status.retention_ms.map(|ms| ms / 1000),
        state: json!(status.state).as_str().unwrap_or_default().to_owned(),
        lag: status.lag_records,
        lag_bytes: status.lag_bytes,
        oldest_seconds: status.oldest_ms.map(|at_ms| now_ms.saturating_sub(at_ms) / 1000),
        last_delivery_at: status.last_delivery_ms,
        failing_since: status.failing_since_ms,
        last_error,
        last_error_at,
        counts: DeliveryCounts {
            received: counts.records_in,
            delivered: counts.records_delivered,
            delivered_bytes: counts.bytes_delivered,
            deliveries: counts.deliveries,
            failed_attempts: counts.failed_attempts,
            error_records: counts.error_records,
            dropped: counts.records_dropped,
            lost: counts.records_lost,
        },
    }
}

impl StreamSource for Managed {
    fn totals(&self) -> StreamTotals {
        totals(&self.0.stats())
    }

    fn shards(&self, vhost: Option<&str>, stream: Option<&str>) -> Vec<ShardUsage> {
        self.0.shard_stats(vhost, stream).into_iter().map(usage).collect()
    }

    fn delivery_streams(&self) -> Vec<DeliveryReading> {
        let now_ms = Environment::system().now_ms();
        self.0.delivery_statuses().into_iter().map(|status| reading(status, now_ms)).collect()
    }
}

impl AwsStreams for Managed {
    fn manage(
        &self,
        service: StreamService,
        caller: SqsCaller,
        name: Arc<str>,
        operation: Value,
    ) -> BoxFuture<'_, Result<Value, CommandError>> {
        let SqsCaller { user, peer, vhost, client } = caller;
        let request = StreamRequest { user, peer, client, vhost, name, operation };
        match service {
            StreamService::Kinesis => self.0.manage_data_stream(request),
            StreamService::Firehose => self.0.manage_delivery_stream(request),
        }
    }

    fn describe_data_stream(&self, vhost: &str, name: &str) -> Map<String, Value> {
        self.0.describe_data_stream(vhost, name)
    }

    fn table_schemas(&self, vhost: &str) -> Vec<Value> {
        let mut all = self.0.table_schemas(Some(vhost));
        for schema in &mut all {
            let [database, table] = ["database", "table"].map(|part| schema[part].as_str());
            let name = format!("{}.{}", database.unwrap_or_default(), table.unwrap_or_default());
            schema["name"] = name.into();
        }
        all
    }

    fn set_table_schema<'a>(
        &'a self,
        author: Option<Author>,
        vhost: &'a str,
        [database, table]: [&'a str; 2],
        schema: Option<Value>,
    ) -> BoxFuture<'a, Result<(), CommandError>> {
        self.0.set_table_schema(author, vhost, database, table, schema)
    }
}
