//! Keeps consensus running when an entry does not read back. openraft ends at any error of its log.

use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, io};

use isthmus_storage::{Error, LogId};
use openraft::EntryPayload;

use super::RaftLogReader;
use crate::raft::RaftLogEntry;
use crate::raft::convert::id_from_log;

/// The pause before openraft tries again to send a damaged entry.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Gets a read error and a committed index, and returns whether the damage will be repaired. If so,
/// the state machine must ignore the entries up to that index, which may be blank placeholders.
pub type OnDamage = Box<dyn Fn(&Error, u64) -> bool + Send + Sync>;

#[derive(Clone, Default)]
pub(super) struct DamageHook(Arc<OnceLock<OnDamage>>);

impl fmt::Debug for DamageHook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DamageHook")
    }
}

impl RaftLogReader {
    /// Sets the hook for damage, once. Until then damage ends consensus.
    pub fn on_damage(&self, hook: OnDamage) {
        self.damage.0.get_or_init(|| hook);
    }

    /// The term of an entry that is written, or is the last purged one.
    #[must_use]
    pub fn term_of(&self, index: u64) -> Option<u64> {
        self.file.term_of(index)
    }

    fn report(&self, error: &io::Error, index: u64) -> bool {
        let error = error.get_ref().and_then(|error| error.downcast_ref::<Error>());
        self.damage.0.get().zip(error).is_some_and(|(hook, error)| hook(error, index))
    }

    /// Reads the first few entries of `from..to`. It fails only if the very first is unreadable.
    async fn read_some(&self, from: u64, to: u64) -> io::Result<Vec<RaftLogEntry>> {
        match self.read(from, to, self.message_bytes).await {
            Ok((entries, _)) => Ok(entries),
            Err(_) => Ok(self.read(from, from + 1, self.message_bytes).await?.0),
        }
    }

    /// Reads entries for a follower. Instead of a damaged one, openraft sends a heartbeat.
    pub(super) async fn read_to_send(&self, from: u64, to: u64) -> io::Result<Vec<RaftLogEntry>> {
        let committed = || self.state.lock().hard.committed;
        match self.read_some(from, to).await {
            Err(error) if self.report(&error, from.min(committed())) => {
                tokio::time::sleep(RETRY_AFTER).await;
                Ok(Vec::new())
            }
            read => read,
        }
    }

    /// Reads committed entries for the state machine, with a placeholder for a damaged one.
    pub(crate) async fn read_to_apply(&self, from: u64, to: u64) -> io::Result<Vec<RaftLogEntry>> {
        match self.read_some(from, to).await {
            Err(error) if self.report(&error, from) => {
                let id =
                    self.term_of(from).and_then(|term| id_from_log(LogId { term, index: from }));
                Ok(vec![RaftLogEntry { log_id: id.ok_or(error)?, payload: EntryPayload::Blank }])
            }
            read => read,
        }
    }
}
