//! Health checks and findings.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response of `/health/live` and `/health/ready`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HealthReport {
    /// `live`, `ready` or `unavailable`.
    pub status: String,
    pub role: NodeRole,
    pub version: String,
    pub uptime_s: u64,
    /// `memory` and `disk`, if they are set.
    pub alarms: Vec<String>,
    /// On the leader: the numbers of the other nodes whose disk alarms block publishers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blocking_nodes: Vec<u16>,
    /// With `blocking_nodes`: those of `alarms` that are this node's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local_alarms: Option<Vec<String>>,
    /// Why the node is not ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The node cannot reach a majority of its cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_majority: bool,
    /// What an operator can do about `reason`, in order. Commands are in backquotes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub advice: Vec<String>,
}

impl HealthReport {
    /// `reason` and `advice` as one text.
    #[must_use]
    pub fn explanation(&self) -> Option<String> {
        let reason = self.reason.as_ref()?;
        Some(match self.advice.is_empty() {
            true => reason.clone(),
            false => format!("{reason}. {}", self.advice.join(" ")),
        })
    }
}

/// `single` is a node without a cluster, and `replica` a disaster-recovery replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum NodeRole {
    Single,
    Leader,
    Standby,
    Replica,
}

impl NodeRole {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Single => "single",
            Self::Leader => "leader",
            Self::Standby => "standby",
            Self::Replica => "replica",
        }
    }
}

#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct HealthCheck {
    /// `ok`, or `failed` with the HTTP status 503.
    pub status: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<&'static str>,
    #[serde(flatten)]
    pub details: HealthCheckDetails,
}

#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum HealthCheckDetails {
    Empty {},
    Alarms { alarms: Vec<NodeAlarm> },
    Port { port: u16 },
    MissingPort { missing: u16, ports: Vec<u16> },
    Protocol { protocol: String, protocols: Vec<String> },
    MissingProtocol { missing: String, protocols: Vec<String> },
    Quorum { queues: Vec<String> },
    Connections { current: u64, limit: Option<u64> },
    Certificates { expired: Vec<ExpiringCertificate> },
}

#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct NodeAlarm {
    pub node: String,
    /// `memory` or `disk`.
    pub resource: &'static str,
}

#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ExpiringCertificate {
    pub node: String,
    pub certfile: String,
    pub certfile_expires_on: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FindingList {
    /// The most severe first.
    pub findings: Vec<Finding>,
    /// The number of findings beyond the limit for each kind.
    pub omitted: u64,
}

/// What is wrong, why, and what to do.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    pub kind: String,
    pub severity: FindingSeverity,
    pub title: String,
    pub reason: String,
    pub advice: String,
    pub about: FindingSubject,
    /// Other objects whose pages show the finding.
    pub related: Vec<FindingSubject>,
    /// In milliseconds since 1970.
    pub since: u64,
    /// While it is muted, it causes no alert and does not fail `isthmus status --check`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub muted_until: Option<u64>,
}

#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum FindingSeverity {
    Urgent,
    Warning,
    Note,
}

impl FindingSeverity {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Urgent => "urgent",
            Self::Warning => "warning",
            Self::Note => "note",
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FindingSubject {
    /// The kind of object, such as `node` or `queue`.
    pub kind: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vhost: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The ID of one of the topic's subscriptions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscription: Option<String>,
}
