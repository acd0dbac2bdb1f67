//! The broker as a whole, and the authenticated user.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::Object;
use crate::nodes::ExchangeTypeInfo;
use crate::stats::{MessageStats, QueueLengths, RateDetails};

/// The release of RabbitMQ whose management API this is. Clients compare it with the oldest that
/// they work with.
pub const RABBITMQ_VERSION: &str = "4.1.0";

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CurrentUser {
    pub name: String,
    pub tags: Vec<String>,
    /// False for a user of another login backend.
    pub is_internal_user: bool,
    /// Where a policymaker who is not an administrator manages application users.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub teams: Vec<OwnTeam>,
}

/// A virtual host, with the widest patterns that the user can grant in it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct OwnTeam {
    pub vhost: String,
    /// How the names of new users must begin.
    pub user_prefix: String,
    pub configure: String,
    pub write: String,
    pub read: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Overview {
    pub product_name: String,
    pub product_version: String,
    /// The RabbitMQ release that this API is compatible with.
    pub rabbitmq_version: String,
    pub management_version: String,
    /// Always `0.0.0`.
    pub erlang_version: String,
    /// Always `0.0.0`.
    pub erlang_full_version: String,
    /// The global parameter `cluster_tags`.
    pub cluster_tags: Object,
    /// Always empty.
    pub node_tags: Object,
    pub default_queue_type: String,
    pub is_op_policy_updating_enabled: bool,
    pub cluster_name: String,
    pub node: String,
    /// Whether a restore or promotion has paused bridges and outgoing deliveries.
    pub paused_after_restore: bool,
    /// Whether `aws.test_mode` is enabled.
    pub test_mode: bool,
    pub rates_mode: String,
    pub disable_stats: bool,
    pub enable_queue_totals: bool,
    pub statistics_db_event_queue: u64,
    pub exchange_types: Vec<ExchangeTypeInfo>,
    pub object_totals: ObjectTotals,
    pub queue_totals: QueueLengths,
    pub stream_totals: StoredStreamTotals,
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

/// Counters, with their rates.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ChurnRates {
    pub connection_created: u64,
    pub connection_created_details: RateDetails,
    pub connection_closed: u64,
    pub connection_closed_details: RateDetails,
    pub channel_created: u64,
    pub channel_created_details: RateDetails,
    pub channel_closed: u64,
    pub channel_closed_details: RateDetails,
    pub queue_declared: u64,
    pub queue_declared_details: RateDetails,
    pub queue_created: u64,
    pub queue_created_details: RateDetails,
    pub queue_deleted: u64,
    pub queue_deleted_details: RateDetails,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MessageTotals {
    #[serde(flatten)]
    pub stats: MessageStats,
    pub drop_unroutable: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drop_unroutable_details: Option<RateDetails>,
    pub return_unroutable: u64,
    pub return_unroutable_details: RateDetails,
    pub confirm: u64,
    pub confirm_details: RateDetails,
    pub get_empty: u64,
    pub get_empty_details: RateDetails,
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
