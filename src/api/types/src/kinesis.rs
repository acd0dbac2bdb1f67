//! The data streams of Kinesis. Times are in Unix milliseconds, and rates per second.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::sqs::TagChanges;

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct DataStreamSummary {
    pub name: String,
    pub vhost: String,
    /// Null if Kinesis cannot address the super stream by its name.
    pub arn: Option<String>,
    /// `PROVISIONED` or `ON_DEMAND`.
    pub mode: String,
    pub open_shards: usize,
    pub closed_shards: usize,
    pub retention_seconds: Option<u64>,
    pub messages: u64,
    pub bytes: u64,
    pub publish_rate: f64,
    pub deliver_rate: f64,
    pub throttled_records: u64,
    pub throttled_reads: u64,
    pub consumers: usize,
    pub max_lag: Option<u64>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct DataStreamDetails {
    #[serde(flatten)]
    pub summary: DataStreamSummary,
    #[serde(flatten)]
    pub attributes: DataStreamAttributes,
    /// The open shards, in the order of their hash keys.
    pub ranges: Vec<ShardRange>,
    /// Only those of shards that the caller may read.
    pub hot_keys: Vec<HotPartitionKey>,
}

/// What Kinesis stores about a data stream.
pub struct DataStreamDescription {
    pub arn: Option<String>,
    pub mode: &'static str,
    pub attributes: DataStreamAttributes,
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct DataStreamAttributes {
    pub registered_consumers: Vec<FanOutConsumer>,
    pub created_at: Option<u64>,
    pub max_record_kib: u32,
    /// `KMS` or `NONE`.
    pub encryption: String,
    pub tags: BTreeMap<String, String>,
    /// The resource policy.
    pub policy: Option<String>,
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct FanOutConsumer {
    pub name: String,
    pub arn: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ShardRange {
    /// The shard's ID.
    pub name: String,
    pub number: u32,
    /// Its first hash key, as a fraction of all.
    pub start: f64,
    /// Its fraction of the hash keys.
    pub share: f64,
    pub publish_rate: f64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct DataStreamShard {
    #[serde(flatten)]
    pub range: ShardRange,
    /// The stream that stores its records.
    pub stream: String,
    pub open: bool,
    pub first_hash_key: String,
    pub last_hash_key: String,
    pub parents: Vec<String>,
    pub children: Vec<String>,
    pub opened_at: Option<u64>,
    pub closed_at: Option<u64>,
    pub messages: u64,
    pub bytes: u64,
    pub deliver_rate: f64,
    pub throttled_records: u64,
    pub throttled_reads: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct HotPartitionKey {
    pub key: String,
    pub shard: String,
    /// Its fraction of the shard's recent records.
    pub share: f64,
    pub rate: f64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct DataStreamConsumer {
    pub name: String,
    #[serde(rename = "type")]
    pub kind: DataStreamConsumerKind,
    pub arn: Option<String>,
    pub shards: u32,
    /// Null for a registered consumer that has not read recently.
    pub lag: Option<u64>,
    pub behind_ms: Option<u64>,
    pub last_read_at: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DataStreamConsumerKind {
    Connected,
    DeliveryStream,
    FanOut,
    Polling,
    StoredOffset,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(example = json!({"shards": 4, "retention_hours": 48}))]
pub struct CreateDataStream {
    /// The number of shards; 1 by default, and not given with ON_DEMAND.
    pub shards: Option<u32>,
    /// The capacity mode: PROVISIONED or ON_DEMAND.
    pub mode: Option<String>,
    /// How long records are kept: 24 to 8760 hours.
    pub retention_hours: Option<u32>,
    /// The maximum record size: 1024 to 10240 KiB.
    pub max_record_kib: Option<u32>,
    /// Tags to set; null removes one.
    pub tags: TagChanges,
}

/// Absent fields keep their values.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(example = json!({"retention_hours": 168, "tags": {"team": "shop"}}))]
pub struct UpdateDataStream {
    /// The capacity mode: PROVISIONED or ON_DEMAND.
    pub mode: Option<String>,
    /// How long records are kept: 24 to 8760 hours.
    pub retention_hours: Option<u32>,
    /// The maximum record size: 1024 to 10240 KiB.
    pub max_record_kib: Option<u32>,
    /// Tags to set; null removes one.
    pub tags: TagChanges,
    /// The resource policy, as an object or its text; an empty string removes it.
    pub policy: Option<Value>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({"shards": 8}))]
pub struct ScaleDataStream {
    /// The number of open shards: from half to double the current number.
    pub shards: u32,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({"shard": "shardId-000000000000"}))]
pub struct SplitShard {
    /// The shard, by its ID or number.
    #[schemars(extend("type" = ["string", "integer"]))]
    pub shard: Value,
    /// The first hash key of the second child; by default the middle.
    pub hash_key: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({"shard": 0, "adjacent_shard": 1}))]
pub struct MergeShards {
    /// One shard, by its ID or number.
    #[schemars(extend("type" = ["string", "integer"]))]
    pub shard: Value,
    /// Its neighbour, by its ID or number.
    #[schemars(extend("type" = ["string", "integer"]))]
    pub adjacent_shard: Value,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({"partition_key": "truck-7", "data": "hello"}))]
pub struct PutKinesisRecord {
    /// Decides the shard.
    pub partition_key: Option<String>,
    /// Decides the shard instead of the partition key.
    pub hash_key: Option<String>,
    pub data: String,
    #[serde(default)]
    pub encoding: RecordEncoding,
}

/// How the data of a record is encoded.
#[derive(Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RecordEncoding {
    #[default]
    String,
    Base64,
}

impl RecordEncoding {
    /// About how many bytes `data` stands for.
    pub fn decoded_len(self, data: &str) -> usize {
        match self {
            RecordEncoding::String => data.len(),
            RecordEncoding::Base64 => data.len() / 4 * 3,
        }
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct KinesisRecordId {
    pub shard: String,
    pub sequence_number: String,
}
