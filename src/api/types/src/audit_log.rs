//! The audit log.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::previews::ValueChange;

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
    /// What was done, where the action does not tell: `purged`, `moved`, `copied`, `redriven`,
    /// `consumed`, `paused`, `resumed`, `enabled` or `disabled`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// The number of messages that it has deleted or moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub messages: Option<u64>,
    /// The first fields that it has changed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<ValueChange>,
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

impl AuditChange {
    /// Its operation, or else its action.
    pub fn verb(&self) -> &str {
        self.operation.as_deref().unwrap_or(self.action.name())
    }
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
