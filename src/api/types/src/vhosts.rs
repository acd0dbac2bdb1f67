//! Virtual hosts.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::stats::{MessageStats, RateDetails};
use crate::users::{Limits, TagList};

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Vhost {
    #[serde(flatten)]
    pub definition: VhostDefinition,
    pub messages: u64,
    pub messages_details: RateDetails,
    pub messages_ready: u64,
    pub messages_ready_details: RateDetails,
    /// Without the messages of streams.
    pub messages_ready_in_queues: u64,
    pub messages_unacknowledged: u64,
    pub messages_unacknowledged_details: RateDetails,
    /// The sums over its queues, so a message counts as published once for each queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message_stats: Option<MessageStats>,
    /// `running`, for each node.
    pub cluster_state: BTreeMap<String, String>,
    /// Always false.
    pub tracing: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct VhostDefinition {
    pub name: String,
    pub description: String,
    pub tags: Vec<String>,
    pub default_queue_type: String,
    pub protected_from_deletion: bool,
    pub metadata: VhostMetadata,
}

/// Repeats some properties, as RabbitMQ does.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct VhostMetadata {
    pub description: String,
    pub tags: Vec<String>,
    pub default_queue_type: String,
}

/// A property that is absent or null is unchanged.
#[derive(Serialize, JsonSchema)]
#[schemars(example = json!({ "description": "Staging", "default_queue_type": "quorum" }))]
pub struct PutVhost {
    pub description: Option<String>,
    pub tags: Option<TagList>,
    /// The type of queues that are declared without one: classic, quorum or stream.
    pub default_queue_type: Option<String>,
    pub protected_from_deletion: Option<bool>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct VhostLimits {
    pub vhost: String,
    pub value: Limits,
    /// With `with_usage=true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<VhostUsage>,
}

/// What counts towards the limits of a virtual host.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct VhostUsage {
    pub connections: u64,
    pub queues: u64,
    /// The size of its messages, including those in the trash.
    pub bytes: u64,
    pub trash_bytes: u64,
    /// Whether `max-bytes` is reached.
    pub publishers_refused: bool,
}
