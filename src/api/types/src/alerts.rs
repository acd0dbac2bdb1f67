//! Alerts through SNS, and muted findings.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::health::FindingSeverity;

/// The SNS topic to which findings are published when they begin and end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({ "vhost": "/", "topic": "uploads", "severity": "warning" }))]
pub struct AlertTopic {
    pub vhost: String,
    /// The topic's name.
    pub topic: String,
    /// The lowest severity that is published.
    #[serde(default = "warning")]
    pub severity: FindingSeverity,
}

fn warning() -> FindingSeverity {
    FindingSeverity::Warning
}

impl AlertTopic {
    /// The global parameter that stores it.
    pub const PARAMETER: &str = "isthmus.alert-topic";
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AlertTopicStatus {
    /// Null if alerts are disabled.
    pub target: Option<AlertTopic>,
    /// Why alerts cannot be published, or would reach nobody.
    pub error: Option<String>,
}

/// Omitted fields match every finding of the kind.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({ "vhost": "/", "name": "orders", "duration_seconds": 7200 }))]
pub struct MuteFinding {
    /// The virtual host of the finding's object.
    pub vhost: Option<String>,
    /// The name of that object.
    pub name: Option<String>,
    /// Up to 90 days.
    pub duration_seconds: u64,
    pub reason: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FindingMute {
    pub kind: String,
    pub vhost: Option<String>,
    pub name: Option<String>,
    /// In milliseconds since 1970.
    pub until: u64,
    pub user: String,
    pub reason: Option<String>,
}
