//! Sessions, MQTT clients and JMS subscriptions. Times are in milliseconds since 1970.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The session of an MQTT or JMS client, or of a bridge.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ClientSession {
    pub client_id: Arc<str>,
    pub vhost: Arc<str>,
    pub user: Arc<str>,
    pub connected: bool,
    pub persistent: bool,
    /// Null if it never expires.
    pub expiry_ms: Option<u64>,
    pub ends_at: Option<u64>,
    pub will: bool,
    /// The number of metadata records, such as subscriptions.
    pub notes: usize,
    pub queues: Vec<Arc<str>>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = serde_json::json!({ "user": "billing" }))]
pub struct SetSessionOwner {
    /// A user, or a device as `TEMPLATE/NAME`.
    pub user: String,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct MqttClient {
    pub client_id: String,
    pub vhost: String,
    pub user: String,
    pub connected: bool,
    pub persistent: bool,
    /// Null if its session never expires.
    pub expiry_ms: Option<u64>,
    pub ends_at: Option<u64>,
    pub disconnected_at: Option<u64>,
    pub connection: Option<MqttClientConnection>,
    pub will: Option<MqttWill>,
    pub messages: u64,
    pub queues: Vec<MqttClientQueue>,
    /// Null if its connection does not respond.
    pub subscriptions: Option<usize>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct MqttClientConnection {
    pub name: String,
    pub protocol: &'static str,
    pub peer_host: String,
    pub connected_at: u64,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct MqttWill {
    pub topic: String,
    pub delay_ms: u64,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct MqttClientQueue {
    pub name: Arc<str>,
    pub messages_ready: u64,
    pub messages_unacknowledged: u64,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct MqttSubscription {
    pub filter: String,
    pub qos: u8,
    pub no_local: bool,
    pub retain_as_published: bool,
    pub retain_handling: u8,
    pub subscription_id: Option<u32>,
    pub shared: Option<MqttShareGroup>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct MqttShareGroup {
    pub group: String,
    pub queue: Arc<str>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct JmsSubscription {
    pub name: String,
    /// Null if all clients share it.
    pub client_id: Option<String>,
    pub vhost: String,
    pub queue: Arc<str>,
    pub topics: Vec<String>,
    pub selector: Option<String>,
    pub durable: bool,
    pub shared: bool,
    pub no_local: bool,
    pub messages: u64,
    pub consumers: u32,
}
