//! The pause after a restore.
//!
//! A restored copy may be a drill, or may run beside the original. Its bridges would then consume the
//! original's messages, and its subscriptions would notify real endpoints again. So every backup
//! contains a setting that pauses both until an operator removes it. A promoted replica gets the same
//! setting, and so does a copy of a data directory.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use isthmus_core::{Fact, Ledger, LogEntry, Settings};
use isthmus_model::{CommandError, SettingKey, SettingKind, Table, Time, Value};

use crate::{Broker, Client};

const BACKUP_MS: &str = "backup-ms";

/// Bridges and outgoing deliveries are paused because the data was restored from a backup, was
/// copied, or is that of a promoted replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestorePause {
    /// The time of the backup's last log entry, in milliseconds since 1970. It identifies the pause.
    pub backup_ms: u64,
}

impl RestorePause {
    /// The parameter that lists the scheduled backups that the cluster may delete. A pause removes
    /// it, because the original may still rely on them.
    pub const OWN_BACKUPS: &str = "backups.terms";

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

/// Whether a node's data is a copy that no leader has served yet. Clones share the value.
///
/// While it is set, a term that this node begins starts with a [`RestorePause`]. It has no effect on
/// a standby, because a member that follows another leader has only been moved.
#[derive(Clone, Debug, Default)]
pub struct CopyFlag(Arc<AtomicBool>);

impl CopyFlag {
    /// Sets or clears it.
    pub fn set(&self, is_copy: bool) {
        self.0.store(is_copy, Ordering::Relaxed);
    }

    /// Whether it is set.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// What the first entry of a term adds, so that no leader service runs before the pause.
    pub(crate) fn facts(&self, ledger: &Ledger) -> impl Iterator<Item = Fact> + use<> {
        self.is_set().then(|| pausing_facts(ledger.unix_time())).into_iter().flatten()
    }
}

impl Broker {
    /// Whether this node leads, and the first entry of its term is committed.
    pub async fn has_begun_term(&self) -> bool {
        self.look(|engine| Some(engine.has_begun_term())).await.unwrap_or(false)
    }
}

fn pausing_facts(unix_time: Time) -> [Fact; 2] {
    let value = Table(vec![(BACKUP_MS.to_owned(), Value::Uint(unix_time.as_millis()))]);
    let own_backups = SettingKey::global(SettingKind::Parameter, RestorePause::OWN_BACKUPS);
    [
        Fact::Setting { key: key(), value: Some(Arc::new(value)) },
        Fact::Setting { key: own_backups, value: None },
    ]
}

/// The entry that ends the checkpoint of a backup, whose ledger is at `time`.
pub(crate) fn pausing_entry(time: Time, unix_time: Time) -> LogEntry {
    LogEntry { time, facts: pausing_facts(unix_time).into() }
}
