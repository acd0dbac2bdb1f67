//! Policies, operator policies and parameters.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::common::Object;
use crate::previews::PolicyEffects;

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Policy {
    pub vhost: String,
    pub name: String,
    pub pattern: String,
    #[serde(rename = "apply-to")]
    pub apply_to: String,
    pub priority: i64,
    pub definition: Object,
}

#[derive(Serialize, JsonSchema)]
#[schemars(example = json!({
    "pattern": "^orders", "apply-to": "queues", "definition": { "max-length": 10000 },
}))]
pub struct PutPolicy {
    /// A regular expression for the names that it applies to.
    pub pattern: String,
    /// The settings, such as `max-length`.
    pub definition: Object,
    /// all (the default), queues, exchanges, topics, or a queue type such as `quorum_queues`.
    #[serde(rename = "apply-to", skip_serializing_if = "Option::is_none")]
    pub apply_to: Option<String>,
    /// Of several matching policies, the one with the highest priority applies.
    #[serde(default)]
    pub priority: i64,
}

/// What a policy would apply to.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct PolicyPreview {
    pub queues: PolicyMatches,
    pub exchanges: PolicyMatches,
    /// Only if the request has the policy's definition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub effects: Option<PolicyEffects>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct PolicyMatches {
    /// How many names match the pattern.
    pub matching: u64,
    /// For how many of them no other policy takes precedence.
    pub applies_to: u64,
    /// The first matches.
    pub items: Vec<PolicyMatch>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct PolicyMatch {
    pub name: String,
    /// The policy that would no longer apply.
    pub replaces: Option<String>,
    /// The policy that would apply instead.
    pub overridden_by: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub struct Parameter {
    pub component: String,
    pub vhost: String,
    pub name: String,
    pub value: Value,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct GlobalParameter {
    pub name: String,
    pub value: Value,
}

#[derive(Serialize, JsonSchema)]
#[schemars(example = json!({ "value": { "src-queue": "orders", "dest-queue": "archive" } }))]
pub struct SetParameter {
    /// Any JSON; for the component `shovel`, the definition of a bridge.
    pub value: Value,
}
