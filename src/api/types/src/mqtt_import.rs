//! The import of another MQTT broker's persistent sessions and retained messages.

use std::num::NonZeroU16;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The last segment of the route's path.
pub const PATH_END: &str = "/mqtt-import";

/// The largest request.
pub const BYTES_MAX: usize = 32 << 20;

/// One part of an import. Repeating it changes nothing, unless it has `replace`.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(example = json!({ "retained": [{ "topic": "pump/state", "payload": "b24=", "qos": 1 }] }))]
pub struct MqttImport {
    pub retained: Vec<ImportedMessage>,
    pub sessions: Vec<ImportedSession>,
}

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ImportedSession {
    pub client_id: String,
    /// The user name that its client sends; empty if it is anonymous, and null if that is unknown.
    pub user: Option<String>,
    /// Unix time in seconds; null for never.
    pub expires_at: Option<u64>,
    /// Identifies its subscriptions and messages.
    pub checksum: u32,
    /// Delete an earlier import first, unless its client has connected since.
    pub replace: bool,
    /// If it holds the backlog of one of Mosquitto's own bridges: the name of that `connection`.
    /// Empty if it is a client's; null to find that out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bridge: Option<String>,
    pub subscriptions: Vec<ImportedSubscription>,
    /// The packet identifiers of the client's QoS 2 publishes whose PUBREL is due.
    pub received: Vec<NonZeroU16>,
    /// Those of QoS 2 deliveries whose PUBCOMP is due.
    pub released: Vec<NonZeroU16>,
    /// QoS 2 deliveries whose PUBREC is due.
    pub sent: Vec<ImportedDelivery>,
    /// The number of its queued messages in all parts.
    pub queued: u32,
    /// The size of their payloads.
    pub queued_bytes: u64,
    /// The position of `messages` in the list of its queued messages, followed by the received ones.
    pub offset: u32,
    pub messages: Vec<ImportedMessage>,
}

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ImportedSubscription {
    pub filter: String,
    pub qos: u8,
    pub no_local: bool,
    pub retain_as_published: bool,
    pub id: Option<u32>,
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ImportedDelivery {
    pub packet_id: NonZeroU16,
    pub message: ImportedMessage,
}

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ImportedMessage {
    pub topic: String,
    /// Base64; null if it is too large for a request.
    pub payload: Option<String>,
    /// Base64 of the properties as in an MQTT 5.0 PUBLISH, with their length.
    pub properties: String,
    pub qos: u8,
    pub retain: bool,
    /// Unix time in seconds.
    pub expires_at: Option<u64>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MqttImportResult {
    /// Sessions that were created.
    pub sessions: u64,
    pub subscriptions: u64,
    /// Queued and in-flight messages.
    pub messages: u64,
    pub retained: u64,
    /// Sessions and retained messages that were already here, or have been changed here.
    pub unchanged: u64,
    /// Sessions and messages that have expired.
    pub expired: u64,
    /// The sessions with messages that have expired or were left out on purpose.
    pub skipped: Vec<String>,
    /// What was not imported, and why.
    pub problems: Vec<String>,
}

impl MqttImportResult {
    pub fn merge(&mut self, other: MqttImportResult) {
        self.sessions += other.sessions;
        self.subscriptions += other.subscriptions;
        self.messages += other.messages;
        self.retained += other.retained;
        self.unchanged += other.unchanged;
        self.expired += other.expired;
        self.skipped.extend(other.skipped);
        self.problems.extend(other.problems);
    }
}
