//! Backups, and resuming after a restore.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(example = json!({ "directory": "/var/backups/isthmus/monday" }))]
pub struct CreateBackup {
    /// A new or empty directory on the node.
    pub directory: PathBuf,
    /// Copy the node's data even if it is cut off from its cluster, or behind.
    #[serde(default)]
    pub allow_stale: bool,
    /// Do not test the master key.
    #[serde(default)]
    pub skip_key_check: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct BackupSummary {
    pub directory: PathBuf,
    /// The last log entry that it includes.
    pub index: u64,
    pub page_files: u64,
    pub bytes: u64,
    /// The name of the master key that a restore needs, if the backup is encrypted.
    pub master_key: Option<String>,
    /// The name of the recovery key that also opens it.
    #[serde(default)]
    pub recovery_key: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct RestoreResumed {
    /// False if nothing was paused.
    pub resumed: bool,
}
