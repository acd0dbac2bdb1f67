//! Behaviour flags.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A new default that is disabled in upgraded data directories.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BehaviourFlag {
    pub name: String,
    pub enabled: bool,
    pub description: String,
    /// What to do before enabling it.
    #[serde(default)]
    pub preparation: Option<String>,
    /// Whether the cluster's data format allows enabling it. Releases before 0.5 do not say.
    #[serde(default)]
    pub available: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(example = SetBehaviourFlag { enabled: true })]
pub struct SetBehaviourFlag {
    pub enabled: bool,
}
