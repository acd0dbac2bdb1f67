//! Backups, their schedule, and resuming after a restore.

use std::path::{Path, PathBuf};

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
    pub recovery_key: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct RestoreResumed {
    /// False if nothing was paused.
    pub resumed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = json!({ "destination": "/var/backups/isthmus", "interval_seconds": 86400, "keep": 7 }))]
pub struct BackupSchedule {
    /// An absolute directory on the leader, or `s3://BUCKET/PREFIX`.
    pub destination: String,
    /// Backups start at multiples of this, counted from midnight UTC of 1970-01-01.
    pub interval_seconds: u64,
    /// How many backups are kept.
    pub keep: u32,
}

/// Where scheduled backups go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupDestination<'s> {
    Directory(&'s Path),
    /// The prefix has no slash at either end.
    S3 {
        bucket: &'s str,
        prefix: &'s str,
    },
}

impl BackupSchedule {
    /// The global parameter that stores it.
    pub const PARAMETER: &str = "isthmus.backup-schedule";

    /// Checks all fields.
    ///
    /// # Errors
    /// Which one is invalid, and what is expected.
    pub fn check(&self) -> Result<BackupDestination<'_>, String> {
        if !(1..=366 * 86_400).contains(&self.interval_seconds) {
            return Err("the interval must be between 1 second and 366 days".to_owned());
        }
        if !(1..=10_000).contains(&self.keep) {
            return Err("keep must be between 1 and 10,000 backups".to_owned());
        }
        let Some(rest) = self.destination.strip_prefix("s3://") else {
            let path = Path::new(&self.destination);
            return match path.is_absolute() && !self.destination.contains(char::is_control) {
                true => Ok(BackupDestination::Directory(path)),
                false => Err("the destination must be an absolute directory or s3://BUCKET/PREFIX"
                    .to_owned()),
            };
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let prefix = prefix.trim_end_matches('/');
        let is_name = |part: &str| {
            !part.trim_matches('.').is_empty()
                && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        };
        if is_name(bucket)
            && rest.len() <= 512
            && (prefix.is_empty() || prefix.split('/').all(is_name))
        {
            return Ok(BackupDestination::S3 { bucket, prefix });
        }
        Err("the destination's bucket and folders may have letters, digits and ._- only, up to 512 in all".to_owned())
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CompletedBackup {
    pub location: String,
    /// The node that has written it.
    pub node: String,
    /// When it started, in milliseconds since 1970.
    pub timestamp: u64,
    pub bytes: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackupScheduleStatus {
    /// Null if no backups are scheduled.
    pub schedule: Option<BackupSchedule>,
    /// The last verified backup at this destination.
    pub last: Option<CompletedBackup>,
    /// When the next one is due; null while a restore has paused the schedule.
    pub next_at: Option<u64>,
    pub running: bool,
    /// Why the last attempt has failed.
    pub error: Option<String>,
}
