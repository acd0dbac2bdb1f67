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
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct RestoreResumed {
    /// False if nothing was paused.
    pub resumed: bool,
}
