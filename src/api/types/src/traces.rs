//! Message traces.

use std::ops::Not;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::messages::{MessageProperties, PayloadEncoding};

/// One line of a trace, which is sent as `application/x-ndjson`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum TraceLine {
    /// The message rate is too high.
    #[serde(rename = "left_out")]
    Skipped {
        messages: u64,
    },
    End {
        reason: TraceEnd,
    },
    #[serde(untagged)]
    Message(Box<MessageEvent>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TraceEnd {
    Count,
    Time,
    Stopped,
    NotLeader,
    NotAllowed,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MessageEventKind {
    #[default]
    Publish,
    Refuse,
    Deliver,
    Ack,
    Requeue,
    Reject,
    DeadLetter,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MessageEvent {
    pub event: MessageEventKind,
    /// In milliseconds since 1970.
    pub timestamp: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connection: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exchange: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub routing_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_bytes: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_encoding: Option<PayloadEncoding>,
    /// With the payload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub properties: Option<MessageProperties>,
    /// With the payload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_id: Option<String>,
    /// The destinations of a published or dead-lettered message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queues: Option<Vec<Arc<str>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sequence: Option<u64>,
    /// The number of settled messages, starting at `sequence`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages: Option<u32>,
    /// Why the message was rejected or dead-lettered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redelivered: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waited_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub died: Option<DeadLetterOrigin>,
    #[serde(default, skip_serializing_if = "Not::not")]
    pub delayed: bool,
    #[serde(default, skip_serializing_if = "Not::not")]
    pub transaction: bool,
}

/// Where a delivered message was last dead-lettered, and why.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DeadLetterOrigin {
    pub queue: Arc<str>,
    pub reason: String,
}
