//! Blocked clients. Times are in milliseconds since 1970.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a block selects clients by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum BlockedBy {
    Certificate,
    ClientId,
    User,
    Address,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Block {
    pub kind: BlockedBy,
    /// An address can be a CIDR range.
    pub name: String,
    /// Null if it is permanent.
    pub expires_at: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = serde_json::json!({ "duration_ms": 3_600_000 }))]
pub struct SetBlock {
    /// Without it, the block is permanent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
}

/// A stored block, and what it has matched.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BlockResult {
    pub block: Block,
    pub connections_closed: usize,
    /// The first 10 of them.
    pub connections: Vec<BlockedConnection>,
    /// Why the block may miss the intended client.
    pub warning: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BlockedConnection {
    pub peer_host: String,
    pub protocol: String,
    pub user: Option<String>,
    pub client_id: Option<String>,
}
