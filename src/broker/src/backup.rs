//! A consistent copy of a running broker, in another directory.
//!
//! One turn copies the ledger at its last log index and pins the page files that it refers to. The
//! rest is written in the background while the broker keeps running:
//! 1. copies of the page files, which are immutable and stay readable if deleted meanwhile;
//! 2. a checkpoint with all message bodies that are not paged out, so that it needs no log;
//! 3. an empty log that starts after the index.
//!
//! A broker started on the copy has everything that was committed up to that index. Cluster
//! membership is omitted: the copy is a standalone node, which can form a new cluster.
//!
//! The copy of an encrypted node is all under the active data key, and has its own `KEYS`.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use isthmus_cluster::SELF_ID;
use isthmus_core::{Fact, Ledger};
use isthmus_storage::checkpoint::CheckpointMeta;
use isthmus_storage::fs::{Pace, Storage};
use isthmus_storage::pages::PageFile;
use isthmus_storage::threads::Threads;
use isthmus_storage::{
    Error as StorageError, HardState, Log, LogId, LogOptions, SharedStorage, checkpoint,
    state_format,
};
use thiserror::Error;
use tokio::sync::watch;

use crate::blocking::blocking;
use crate::checkpointer::{ENTRY_BYTES, write_entries};
use crate::driver::Driver;
use crate::engine::{Input, Snapshot};
use crate::pager::Pager;
use crate::restore::pausing_entry;

/// Size of the copy's only segment, in bytes: it holds nothing, and the next one is as large as the
/// broker that starts on it wants.
const SEGMENT_BYTES: u64 = 64 << 10;

/// What a backup holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    /// The last entry of the log whose effects are in it.
    pub index: u64,
    /// Page files in it.
    pub page_files: u64,
    /// Bytes of page files and of the checkpoint.
    pub bytes: u64,
    /// The name of the master key that it needs, if it is encrypted.
    pub master_key: Option<String>,
}

/// Why there is no backup.
#[derive(Debug, Error)]
pub enum BackupError {
    /// One at a time.
    #[error("another backup is in progress; try again when it has finished")]
    Busy,
    /// Nothing is committed yet, or not any more.
    #[error("the broker is starting or stopping; try again")]
    Unavailable,
    /// What the directory of the copy says, or a page file that cannot be read.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Makes backups, one at a time.
pub(crate) struct Backups {
    storage: SharedStorage,
    pager: Arc<Pager>,
    stop: watch::Receiver<bool>,
    is_busy: Arc<AtomicBool>,
    threads: Threads,
}

/// What a copy is made of.
pub(crate) struct Source {
    pub(crate) snapshot: Snapshot,
    /// The page files that the ledger names.
    pub(crate) files: Vec<Arc<PageFile>>,
}

/// Lets the next one begin when dropped.
struct Busy(Arc<AtomicBool>);

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

impl Backups {
    pub(crate) fn new(
        storage: SharedStorage,
        pager: Arc<Pager>,
        stop: watch::Receiver<bool>,
        threads: Threads,
    ) -> Backups {
        Backups { storage, pager, stop, is_busy: Arc::default(), threads }
    }

    /// Makes a copy in `target`, an empty directory.
    pub(crate) async fn make(
        &self,
        driver: &dyn Driver,
        target: SharedStorage,
    ) -> Result<Backup, BackupError> {
        if self.is_busy.swap(true, Ordering::Acquire) {
            return Err(BackupError::Busy);
        }
        let busy = Busy(Arc::clone(&self.is_busy));
        let source = hold(driver, &self.pager).await.ok_or(BackupError::Unavailable)?;
        let (storage, stop) = (SharedStorage::clone(&self.storage), self.stop.clone());
        let write = move || {
            // Held even if the caller stops waiting, so that two backups never run at once.
            let _busy = busy;
            let target = match storage.keyring() {
                Some(keyring) => keyring.share_with(target)?,
                None => target,
            };
            source.write(&target, &stop)
        };
        let written = blocking(&self.threads, "backup", write).await;
        written.unwrap_or(Err(BackupError::Unavailable))
    }
}

/// Copies the ledger and holds the files that it names: in one turn, for a round gives up files
/// that a later ledger does not name.
pub(crate) async fn hold(driver: &dyn Driver, pager: &Arc<Pager>) -> Option<Source> {
    let (tell, told) = tokio::sync::oneshot::channel();
    let pager = Arc::clone(pager);
    driver.submit(Input::Inspect(Box::new(move |engine| {
        let source = engine.copy().map(|snapshot| {
            let files = pager.files(snapshot.ledger.page_files().into_keys());
            Source { snapshot, files }
        });
        // The caller may have stopped waiting.
        tell.send(source).ok();
    })));
    told.await.ok()?
}

/// Writes the checkpoint of a node that is alone: it needs no log, names no members, and pauses
/// outgoing deliveries.
pub(crate) fn write_alone(
    target: &dyn Storage,
    ledger: &Ledger,
    at: LogId,
    stop: &watch::Receiver<bool>,
) -> Result<CheckpointMeta, StorageError> {
    let entries = ledger.entries_without_log(ENTRY_BYTES).map(|mut entry| {
        entry.facts.retain(|fact| !matches!(fact, Fact::Members(_) | Fact::Reads { .. }));
        entry
    });
    let entries = entries.chain([pausing_entry(ledger.time())]);
    let content = |out: &mut dyn Write| write_entries(entries, out, stop);
    checkpoint::write(target, at.index, at.term, content)
}

impl Source {
    fn write(
        &self,
        target: &SharedStorage,
        stop: &watch::Receiver<bool>,
    ) -> Result<Backup, BackupError> {
        let Snapshot { ledger, index, term } = &self.snapshot;
        // It takes the directory for itself.
        let options = LogOptions {
            segment_bytes: SEGMENT_BYTES,
            spares: 0,
            spares_max: 0,
            ..LogOptions::default()
        };
        let (mut log, _) = Log::open(Arc::clone(target), options)?;
        state_format(&**target, ledger.format())?;
        let mut bytes = 0;
        for file in &self.files {
            if *stop.borrow() {
                return Err(BackupError::Unavailable);
            }
            file.copy_to(target, Pace::default())?;
            bytes += file.bytes();
        }
        // Syncs the directory, and so the names of the page files as well.
        let at = LogId { term: *term, index: *index };
        let meta = write_alone(&**target, ledger, at, stop)?;
        log.purge_to(at)?;
        // As if the copy's only voter had stood in that term: the one that it leads is a later one.
        log.save_hard_state(HardState {
            term: *term,
            voted_for: Some(SELF_ID),
            vote_committed: false,
            committed: *index,
        })?;
        log.close()?;
        bytes += meta.bytes;
        let key = target.keyring().and_then(|keyring| keyring.stored().keys.pop());
        let master_key = key.map(|key| key.wrapping.master);
        Ok(Backup { index: *index, page_files: self.files.len() as u64, bytes, master_key })
    }
}
