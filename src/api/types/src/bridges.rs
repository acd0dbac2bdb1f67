//! Bridges, and their view as RabbitMQ shovels.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum BridgeState {
    /// Connecting.
    #[default]
    Starting,
    /// Moving messages.
    Running,
    /// No messages are waiting.
    Idle,
    /// The other side limits the request rate.
    Throttled,
    /// Messages are in flight, and none is confirmed.
    Stalled,
    /// The destination has an alarm.
    Blocked,
    /// A temporary failure.
    Retrying,
    /// A failure that an operator must fix.
    Refused,
    /// The destination routes a message to no queue.
    Unroutable,
    /// A destination queue is full.
    Full,
    /// Stopped until it is resumed.
    Paused,
    /// Moving the backlog, before it pauses.
    Draining,
    /// Paused after a drain.
    Drained,
}

impl BridgeState {
    pub fn name(self) -> &'static str {
        match self {
            BridgeState::Starting => "starting",
            BridgeState::Running => "running",
            BridgeState::Idle => "idle",
            BridgeState::Throttled => "throttled",
            BridgeState::Stalled => "stalled",
            BridgeState::Blocked => "blocked",
            BridgeState::Retrying => "retrying",
            BridgeState::Refused => "refused",
            BridgeState::Unroutable => "unroutable",
            BridgeState::Full => "full",
            BridgeState::Paused => "paused",
            BridgeState::Draining => "draining",
            BridgeState::Drained => "drained",
        }
    }

    /// Whether the bridge should move messages and cannot.
    pub fn is_failing(self) -> bool {
        use BridgeState::{Blocked, Full, Refused, Retrying, Stalled, Unroutable};
        matches!(self, Refused | Retrying | Unroutable | Full | Stalled | Blocked)
    }

    /// The backlog in a local source queue. The consumer of a failing bridge still gets messages,
    /// which the bridge does not take.
    pub fn backlog(self, ready: u64, unacked: u64, in_flight: u64) -> u64 {
        ready + if self.is_failing() { unacked.saturating_sub(in_flight) } else { 0 }
    }

    pub fn is_paused(self) -> bool {
        matches!(self, BridgeState::Paused | BridgeState::Drained)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum BridgeType {
    /// Defined in the configuration file.
    Static,
    /// Defined by a parameter.
    #[default]
    Dynamic,
}

/// The state and statistics of a bridge.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct BridgeStatus {
    pub name: String,
    pub vhost: String,
    pub node: String,
    #[serde(rename = "type")]
    pub kind: BridgeType,
    pub owner: Option<String>,
    pub state: BridgeState,
    /// Why it is not running.
    pub reason: Option<String>,
    pub last_error: Option<BridgeError>,
    /// Only while a Lambda function or an HTTP API keeps failing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub function_failure: Option<FunctionFailure>,
    /// When this node started it, in Unix milliseconds.
    pub since: u64,
    /// Messages waiting at the source, if known.
    pub backlog: Option<u64>,
    /// Messages taken from the source and not yet settled.
    pub in_flight: u64,
    /// Messages that wait for an operator, for example because they may be in a loop.
    #[serde(default)]
    pub parked: u64,
    /// The queue with these messages, if it exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parking_queue: Option<String>,
    /// Bytes that may be in flight to or from SQS, SNS and Kinesis.
    pub window_bytes: Option<usize>,
    pub oldest_seconds: Option<f64>,
    /// How far it is behind a source with shards.
    pub lag_seconds: Option<f64>,
    /// Messages per second.
    pub rate: u64,
    /// The most messages per second that it sends, if it has a limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<f64>,
    pub last_progress_seconds: f64,
    /// The time since its last gap, until that loss is acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_gap_seconds: Option<f64>,
    /// The time since it received a message that it had already forwarded, for at least a day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_return_seconds: Option<f64>,
    /// Messages until the bridge deletes itself.
    pub remaining: Option<u64>,
    pub counts: BridgeCounts,
    pub request_seconds: BridgeRequestDurations,
    #[serde(flatten)]
    pub ends: BridgeEnds,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_queue: Option<BridgeSourceQueue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter_queue: Option<String>,
    /// A description of the source; absent if the definition is invalid.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// A description of the destination; absent if the definition is invalid.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// The latest of a series of failures. Times are Unix milliseconds.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BridgeError {
    pub text: String,
    pub since: u64,
    pub at: u64,
    pub count: u64,
    /// Null once the bridge has recovered.
    pub retry_in_seconds: Option<f64>,
}

/// A function that fails every invocation, or some messages again and again.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FunctionFailure {
    /// In Unix milliseconds.
    pub since: u64,
    /// The latest error.
    pub error: String,
    /// Failed invocations since the last success; 0 if fewer than three.
    pub consecutive_invocations: u32,
    /// How many shards or message groups wait behind a failing message.
    pub blocked_count: usize,
    /// The first ten of them.
    pub blocked: Vec<String>,
}

/// Totals since this node started the bridge.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct BridgeCounts {
    pub forwarded: u64,
    pub bytes: u64,
    /// Sent again, although the destination may have had them.
    pub repeated: u64,
    /// Detected as duplicates and not stored again.
    pub deduplicated: u64,
    pub rejected: u64,
    /// Attempts that a function has failed.
    pub failed: u64,
    pub filtered: u64,
    /// Messages in whose body a field was removed or renamed.
    #[serde(default)]
    pub edited: u64,
    pub looped: u64,
    pub unroutable: u64,
    /// Not sent, because their time to live had run out.
    pub expired: u64,
    /// Messages that lost headers on their way to AWS.
    pub trimmed: u64,
    /// Reports that a local stream or a source with shards has, or may have, removed unread records.
    pub gaps: u64,
    pub requests: u64,
    pub requests_failed: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct BridgeRequestDurations {
    pub sum: f64,
    /// Upper bounds in seconds, each with its cumulative count.
    pub buckets: Vec<(f64, u64)>,
}

/// The keys of the definition that identify the ends, without passwords.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct BridgeEnds {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_protocol: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_uri: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_super_stream: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_queue: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_exchange: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_exchange_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_topics: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_client_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_protocol: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_uri: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_super_stream: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_queue: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_exchange: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_exchange_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_topics: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_client_id: Option<String>,
}

/// A source that is a queue or stream of this broker.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BridgeSourceQueue {
    pub vhost: Arc<str>,
    pub name: Arc<str>,
    /// The name under which the bridge stores its offset in a stream.
    pub offset_name: String,
    /// Only for a stream, and only in paged lists.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<BridgeSourceType>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum BridgeSourceType {
    Stream,
}

/// The part of [`BridgeStatus`] that is sampled every second, for history and the flow map.
#[derive(Clone, Debug)]
pub struct BridgeReading {
    pub vhost: Arc<str>,
    pub name: Arc<str>,
    pub state: BridgeState,
    pub forwarded: u64,
    pub backlog: Option<u64>,
    pub in_flight: u64,
}

/// A bridge with the fields and states that RabbitMQ's tools know.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ShovelStatus {
    pub name: String,
    pub vhost: String,
    pub node: String,
    #[serde(rename = "type")]
    pub kind: BridgeType,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    #[serde(flatten)]
    pub ends: BridgeEnds,
    /// `starting`, `running` or `terminated`.
    pub state: &'static str,
    /// `running`, `flow` or `blocked`.
    pub blocked_status: &'static str,
    pub timestamp: String,
    pub forwarded: u64,
    pub pending: u64,
    pub remaining: ShovelRemaining,
    pub remaining_unacked: ShovelRemaining,
}

#[derive(Clone, Debug, Copy, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ShovelRemaining {
    Unlimited,
    #[serde(untagged)]
    Messages(u64),
}

#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(example = json!({ "value": { "src-queue": "orders", "dest-queue": "archive" } }))]
pub struct TestBridge {
    /// A definition to test instead of the stored one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<Value>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BridgeTestResult {
    /// Whether both ends have passed, and the first message would not be dead-lettered.
    pub ok: bool,
    pub source: BridgeEndTest,
    pub destination: BridgeEndTest,
    /// The first message of a local source in the destination's format, or `not_sent` with a reason.
    pub message: Option<Value>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BridgeEndTest {
    pub ok: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// What a test that has passed could not check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unchecked: Option<String>,
}
