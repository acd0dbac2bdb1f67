//! Behaviour flags.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A new default that is disabled in upgraded data directories.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BehaviourFlag {
    pub name: String,
    pub enabled: bool,
    pub description: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(example = SetBehaviourFlag { enabled: true })]
pub struct SetBehaviourFlag {
    pub enabled: bool,
}
