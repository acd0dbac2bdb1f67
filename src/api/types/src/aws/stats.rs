//! What SNS, Kinesis and Firehose report for metrics, history and health findings.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_model::{QueueId, SettingKey};

use crate::firehose::DeliveryReading;

/// The statistics of SNS.
pub trait TopicSource: Send + Sync {
    /// The totals of all topics.
    fn totals(&self) -> SnsTotals;

    /// The counters of the topics that have changed since the last call, and of `others`.
    fn take_changed(&self, others: Vec<SettingKey>) -> Vec<TopicMetrics>;

    /// The subscription with this ID.
    fn subscriber(&self, vhost: &str, id: &str) -> Option<Subscriber>;
}

/// Where the outbox of a subscription delivers to.
#[derive(Clone, Debug)]
pub struct Subscriber {
    /// The topic's name.
    pub topic: String,
    /// As SNS names it, such as `https` or `sms`.
    pub protocol: &'static str,
    /// The subscribed queue, if it is in the topic's virtual host.
    pub queue: Option<String>,
}

/// What SNS has counted itself.
#[derive(Clone, Copy, Debug, Default)]
pub struct SnsTotals {
    /// Messages published by SNS clients.
    pub published: u64,
    /// Notifications delivered from outboxes.
    pub delivered: u64,
}

/// What SNS has counted for a topic since this node started.
#[derive(Clone, Debug)]
pub struct TopicMetrics {
    /// Its virtual host and name.
    pub topic: SettingKey,
    /// Confirmed subscriptions.
    pub subscriptions: u64,
    /// Messages published by SNS clients.
    pub published: u64,
    /// The bytes of their bodies and attributes.
    pub published_bytes: u64,
    /// Notifications delivered from outboxes.
    pub delivered: u64,
    /// Failed delivery attempts.
    pub failed_attempts: u64,
    /// Notifications moved to a dead-letter queue.
    pub dead_lettered: u64,
    /// Notifications that were given up.
    pub dropped: u64,
}

/// Failed deliveries, for the health findings.
#[derive(Debug, Default)]
pub struct SnsHealth {
    pub topics: Vec<TopicFailures>,
    pub providers: Vec<ProviderFailures>,
    pub dead_letter_queues: BTreeSet<(Arc<str>, Arc<str>)>,
}

/// A topic whose deliveries have failed at some time.
#[derive(Debug, Default)]
pub struct TopicFailures {
    pub vhost: String,
    pub name: String,
    /// Subscriptions whose last attempt failed, and the IDs of the first few.
    pub failing: u64,
    pub failing_ids: Vec<String>,
    pub error: Option<String>,
    /// Whether one of them cannot work at all, for example because its queue is gone.
    pub is_blocked: bool,
    pub failed_attempts: u64,
    /// Recent drops, also under earlier leaders, and the time since the last one.
    pub dropped: u64,
    pub since_drop: Option<std::time::Duration>,
}

/// A provider whose last request failed.
#[derive(Debug)]
pub struct ProviderFailures {
    /// What it delivers for: `SMS`, or a platform application.
    pub name: String,
    pub credentials_error: Option<String>,
    pub failures_in_a_row: u64,
    pub error: Option<String>,
}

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

/// What Kinesis and Firehose have counted themselves: the records received and delivered.
#[derive(Clone, Copy, Debug, Default)]
pub struct StreamTotals {
    /// Put and read by Kinesis clients.
    pub kinesis: (u64, u64),
    /// Put into delivery streams, and delivered to their destinations.
    pub firehose: (u64, u64),
}

/// What Kinesis clients have done with a shard since this node started.
#[derive(Clone, Debug, PartialEq)]
pub struct ShardUsage {
    /// Its virtual host and data stream.
    pub stream: (Arc<str>, Arc<str>),
    /// Its number.
    pub shard: u32,
    /// The ID of its stream.
    pub id: QueueId,
    /// Records put.
    pub records_in: u64,
    /// Their bytes.
    pub bytes_in: u64,
    /// Records read.
    pub records_out: u64,
    /// Their bytes.
    pub bytes_out: u64,
    /// Records that were rejected for lack of throughput.
    pub throttled_records: u64,
    /// Read requests that were rejected for the same reason.
    pub throttled_reads: u64,
    /// The most frequent partition keys of the last minute or two, the hottest first.
    pub hot_keys: Vec<HotKey>,
    /// Recent readers.
    pub readers: Vec<ShardReader>,
}

/// A Kinesis client that reads a shard. All polling applications of one user count as one.
#[derive(Clone, Debug, Default, PartialEq)]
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

/// A partition key with many of a shard's recent records.
#[derive(Clone, Debug, PartialEq)]
pub struct HotKey {
    /// The partition key.
    pub key: String,
    /// Its estimated share of the records, from 0 to 1.
    pub share: f64,
}
