//! Connections, channels and consumers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::Object;
use crate::stats::RateDetails;

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Connection {
    pub name: String,
    /// The client ID or the name that the client has provided, or else `name`.
    pub client: String,
    pub node: String,
    /// `network`, or `direct` within the broker.
    pub r#type: String,
    /// Empty until the client has logged in.
    pub user: String,
    pub vhost: String,
    pub protocol: String,
    /// `opening` or `running`.
    pub state: String,
    pub peer_host: String,
    pub peer_port: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// In milliseconds since 1970.
    pub connected_at: u64,
    pub recv_oct: u64,
    pub recv_oct_details: RateDetails,
    pub send_oct: u64,
    pub send_oct_details: RateDetails,
    /// Bytes received and sent per second. Like the rates that it sums, it is measured between
    /// requests, so it is 0 in the first response.
    #[serde(default)]
    pub throughput: f64,
    pub ssl: bool,
    pub ssl_protocol: Option<String>,
    pub ssl_cipher: Option<String>,
    pub peer_cert_subject: Option<String>,
    pub peer_cert_issuer: Option<String>,
    /// When the certificate, or a CA that the client sends with it, expires, in milliseconds since
    /// 1970. Absent without a client certificate, and behind a TLS proxy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer_cert_expires_at: Option<u64>,
    pub client_properties: Object,
    pub channels: usize,
    /// The heartbeat timeout in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth_mechanism: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_provided_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub frame_max: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub channel_max: Option<u16>,
}

/// A port at which the responding node accepts connections.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ListenerPort {
    /// As RabbitMQ names it, such as `amqp` or `amqp/ssl`.
    pub protocol: String,
    pub port: u16,
    pub tls: bool,
}

/// The AWS account that stands for a virtual host.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct AwsAccount {
    /// 12 digits.
    pub id: String,
}

/// A connection as other objects refer to it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ConnectionRef {
    pub name: String,
    pub peer_host: String,
    pub peer_port: u16,
}

#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ConnectionGroups {
    pub connections: usize,
    pub groups: usize,
    /// At most 200, largest first.
    pub largest: Vec<ConnectionGroup>,
}

#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ConnectionGroup {
    pub name: String,
    pub connections: usize,
    pub protocols: Vec<&'static str>,
}

#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Channel {
    pub name: String,
    pub number: u16,
    pub node: String,
    pub vhost: Option<String>,
    pub user: Option<String>,
    pub state: &'static str,
    pub connection_details: ConnectionRef,
    pub consumer_count: usize,
    pub confirm: bool,
    pub transactional: bool,
    pub prefetch_count: u32,
    pub global_prefetch_count: u32,
    pub messages_unacknowledged: u64,
    pub messages_unconfirmed: u64,
    /// Absent in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumer_details: Option<Vec<Consumer>>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Consumer {
    pub consumer_tag: String,
    pub queue: QueueRef,
    pub channel_details: ConsumerChannel,
    pub ack_required: bool,
    pub exclusive: bool,
    pub prefetch_count: u32,
    pub messages_unacknowledged: u32,
    /// How long it has held those without acknowledging or rejecting any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_seconds: Option<u64>,
    pub active: bool,
    pub activity_status: ConsumerActivity,
    pub arguments: Object,
    /// The acknowledgement timeout in milliseconds; 0 for none.
    pub consumer_timeout: u64,
    // Absent rather than null, on which `rabbitmqadmin list consumers` fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// Streams only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_offset: Option<u64>,
    /// Streams only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
    /// Streams only: the name that its offset is stored under.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumer_name: Option<String>,
}

/// A queue as other objects refer to it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueueRef {
    pub name: String,
    pub vhost: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConsumerActivity {
    Up,
    SingleActive,
    Waiting,
}

impl ConsumerActivity {
    /// `is_single` is true for a member of a single active consumer group.
    pub fn new(is_single: bool, is_active: bool) -> Self {
        match (is_single, is_active) {
            (_, false) => Self::Waiting,
            (true, true) => Self::SingleActive,
            (false, true) => Self::Up,
        }
    }
}

/// The channel of a consumer; empty if the consumer has no connection.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ConsumerChannel {
    #[serde(flatten)]
    pub channel: Option<ChannelRef>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_provided_name: Option<String>,
}

impl ConsumerChannel {
    pub fn connection_name(&self) -> Option<&str> {
        self.channel.as_ref().map(|channel| &*channel.connection_name)
    }
}

/// A channel as other objects refer to it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ChannelRef {
    pub name: String,
    pub number: u16,
    pub node: String,
    pub user: Option<String>,
    pub connection_name: String,
    pub protocol: String,
    pub peer_host: String,
    pub peer_port: u16,
}

/// The recent rejections of one client for one reason.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RefusedClient {
    pub node: String,
    /// The log message, such as `TLS handshake failed` or `login refused`.
    pub event: String,
    pub peer_host: String,
    /// The listener, until the protocol is known.
    pub protocol: Option<String>,
    /// The MQTT client ID, or the subject of a rejected certificate. Not verified.
    pub client: Option<String>,
    pub user: Option<String>,
    pub reason: String,
    pub remedy: Option<String>,
    pub count: u64,
    /// In milliseconds since 1970.
    pub last_at: u64,
}
