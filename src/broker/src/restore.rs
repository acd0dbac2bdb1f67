//! The pause after a restore.
//!
//! A restored copy may be a drill, or may run beside the original. Its bridges would then consume the
//! original's messages, and its subscriptions would notify real endpoints again. So every backup
//! contains a setting that pauses both until an operator removes it. A promoted replica gets the same
//! setting.

use std::sync::Arc;

use isthmus_core::{Fact, LogEntry, Settings};
use isthmus_model::{CommandError, SettingKey, SettingKind, Table, Time, Value};

use crate::Client;

const BACKUP_MS: &str = "backup-ms";

/// Bridges and outgoing deliveries are paused because the data was restored from a backup, or is that
/// of a promoted replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestorePause {
    /// The time of the backup's last log entry, in milliseconds since 1970. It identifies the pause.
    pub backup_ms: u64,
}

impl RestorePause {
    /// The pause that is in effect, if any.
    pub fn of(settings: &Settings) -> Option<RestorePause> {
        let backup_ms = settings.get(&key())?.get(BACKUP_MS).and_then(Value::as_i64);
        Some(RestorePause { backup_ms: backup_ms.map_or(0, i64::unsigned_abs) })
    }

    /// Ends the pause for the whole cluster.
    ///
    /// # Errors
    /// If this node does not lead.
    pub async fn end(self, operator: &Client) -> Result<(), CommandError> {
        operator.set(key(), None).await?;
        tracing::info!("resumed bridges and outgoing deliveries after the restore");
        Ok(())
    }
}

fn key() -> SettingKey {
    SettingKey::global(SettingKind::Parameter, "restore.paused")
}

/// The entry that ends the checkpoint of a backup, whose ledger is at `time`.
pub(crate) fn pausing_entry(time: Time, unix_time: Time) -> LogEntry {
    let value = Table(vec![(BACKUP_MS.to_owned(), Value::Uint(unix_time.as_millis()))]);
    LogEntry { time, facts: vec![Fact::Setting { key: key(), value: Some(Arc::new(value)) }] }
}
