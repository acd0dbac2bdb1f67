//! The broker as a whole, and the authenticated user.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::Object;
use crate::nodes::ExchangeTypeInfo;
use crate::stats::{MessageStats, QueueLengths, RateDetails};

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CurrentUser {
    pub name: String,
    pub tags: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Overview {
    pub product_name: String,
    pub product_version: String,
    /// The RabbitMQ release that this API is compatible with.
    #[serde(default)]
    pub rabbitmq_version: String,
    #[serde(default)]
    pub management_version: String,
    #[serde(default)]
    pub cluster_name: String,
    #[serde(default)]
    pub node: String,
    /// Whether a restore or promotion has paused bridges and outgoing deliveries.
    #[serde(default)]
    pub paused_after_restore: bool,
    #[serde(default)]
    pub rates_mode: String,
    #[serde(default)]
    pub disable_stats: bool,
    #[serde(default)]
    pub enable_queue_totals: bool,
    #[serde(default)]
    pub statistics_db_event_queue: u64,
    #[serde(default)]
    pub exchange_types: Vec<ExchangeTypeInfo>,
    pub object_totals: ObjectTotals,
    pub queue_totals: QueueLengths,
    #[serde(default)]
    pub stream_totals: StoredStreamTotals,
    #[serde(default)]
    pub churn_rates: ChurnRates,
    pub message_stats: MessageTotals,
    /// Requires the tag `monitoring`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listeners: Option<Vec<Listener>>,
    /// Always empty. Requires the tag `monitoring`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub contexts: Option<Vec<Object>>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ObjectTotals {
    #[serde(default)]
    pub channels: u64,
    pub connections: usize,
    pub consumers: usize,
    pub exchanges: usize,
    pub queues: u64,
}

/// The contents of all streams.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct StoredStreamTotals {
    pub messages: u64,
    pub bytes: u64,
}

/// Counters, although RabbitMQ calls them rates.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ChurnRates {
    pub connection_created: u64,
    pub connection_closed: u64,
    pub channel_created: u64,
    pub channel_closed: u64,
    pub queue_declared: u64,
    pub queue_created: u64,
    pub queue_deleted: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MessageTotals {
    #[serde(flatten)]
    pub stats: MessageStats,
    pub drop_unroutable: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drop_unroutable_details: Option<RateDetails>,
    #[serde(default)]
    pub return_unroutable: u64,
    #[serde(default)]
    pub confirm: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Listener {
    pub node: String,
    /// As RabbitMQ names it, such as `amqp` or `amqp/ssl`.
    pub protocol: String,
    pub ip_address: String,
    pub port: u16,
    pub tls: bool,
}
