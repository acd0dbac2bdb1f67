//! The trash, which keeps the messages of what was purged, deleted or cut off.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::definitions::LeftOut;
use crate::jobs::JobStatus;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum TrashOperation {
    Purge,
    Delete,
    // A new limit or a shorter retention has cut off the messages.
    Limit,
}

/// What an item of the trash was.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TrashKind {
    #[default]
    Queue,
    Stream,
    SuperStream,
    DataStream,
    Exchange,
    Bridge,
    Session,
    Topic,
    Subscription,
    DeliveryStream,
    Vhost,
}

impl TrashKind {
    pub fn noun(self) -> &'static str {
        match self {
            TrashKind::Queue => "queue",
            TrashKind::Stream => "stream",
            TrashKind::SuperStream => "super stream",
            TrashKind::DataStream => "data stream",
            TrashKind::Exchange => "exchange",
            TrashKind::Bridge => "bridge",
            TrashKind::Session => "session",
            TrashKind::Topic => "topic",
            TrashKind::Subscription => "subscription",
            TrashKind::DeliveryStream => "delivery stream",
            TrashKind::Vhost => "virtual host",
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TrashItem {
    pub id: u64,
    pub vhost: String,
    #[serde(default)]
    pub kind: TrashKind,
    /// The name of the queue, or of the object of another kind.
    pub queue: String,
    pub operation: TrashOperation,
    /// `(broker)` if nobody has asked for it.
    pub user: String,
    /// In milliseconds since 1970.
    pub timestamp: u64,
    /// It is deleted earlier if disk space is low. Null if it stays until somebody deletes it.
    pub expires_at: Option<u64>,
    /// The messages that can be restored.
    pub messages: u64,
    /// Their approximate size.
    pub bytes: u64,
}

/// What the trash would keep of a purge or a deletion.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TrashPreview {
    pub kept: bool,
    /// Why it cannot be restored.
    pub reason: Option<String>,
    pub retention_seconds: u64,
    /// The messages that the object holds now, in any state.
    #[serde(default)]
    pub messages: u64,
    /// Messages that are not kept, because the queue's policy has `transient-messages=memory`.
    pub transient_messages: u64,
    /// Retained messages of an exchange or a virtual host, which the trash does not keep.
    #[serde(default)]
    pub retained_messages: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({ "to": "orders.restored" }))]
pub struct RestoreFromTrash {
    /// An existing queue that gets the messages instead, or a new name for a stream. No other
    /// definition is restored then.
    pub to: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TrashRestore {
    /// The job that adds messages to queues that are in use. Null if all were restored in one step.
    pub job: Option<JobStatus>,
    /// The messages that were restored in one step, beside those of the job.
    #[serde(default)]
    pub messages: u64,
    /// The messages that stay in the trash, beside those that the job leaves there.
    #[serde(default)]
    pub messages_left: u64,
    /// The definitions that could not be restored, and the messages that stay in the trash.
    pub left_out: Vec<LeftOut>,
}
