//! Queues.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::common::Object;
use crate::connections::{ConnectionRef, Consumer};
use crate::lenient::{flag, object, optional_flag};
use crate::sqs::SqsQueue;
use crate::stats::{MessageStats, QueueLengths};

/// A queue or stream, as lists show it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Queue {
    pub name: String,
    pub vhost: String,
    /// `classic`, `quorum` or `stream`.
    #[serde(rename = "type")]
    pub kind: String,
    pub durable: bool,
    pub exclusive: bool,
    pub auto_delete: bool,
    pub fifo: bool,
    pub arguments: Object,
    pub state: String,
    pub node: String,
    /// The purpose of a queue that a protocol or service uses internally, such as `mqtt-session`.
    pub internal: Option<String>,
    pub policy: Option<String>,
    pub operator_policy: Option<String>,
    pub effective_policy_definition: Object,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivery_limit: Option<DeliveryLimit>,
    pub dead_letter_exchange: Option<String>,
    pub dead_letter_queue: Option<String>,
    /// Whether it receives dead letters.
    pub dead_letter_target: bool,
    pub consumers: u32,
    #[serde(flatten)]
    pub lengths: QueueLengths,
    pub message_bytes_ready: u64,
    #[serde(flatten)]
    pub storage: QueueStorage,
    /// The `timestamp` property of the next message; null if it has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub head_message_timestamp: Option<Option<u64>>,
    /// Absent until the first message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_stats: Option<MessageStats>,
    /// In RFC 3339 format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_since: Option<String>,
    /// Quorum queues and streams only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Quorum queues and streams only: the nodes that have a copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub members: Option<Vec<String>>,
    /// Quorum queues and streams only: the members that are running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub online: Option<Vec<String>>,
    /// Streams only: the number of consumers by node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub readers: Option<BTreeMap<String, u32>>,
    /// Streams only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub segments: Option<u64>,
}

/// The size of a queue's ready and unacknowledged messages, and where they are. The bytes of a part
/// are known only while it has all of the messages or none.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct QueueStorage {
    pub message_bytes: u64,
    pub message_bytes_unacknowledged: u64,
    pub messages_persistent: u64,
    /// Absent for streams.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_ram: Option<u64>,
    /// Absent for streams.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_paged_out: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_bytes_persistent: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_bytes_ram: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_bytes_paged_out: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DeliveryLimit {
    Unlimited,
    #[serde(untagged)]
    Count(u64),
}

/// A queue with the fields that lists omit.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueueDetails {
    #[serde(flatten)]
    pub queue: Queue,
    /// The first 100 queues whose dead letters it receives.
    pub dead_letter_sources: Vec<String>,
    pub dead_letter_source_count: usize,
    /// Absent if it has no parked messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parked: Option<ParkedMessages>,
    /// The part of `messages` that waits for a delay or a retry. Absent for exclusive queues.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_delayed: Option<u64>,
    /// As stored. Absent for exclusive queues.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attributes: Option<Object>,
    /// Absent for streams and exclusive queues.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sqs: Option<SqsQueue>,
    /// Absent for streams.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest_message_age_seconds: Option<f64>,
    /// Absent for streams.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backlog_per_consumer: Option<f64>,
    /// Absent for streams.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pollers: Option<u32>,
    /// In milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub head_message_received_at: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner_pid_details: Option<QueueOwner>,
    pub exclusive_consumer_tag: Option<String>,
    pub single_active_consumer_tag: Option<String>,
    pub consumer_details: Vec<Consumer>,
}

/// The messages that the broker has given up on, and keeps for an operator.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ParkedMessages {
    /// The queue in which they can be browsed, redriven and deleted.
    pub queue: String,
    pub messages: u64,
    /// Whether their source refuses new messages, because they would set off the disk alarm.
    pub refuses_publishers: bool,
}

/// The connection that owns an exclusive queue; empty if it has closed.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueueOwner {
    #[serde(flatten)]
    pub connection: Option<ConnectionRef>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(example = json!({ "durable": true, "arguments": { "x-max-length": 1000 } }))]
pub struct DeclareQueue {
    /// It survives a restart. If omitted, an existing queue stays as it is, a new classic queue
    /// without SQS settings is not durable, and any other queue is.
    #[serde(default, deserialize_with = "optional_flag")]
    pub durable: Option<bool>,
    /// Delete it when its last consumer leaves.
    #[serde(default, deserialize_with = "flag")]
    pub auto_delete: bool,
    /// Optional arguments, such as x-max-length.
    #[serde(default, deserialize_with = "object")]
    pub arguments: Object,
    /// SQS attributes, such as VisibilityTimeout.
    #[serde(default, deserialize_with = "object")]
    pub attributes: Object,
    /// SQS tags.
    #[serde(default, deserialize_with = "object")]
    pub tags: Object,
}

impl DeclareQueue {
    pub fn durable(arguments: Object) -> Self {
        let (attributes, tags) = (Object::new(), Object::new());
        DeclareQueue { durable: Some(true), auto_delete: false, arguments, attributes, tags }
    }
}
