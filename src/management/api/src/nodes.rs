//! Nodes, and what RabbitMQ's tools request about them.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::encryption::EncryptionSummary;
use crate::lenient::present;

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
    #[serde(default)]
    pub erlang_version: String,
    /// Always `0.0.0`.
    #[serde(default)]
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
    /// Null until the node has read its status; absent in releases without encryption.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Option<EncryptionSummary>>,
}

impl NodeStats {
    /// The node's encryption, if it is known. A release without encryption is plain.
    #[must_use]
    pub fn known_encryption(&self) -> Option<EncryptionSummary> {
        let of_earlier_release = || self.version.is_some().then(EncryptionSummary::default);
        self.encryption.clone().unwrap_or_else(of_earlier_release)
    }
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
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub disk_total: Option<Option<u64>>,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub cpu_seconds: Option<Option<f64>>,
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
    #[serde(default)]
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn stats_of_an_earlier_release_are_passed_on_unchanged() {
        let mut sent = json!({
            "uptime": 1, "os_pid": "2", "processors": 3, "run_queue": 4, "fd_total": 5,
            "proc_total": 6, "mem_limit": 7, "mem_alarm": false, "disk_free_limit": 8,
            "disk_free_alarm": true, "being_drained": false, "enabled_plugins": [], "fd_used": 9,
            "sockets_used": 10, "sockets_total": 11, "proc_used": 12, "mem_used": 13,
            "mem_calculation_strategy": "rss", "disk_free": null, "version": "0.1.0",
        });
        let stats = NodeStats::deserialize(&sent).expect("stats");
        assert_eq!(json!(stats), sent);
        assert_eq!(stats.known_encryption(), Some(EncryptionSummary::default()));
        sent["encryption"] = json!(null);
        let stats = NodeStats::deserialize(&sent).expect("stats");
        assert_eq!((json!(stats), stats.known_encryption()), (sent, None));
    }
}
