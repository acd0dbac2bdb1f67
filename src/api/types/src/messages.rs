//! Messages: publishing, getting and browsing them; retained and scheduled messages; transactions.
//!
//! Times are in milliseconds since 1970.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Number, Value, json};

use crate::common::Object;
use crate::lenient::{object, present};

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(example = json!({
    "routing_key": "order.new", "payload": "{\"id\": 7}", "properties": { "delivery_mode": 2 },
}))]
pub struct PublishMessage {
    pub routing_key: String,
    /// AMQP 0-9-1 properties, such as `content_type`, `delivery_mode` and `headers`.
    #[serde(default, deserialize_with = "object")]
    pub properties: Object,
    /// The body.
    pub payload: String,
    #[serde(default = "string")]
    #[schemars(extend("enum" = ["string", "base64"]))]
    pub payload_encoding: String,
}

fn string() -> String {
    "string".to_owned()
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PublishOutcome {
    /// Whether a queue has accepted the message.
    pub routed: bool,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(example = json!({ "count": 10, "ackmode": "ack_requeue_true" }))]
pub struct GetMessages {
    /// The maximum number of messages.
    #[serde(deserialize_with = "number")]
    pub count: u32,
    /// Whether the messages stay in the queue.
    #[schemars(extend("enum" = [
        "ack_requeue_true", "reject_requeue_true", "ack_requeue_false", "reject_requeue_false",
    ]))]
    pub ackmode: Option<String>,
    /// What `ackmode` was before RabbitMQ 3.7.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requeue: Option<Value>,
    /// `auto` returns UTF-8 bodies as text.
    #[serde(default = "auto")]
    #[schemars(extend("enum" = ["auto", "base64"]))]
    pub encoding: String,
    /// The maximum bytes of each body.
    #[serde(default, deserialize_with = "some_number", skip_serializing_if = "Option::is_none")]
    pub truncate: Option<u32>,
}

fn auto() -> String {
    "auto".to_owned()
}

/// A number, or the same as text, as some clients send it.
fn number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    let value = Value::deserialize(deserializer)?;
    let number = value.as_u64().or_else(|| value.as_str()?.parse().ok());
    number.and_then(|number| u32::try_from(number).ok()).ok_or_else(|| {
        serde::de::Error::custom(format_args!("{value} is not a number from 0 to 4294967295"))
    })
}

fn some_number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u32>, D::Error> {
    number(deserializer).map(Some)
}

/// A message in RabbitMQ's format.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct MessageContent {
    pub exchange: String,
    pub routing_key: String,
    pub redelivered: bool,
    pub properties: MessageProperties,
    /// The size of the body before truncation.
    pub payload_bytes: usize,
    pub payload: String,
    pub payload_encoding: PayloadEncoding,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PayloadEncoding {
    String,
    Base64,
}

/// The properties of a message, with their names in AMQP 0-9-1.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct MessageProperties {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_encoding: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub correlation_id: Option<Value>,
    /// 1 for transient, 2 for persistent.
    pub delivery_mode: u8,
    /// The TTL in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiration: Option<String>,
    #[schemars(with = "Option<Object>")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<Value>,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub message_id: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reply_to: Option<String>,
    /// Normally in seconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timestamp: Option<Number>,
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_id: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct FetchedMessage {
    #[serde(flatten)]
    pub content: MessageContent,
    /// The ready messages after this one.
    pub message_count: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct MessagePage {
    pub messages: Vec<BrowsedMessage>,
    /// The number of messages that were scanned.
    pub looked_at: u64,
    /// The parameter `after` of the next page.
    pub next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct BrowsedMessage {
    #[serde(flatten)]
    pub content: MessageContent,
    pub sequence: u64,
    pub delivery_count: u32,
    pub waited_ms: u64,
    /// The protocol of its publisher.
    pub protocol: String,
    /// Its dead-letter history, most recent first.
    pub deaths: Vec<MessageDeath>,
    /// Why the broker has parked or dead-lettered it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lossy_values: Vec<LossyValue>,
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
    /// Only with `decode=true`, and if the body has a supported format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decoded: Option<DecodedBody>,
}

/// A decompressed body. CBOR, MessagePack and KPL aggregates are converted to JSON.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DecodedBody {
    /// Outermost first.
    pub formats: Vec<BodyFormat>,
    /// The decoded size before truncation.
    pub payload_bytes: usize,
    pub payload: String,
    pub payload_encoding: PayloadEncoding,
    /// Whether decoding stopped at its limit of 1 MiB.
    pub partial: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum BodyFormat {
    Gzip,
    Cbor,
    MessagePack,
    Kpl,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct MessageDeath {
    pub queue: Arc<str>,
    pub reason: String,
    pub count: u64,
    pub first_at: u64,
    pub exchange: Arc<str>,
    pub routing_keys: Vec<Arc<str>>,
}

/// A value whose type or precision JSON does not keep.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct LossyValue {
    /// Such as `message_id` or `headers.trace`.
    pub name: String,
    pub kind: LossyKind,
}

#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum LossyKind {
    Binary,
    Timestamp,
    Decimal,
    Float,
    /// A double that the JSON parser rounds.
    Double,
    NotFinite,
    /// Its width is unknown.
    Integer,
    /// 2^63 or more.
    Unsigned,
    Duplicate,
    /// An ID that is not text.
    Id,
    Milliseconds,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct StreamMessagePage {
    pub messages: Vec<StreamMessage>,
    /// The number of messages that were scanned.
    pub looked_at: u64,
    /// The number of offsets from `next` to `until`, or to the end of the stream.
    pub remaining: u64,
    /// The parameter `from` of the next page.
    pub next: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct StreamMessage {
    #[serde(flatten)]
    pub message: BrowsedMessage,
    pub offset: u64,
    pub appended_at: Option<u64>,
}

/// The retained messages of an exchange. `messages` and `bytes` are totals over all pages.
#[derive(Debug, Serialize, JsonSchema)]
pub struct RetainedPage {
    pub messages: u64,
    pub bytes: u64,
    pub retained: Vec<RetainedSummary>,
    /// The parameter `after` of the next page.
    pub next: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct RetainedSummary {
    pub routing_key: String,
    pub payload_bytes: u32,
    pub durable: bool,
    pub since: u64,
    pub expires_at: Option<u64>,
}

/// An MQTT topic with its retained message.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RetainedTopic {
    pub topic: String,
    pub vhost: Arc<str>,
    pub qos: u8,
    pub payload_bytes: u32,
    pub since: u64,
    pub expires_at: Option<u64>,
    /// Who has published it. Null if the broker has moved it, or a release before 0.5 has stored it.
    pub user: Option<String>,
    pub client_id: Option<String>,
    /// Null if the user may not subscribe to the topic.
    pub payload: Option<String>,
    pub payload_encoding: Option<PayloadEncoding>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RetainedRemoval {
    pub deleted: u64,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct RetainedTopicDetails {
    #[serde(flatten)]
    pub topic: RetainedTopic,
    pub content_type: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ScheduledPage {
    pub jobs: Vec<ScheduledMessage>,
    /// The parameter `from` of the next page.
    pub next: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ScheduledMessage {
    pub id: String,
    pub destination: String,
    pub next_at: u64,
    /// In milliseconds.
    pub delay: u64,
    /// In milliseconds.
    pub period: u64,
    pub repeat: i32,
    pub cron: Option<String>,
    pub fired: u64,
    pub payload_bytes: u32,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ScheduledRemoval {
    pub removed: u64,
}

/// A prepared two-phase transaction.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct XaTransaction {
    pub vhost: String,
    pub user: String,
    pub xid: String,
    pub state: XaState,
    pub prepared_at: u64,
    pub messages_published: u64,
    pub messages_consumed: u64,
    pub published: Vec<XaPublished>,
    pub consumed: Vec<XaConsumed>,
}

/// A transaction that an operator has completed is listed until it is forgotten.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum XaState {
    Prepared,
    Committed,
    #[serde(rename = "rolled back")]
    RolledBack,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct XaPublished {
    pub exchange: String,
    pub routing_key: String,
    pub messages: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct XaConsumed {
    pub queue: String,
    pub messages: u64,
}
