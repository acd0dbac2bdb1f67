//! The name of the cluster, and the operations under `/api/cluster`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClusterName {
    pub name: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(example = json!({ "name": "production" }))]
pub struct SetClusterName {
    /// At most 255 bytes.
    // Validated as the global parameter `cluster_name`.
    #[schemars(with = "String")]
    pub name: Value,
}

/// Until a node is a member, it knows only the addresses of the configured `nodes`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "state", rename_all = "lowercase")]
pub enum ClusterState {
    Forming { nodes: Vec<String> },
    Starting { nodes: Vec<String> },
    Member(ClusterView),
}

/// The cluster as the responding member sees it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ClusterView {
    /// The cluster's ID.
    pub cluster: Option<String>,
    pub member: u64,
    pub node: u16,
    pub role: ClusterMemberRole,
    pub term: u64,
    /// The leader's member ID.
    pub leader: Option<u64>,
    pub leader_silent_ms: Option<u64>,
    pub serving: bool,
    /// If this member cannot reach a majority: that fact, and what to do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_majority: Option<String>,
    pub drain: ClusterDrain,
    /// The promoted or recovered node that has replaced this cluster.
    pub fenced_by: Option<u16>,
    /// How many nodes of the cluster that this one has replaced are running.
    pub fenced_nodes: usize,
    /// The index of the last log entry.
    pub last: u64,
    pub committed: u64,
    /// The data format in use.
    pub format: Option<u32>,
    pub newest_format: Option<u32>,
    /// The members that are not known to support the newest format.
    pub format_waits_for: Vec<u64>,
    pub members: Vec<ClusterMember>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ClusterMemberRole {
    Leader,
    #[default]
    Standby,
    Learner,
    Replica,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ClusterDrain {
    #[default]
    Off,
    Requested,
    Complete,
}

/// Only the leader knows the optional fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ClusterMember {
    /// The member ID. A node that lost its data gets a new one.
    pub member: u64,
    pub node: u16,
    pub address: String,
    pub voter: bool,
    pub replica: bool,
    pub leader: bool,
    /// The index of its last replicated log entry.
    pub matched: Option<u64>,
    /// In log entries.
    pub lag: Option<u64>,
    pub lag_seconds: Option<f64>,
    pub lag_bytes: Option<u64>,
    pub silent_ms: Option<u64>,
    /// Why the node should not lead, the worst first, such as `hanging disk`.
    pub problems: Vec<String>,
}

/// Why a cluster operation was rejected.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClusterRefusal {
    pub error: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JoinCluster {
    /// The peer address of any member.
    pub address: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TransferLeadership {
    /// The new leader; by default the healthy member with the least lag.
    pub member: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RemoveMember {
    pub member: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ResumeCluster {
    /// Resume even if a replica does not respond, or the cluster is fenced.
    #[serde(default)]
    pub force: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PromoteReplica {
    /// The operator confirms that the old site is off or drained.
    #[serde(default)]
    pub confirm: bool,
    /// Promote even if the old site responds, and do not fence it.
    #[serde(default)]
    pub force: bool,
    /// Accept this node's clock although it was ahead of its cluster's.
    #[serde(default)]
    pub trust_clock: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaPromotion {
    /// The ID of the new cluster.
    pub cluster: String,
    pub drained: OldSiteDrained,
    /// Whether the old cluster is fenced when it reaches this node.
    pub fences: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RecoverCluster {
    /// The operator confirms that the majority is permanently lost.
    #[serde(default)]
    pub confirm: bool,
    /// Accept this node's clock although it was ahead of its cluster's.
    #[serde(default)]
    pub trust_clock: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClusterRecovery {
    /// The ID of the new cluster.
    pub cluster: String,
    /// Which nodes were unreachable, and what may be lost.
    pub warning: String,
}

/// What a replica knows about the drain of its old cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OldSiteDrained {
    /// The replica has no complete drain, or a voter has entries after it.
    No,
    /// Its log ends with a drain, but too few voters respond to rule out a later resume.
    Unconfirmed,
    /// A majority of the voters has no later entries, so nothing is missing.
    Confirmed,
}
