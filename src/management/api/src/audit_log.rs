//! The audit log.

use schemars::JsonSchema;
use serde::Serialize;

/// The changes of one request.
#[derive(Serialize, JsonSchema)]
pub struct AuditEntry {
    pub id: u64,
    /// In milliseconds since 1970.
    pub timestamp: u64,
    pub user: String,
    pub address: String,
    pub protocol: &'static str,
    /// The first changes.
    pub changes: Vec<AuditChange>,
    pub changes_count: usize,
    pub can_undo: bool,
}

#[derive(Serialize, JsonSchema)]
pub struct AuditChange {
    pub action: AuditAction,
    /// Such as `queue` or `topic_permission`.
    pub kind: &'static str,
    /// Empty if the object belongs to none.
    pub vhost: String,
    pub name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AuditAction {
    Created,
    Changed,
    Deleted,
    Restarted,
}

impl AuditAction {
    pub fn name(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Changed => "changed",
            Self::Deleted => "deleted",
            Self::Restarted => "restarted",
        }
    }
}
