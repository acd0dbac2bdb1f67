//! Streams, super streams, stored offsets, and the clients of the stream protocol.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::common::Object;
use crate::connections::{ConnectionRef, ConsumerActivity, QueueRef};
use crate::lenient::object;

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Stream {
    pub name: String,
    pub vhost: String,
    /// The super stream that it is a partition of.
    pub super_stream: Option<String>,
    /// The purpose of a stream that a service uses internally.
    pub internal: Option<String>,
    pub arguments: Object,
    pub policy: Option<String>,
    pub operator_policy: Option<String>,
    pub max_age_seconds: Option<u64>,
    pub max_bytes: Option<u64>,
    pub max_segment_bytes: Option<u64>,
    pub messages: u64,
    pub bytes: u64,
    pub consumers: u32,
    pub publish_rate: f64,
    pub deliver_rate: f64,
    // `None` if the stream was deleted while the list was built.
    #[serde(flatten)]
    pub log: Option<StreamLog>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct StreamLog {
    pub first_offset: u64,
    pub next_offset: u64,
    /// In milliseconds since 1970.
    pub first_timestamp: Option<u64>,
    /// In milliseconds since 1970.
    pub last_timestamp: Option<u64>,
    /// Whether it is a closed Kinesis shard.
    pub closed: bool,
    pub segments: u64,
    /// Null without active consumers, and with more than 1,000 consumers.
    pub max_lag: Option<u64>,
    pub publishers: u32,
    pub named_publishers: usize,
    pub stored_offsets: usize,
    /// Messages that retention has removed.
    pub trimmed: u64,
    /// Messages that retention removed before a consumer read them.
    pub missed: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct StoredOffset {
    pub name: String,
    pub next_offset: u64,
    pub lag: u64,
    /// Messages that retention removed before they were read under this name.
    pub missed: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({ "to": "first" }))]
pub struct ResetOffset {
    /// first, last, next, an offset, an age such as 1h, or a time such as 2026-01-31T12:00:00Z.
    #[schemars(extend("type" = ["string", "integer"]))]
    pub to: Value,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ResetOffsetResponse {
    #[serde(flatten)]
    pub offset: StoredOffset,
    /// Null if the offset is new.
    pub previous_offset: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NamedPublisher {
    pub name: String,
    /// The highest so far.
    pub publishing_id: u64,
}

/// Stored offsets and publishing IDs in RabbitMQ's form.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct StreamTracking {
    /// The last processed offset, by consumer name.
    pub offsets: BTreeMap<String, u64>,
    /// The highest publishing ID, by publisher name.
    pub writers: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SuperStream {
    pub name: String,
    pub vhost: String,
    pub partitions: Vec<SuperStreamPartition>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SuperStreamPartition {
    pub name: String,
    pub binding_key: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(example = json!({ "partitions": 3, "arguments": { "max-age": "7D" } }))]
pub struct CreateSuperStream {
    /// The number of partitions, up to 1000; they are named NAME-0, NAME-1 and so on.
    // RabbitMQ's console sends numbers as text.
    #[schemars(with = "Option<u32>")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<Value>,
    /// Instead of partitions: keys, separated by commas or as a list; each gets a partition
    /// NAME-KEY.
    #[serde(rename = "binding-keys", skip_serializing_if = "Option::is_none")]
    #[schemars(extend("type" = ["string", "array"], "items" = { "type": "string" }))]
    pub binding_keys: Option<Value>,
    /// The arguments of each partition, with or without the prefix x-.
    #[serde(default, deserialize_with = "object")]
    pub arguments: Object,
}

/// A publisher of the stream protocol.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct StreamPublisher {
    pub publisher_id: u8,
    pub reference: String,
    pub queue: QueueRef,
    pub connection_details: StreamConnectionRef,
    pub published: u64,
    pub confirmed: u64,
    pub errored: u64,
}

/// A consumer of the stream protocol.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct StreamSubscription {
    pub subscription_id: u8,
    pub queue: QueueRef,
    pub connection_details: StreamConnectionRef,
    pub active: bool,
    pub activity_status: ConsumerActivity,
    pub credits: u32,
    pub consumed: u64,
    pub offset: u64,
    pub offset_lag: u64,
    pub properties: Object,
}

#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct StreamConnectionRef {
    #[serde(flatten)]
    pub connection: ConnectionRef,
    pub node: String,
    pub user: Option<String>,
}
