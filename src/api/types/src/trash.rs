//! The trash, which keeps purged and deleted queues.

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
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TrashItem {
    pub id: u64,
    pub vhost: String,
    pub queue: String,
    pub operation: TrashOperation,
    pub user: String,
    /// In milliseconds since 1970.
    pub timestamp: u64,
    /// It is deleted earlier if disk space is low.
    pub expires_at: u64,
    /// The messages that can be restored.
    pub messages: u64,
    /// The approximate size when it was created.
    pub bytes: u64,
}

/// What the trash would keep of a purge or a deletion.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TrashPreview {
    pub kept: bool,
    /// Why it cannot be restored.
    pub reason: Option<String>,
    pub retention_seconds: u64,
    /// Messages that are not kept, because the queue's policy has `transient-messages=memory`.
    pub transient_messages: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({ "to": "orders.restored" }))]
pub struct RestoreFromTrash {
    /// An existing queue that gets the messages instead. No queue or binding is created then.
    pub to: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TrashRestore {
    /// The job that moves the messages.
    pub job: JobStatus,
    /// The definitions that could not be restored.
    pub left_out: Vec<LeftOut>,
}
