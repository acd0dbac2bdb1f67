//! The audit log.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The changes of one request.
// Entries are also stored in this form.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntry {
    pub id: u64,
    /// In milliseconds since 1970.
    pub timestamp: u64,
    pub user: String,
    pub address: String,
    pub protocol: String,
    /// The first changes.
    pub changes: Vec<AuditChange>,
    pub changes_count: usize,
    pub can_undo: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AuditChange {
    pub action: AuditAction,
    /// Such as `queue` or `topic_permission`.
    pub kind: String,
    /// Empty if the object belongs to none.
    pub vhost: String,
    pub name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AuditAction {
    Created,
    Changed,
    Deleted,
    Restarted,
    // An operation that is running, or whose outcome is unknown.
    Requested,
}

impl AuditAction {
    pub fn name(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Changed => "changed",
            Self::Deleted => "deleted",
            Self::Restarted => "restarted",
            Self::Requested => "requested",
        }
    }
}

/// The size and limits of the audit log. The counters start at zero with the node's process.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AuditLogStatus {
    pub entries: usize,
    pub bytes: u64,
    pub bytes_max: u64,
    pub retention_seconds: u64,
    /// Entries that are waiting to be stored.
    pub pending: usize,
    /// Stored entries that the size limit has removed.
    pub evicted: u64,
    /// Entries that were discarded before they were known to be stored.
    pub dropped: u64,
}
