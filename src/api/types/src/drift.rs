//! Differences between the definitions of an old broker and those of this one.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The differences in one virtual host.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Drift {
    /// The old broker's scheme, host and port.
    pub broker: String,
    /// The virtual host of this broker.
    pub vhost: String,
    pub count: usize,
    /// How many of them must be resolved before the old broker is switched off.
    pub blocking: usize,
    /// The first of them, the blocking ones first.
    pub items: Vec<DriftItem>,
    /// What could not be compared, and why.
    pub error: Option<String>,
}

impl Drift {
    /// Whether everything was compared, and is equal.
    pub fn is_empty(&self) -> bool {
        self.count == 0 && self.error.is_none()
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DriftItem {
    pub text: String,
    /// Whether it must be resolved before the old broker is switched off.
    pub blocks: bool,
}
