//! The nodes' clocks and log time.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Offsets are from the majority's time, or from a single node's clock, and positive if ahead.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClockReport {
    /// The timestamp of a message that arrives now, in milliseconds since 1970.
    pub log_time: u64,
    /// Null unless a majority of the voters' clocks agrees.
    pub log_offset_ms: Option<i64>,
    /// Empty without a cluster.
    pub nodes: Vec<NodeClock>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeClock {
    pub name: String,
    /// Null if the node is unreachable.
    pub offset_ms: Option<i64>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClockCorrected {
    /// How far log time was ahead; negative if it was behind, and 0 if nothing was changed.
    pub offset_ms: i64,
}
