//! Background jobs that delete, move, copy or redrive the messages of a queue.

use std::collections::BTreeMap;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({ "do": "delete", "selector": "region = 'eu'", "dry_run": true }))]
pub struct ActOnMessages {
    #[serde(rename = "do")]
    pub action: MessageAction,
    /// The destination queue, for `move` and `copy`.
    pub to: Option<String>,
    /// Selects messages by sequence number.
    pub sequences: Option<Vec<u64>>,
    /// Selects messages by JMS selector.
    pub selector: Option<String>,
    /// Selects messages by text in the body.
    pub text: Option<String>,
    /// Selects all messages, unless another selection is given.
    #[serde(default)]
    pub all: bool,
    /// Only report what would happen.
    #[serde(default)]
    pub dry_run: bool,
}

/// `return` sends dead letters back to the queues, bridges or subscriptions that they came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MessageAction {
    Delete,
    Move,
    Copy,
    Return,
}

/// The result of a dry run.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobPreview {
    pub messages: u64,
    /// Messages by destination queue.
    pub to: BTreeMap<Arc<str>, u64>,
    pub left: Vec<SkippedMessages>,
    /// The number of messages that were scanned.
    pub looked_at: u64,
    /// Whether the scan has reached the end of the queue.
    pub complete: bool,
}

/// Selected messages that stay in their queue.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SkippedMessages {
    pub messages: u64,
    /// The queue that rejects them.
    pub to: Option<Arc<str>>,
    pub reason: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobStatus {
    pub id: String,
    pub state: JobState,
    /// Why it has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Whether a restart or a change of leader has interrupted it. A restore then continues, and other
    /// jobs fail.
    #[serde(default)]
    pub interrupted: bool,
    pub user: Arc<str>,
    pub started_at: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<u64>,
    #[serde(flatten)]
    pub task: JobTask,
    #[serde(flatten)]
    pub progress: JobProgress,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    Running,
    Stopping,
    Stopped,
    Done,
    Failed,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobTask {
    #[serde(rename = "do")]
    pub action: MessageAction,
    pub vhost: String,
    pub queue: Arc<str>,
    pub to: Option<Arc<str>>,
    /// The ready messages in the queue when the job started.
    pub messages: u64,
}

/// The optional fields are set after the first batch.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct JobProgress {
    pub done: u64,
    /// Messages by destination queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub done_to: Option<BTreeMap<Arc<str>, u64>>,
    /// The number of messages that were scanned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub looked_at: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left: Option<Vec<SkippedMessages>>,
}
