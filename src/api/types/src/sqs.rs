//! The SQS attributes, tags and messages of queues.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::common::Object;

/// Tags to set; `None` removes one.
pub type TagChanges = BTreeMap<String, Option<String>>;

/// A queue as SQS clients see it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SqsQueue {
    pub url: String,
    pub arn: String,
    /// The attributes in effect, by their names in SQS.
    pub attributes: BTreeMap<String, String>,
    pub tags: BTreeMap<String, String>,
}

/// The fields that SQS adds to a browsed message.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct SqsMessageFields {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sqs_message_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deduplication_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sent_at: Option<u64>,
    /// `SQS`, `SNS` or `Bridge`; absent if another protocol has sent it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(example = json!({"attributes": {"VisibilityTimeout": 120}, "tags": {"team": "shop"}}))]
pub struct SqsSettings {
    /// SQS attributes such as VisibilityTimeout; null resets one. Redrive policies take a queue's
    /// name in place of its ARN.
    pub attributes: Object,
    /// Tags to set; null removes one.
    pub tags: TagChanges,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({"body": "Hello", "attributes": {"region": "eu"}}))]
pub struct SendSqsMessage {
    pub body: String,
    /// The message group; FIFO queues require it.
    pub group_id: Option<String>,
    /// For FIFO queues.
    pub deduplication_id: Option<String>,
    /// For standard queues.
    #[schemars(range(min = 0, max = 900))]
    pub delay_seconds: Option<i64>,
    /// Message attributes: strings, numbers, or objects with type and value.
    #[serde(default)]
    pub attributes: Object,
}

/// A message that SQS or SNS has accepted.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct AcceptedMessage {
    pub message_id: String,
    /// In FIFO queues and topics.
    pub sequence_number: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({"count": 10}))]
pub struct ReceiveSqsMessages {
    /// The maximum number of messages; 1 by default.
    #[schemars(range(min = 1, max = 10))]
    pub count: Option<i64>,
    /// In seconds; by default the queue's.
    #[schemars(range(min = 0, max = 43_200))]
    pub visibility_timeout: Option<i64>,
    /// How long to wait for a message.
    #[serde(default)]
    #[schemars(range(min = 0, max = 20))]
    pub wait_seconds: i64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct SqsMessages {
    pub messages: Vec<SqsMessage>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct SqsMessage {
    pub message_id: String,
    pub receipt_handle: String,
    pub body: String,
    pub attributes: BTreeMap<String, SqsMessageAttribute>,
    pub group_id: Option<String>,
    pub deduplication_id: Option<String>,
    pub sequence_number: Option<String>,
    pub sender: Option<String>,
    pub sent_at: Option<u64>,
    pub receive_count: Option<u64>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct SqsMessageAttribute {
    #[serde(rename = "type")]
    pub data_type: String,
    /// In Base64 if the type is binary.
    pub value: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({"receipt_handle": "as received"}))]
pub struct DeleteSqsMessage {
    /// As the receive has returned it.
    pub receipt_handle: String,
}
