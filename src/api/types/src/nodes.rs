//! Nodes, and what RabbitMQ's tools request about them.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::encryption::EncryptionSummary;

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeDetails {
    pub name: String,
    pub running: bool,
    #[serde(flatten)]
    pub stats: NodeStats,
    /// Absent without a cluster.
    #[serde(flatten)]
    pub replication: Option<NodeReplication>,
    pub r#type: String,
    pub rates_mode: String,
    pub rabbitmq_version: String,
    /// Always `0.0.0`.
    pub erlang_version: String,
    /// Always `0.0.0`.
    pub erlang_full_version: String,
    pub applications: Vec<NodeApplication>,
    /// Always empty.
    pub partitions: Vec<String>,
    /// Always empty.
    pub cluster_links: Vec<String>,
    pub exchange_types: Vec<ExchangeTypeInfo>,
    /// Only with `?memory=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<NodeMemory>,
}

/// What a node reports about itself, also to other nodes.
// `rabbitmqadmin` 2 needs the fields before `usage` even for a node that does not respond.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct NodeStats {
    /// In milliseconds.
    pub uptime: u64,
    pub os_pid: String,
    pub processors: usize,
    pub run_queue: u64,
    pub fd_total: u64,
    pub proc_total: u64,
    pub mem_limit: Option<u64>,
    pub mem_alarm: bool,
    pub disk_free_limit: u64,
    pub disk_free_alarm: bool,
    pub being_drained: bool,
    pub enabled_plugins: Vec<String>,
    /// Absent if the node does not respond.
    #[serde(flatten)]
    pub usage: Option<NodeUsage>,
    /// Absent if the node does not respond.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Null until the node has read its status, and if it does not respond.
    pub encryption: Option<EncryptionSummary>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeUsage {
    pub fd_used: Option<u64>,
    pub sockets_used: u64,
    pub sockets_total: u64,
    /// Threads.
    pub proc_used: u64,
    pub mem_used: Option<u64>,
    pub mem_calculation_strategy: String,
    pub disk_free: Option<u64>,
    pub disk_total: Option<u64>,
    pub cpu_seconds: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_size: Option<u64>,
    /// Syncs of the log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub io_sync_count: Option<u64>,
    /// Their mean duration since the start, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub io_sync_avg_time: Option<f64>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeReplication {
    pub cluster_role: NodeClusterRole,
    /// Why the node should not lead, the worst first, such as `hanging disk`.
    pub problems: Vec<String>,
    pub log_entries_behind: Option<u64>,
    pub last_heard_ms: Option<u64>,
    /// Only for a replica; null until it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_seconds: Option<Option<f64>>,
    /// Only for a replica; null until it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_bytes: Option<Option<u64>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum NodeClusterRole {
    Leader,
    Standby,
    Replica,
    Joining,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeApplication {
    pub name: String,
    pub description: String,
    pub version: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ExchangeTypeInfo {
    pub name: String,
    pub description: String,
    pub enabled: bool,
    /// Tools do not offer a type that has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub internal_purpose: Option<String>,
}

#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct MemoryBreakdown {
    pub memory: NodeMemory,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeMemory {
    pub strategy: String,
    pub total: MemoryTotal,
    /// All resident memory.
    pub other_system: u64,
    /// RabbitMQ's other categories, each 0.
    #[serde(flatten)]
    #[schemars(skip)]
    pub categories: BTreeMap<String, u64>,
}

/// `rss` is the resident memory; `erlang` and `allocated` are 0.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum MemoryTotal {
    Bytes { rss: u64, erlang: u64, allocated: u64 },
    Percent(u64),
}

#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct DeprecatedFeature {
    pub name: &'static str,
    pub desc: &'static str,
    pub doc_url: &'static str,
    pub state: &'static str,
    pub deprecation_phase: &'static str,
    pub provided_by: &'static str,
}

#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct FeatureFlag {
    pub name: &'static str,
    pub desc: &'static str,
    pub doc_url: &'static str,
    pub state: &'static str,
    pub stability: &'static str,
    pub provided_by: &'static str,
}
