//! A consistent copy of a running broker, in another directory.
//!
//! One turn copies the ledger at its last log index and pins the page files that it refers to. The
//! rest is written in the background while the broker keeps running:
//! 1. a checkpoint with all message bodies that are not paged out, so that it needs no log;
//! 2. copies of the page files, which are immutable and stay readable if deleted meanwhile;
//! 3. an empty log that starts after the index. No broker starts on a checkpoint without its log, so
//!    an interrupted backup is never taken for a complete one.
//!
//! Every file is read back and verified.
//!
//! A broker started on the copy has everything that was committed up to that index. Cluster
//! membership is omitted: the copy is a standalone node, which can form a new cluster.
//!
//! The copy of an encrypted node is all under the active data key, and has its own `KEYS`.

mod freshness;

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use isthmus_cluster::SELF_ID;
use isthmus_cluster::member::Member;
use isthmus_core::{Fact, Ledger};
use isthmus_storage::checkpoint::CheckpointMeta;
use isthmus_storage::encryption::{KeyError, recovery_key_name};
use isthmus_storage::fs::{Pace, Storage};
use isthmus_storage::pages::PageFile;
use isthmus_storage::threads::Threads;
use isthmus_storage::verify::{Finding, Severity, VerifyOptions, verify};
use isthmus_storage::{
    Error as StorageError, HardState, Log, LogId, LogOptions, SharedStorage, checkpoint,
    state_format,
};
use thiserror::Error;
use tokio::sync::watch;

pub use self::freshness::Stale;
use crate::blocking::blocking;
use crate::checkpointer::{ENTRY_BYTES, write_entries};
use crate::driver::Driver;
use crate::engine::{Input, Snapshot};
use crate::pager::Pager;
use crate::restore::pausing_entry;

/// Size of the copy's only segment, in bytes: it holds nothing, and the next one is as large as the
/// broker that starts on it wants.
const SEGMENT_BYTES: u64 = 64 << 10;

/// The checks that an operator overrides.
#[derive(Clone, Copy, Debug, Default)]
pub struct BackupOptions {
    /// Copy the node's data even if its cluster may have committed more.
    pub allow_stale: bool,
    /// Do not test the master key.
    pub skip_key_check: bool,
}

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
    /// The name of the recovery key that also opens it.
    pub recovery_key: Option<String>,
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
    /// The node may lack committed entries.
    #[error(
        "this node may lack confirmed messages: {0}. Back up the leader, or use --allow-stale to \
         copy what this node has"
    )]
    Stale(#[from] Stale),
    /// A restore would fail or wait.
    #[error(
        "the master key does not work, so the backup could not be restored now: {0}. Fix or rotate \
         the key, or use --skip-key-check"
    )]
    MasterKey(KeyError),
    /// A page file of the node cannot be read.
    #[error(
        "this node's data is damaged ({0}). In a cluster, back up another node. Otherwise keep the \
         previous backup, and see `isthmus storage salvage`"
    )]
    Damaged(String),
    /// The copy differs from what was written.
    #[error("the copy failed verification ({0}); check the disk that it was written to")]
    Unverified(String),
    /// The copy cannot be written.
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

    /// The approximate size of a copy. Page files count in full, because they are copied in full.
    pub(crate) async fn estimate(&self, driver: &dyn Driver) -> Option<u64> {
        let Source { snapshot, files } = hold(driver, &self.pager).await?;
        Some(snapshot.ledger.unpaged_bytes() + files.iter().map(|file| file.bytes()).sum::<u64>())
    }

    /// Makes a copy in `target`, an empty directory.
    pub(crate) async fn make(
        &self,
        driver: &dyn Driver,
        member: Option<&Member>,
        target: SharedStorage,
        options: BackupOptions,
    ) -> Result<Backup, BackupError> {
        if self.is_busy.swap(true, Ordering::Acquire) {
            return Err(BackupError::Busy);
        }
        let busy = Busy(Arc::clone(&self.is_busy));
        if let Some(damage) = member.and_then(|member| member.health().own().damage) {
            return Err(BackupError::Damaged(damage));
        }
        if let Some(member) = member.filter(|_| !options.allow_stale) {
            freshness::catch_up(member, driver).await?;
        }
        let source = hold(driver, &self.pager).await.filter(|source| source.snapshot.index > 0);
        let source = source.ok_or(BackupError::Unavailable)?;
        let (storage, stop) = (SharedStorage::clone(&self.storage), self.stop.clone());
        let write = move || {
            // Held even if the caller stops waiting, so that two backups never run at once.
            let _busy = busy;
            if let Some(keyring) = storage.keyring().filter(|_| !options.skip_key_check) {
                keyring.test_master_key().map_err(BackupError::MasterKey)?;
            }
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
        // The original may have delivered beyond this copy's watermarks.
        entry.facts.retain(|fact| {
            !matches!(fact, Fact::Members(_) | Fact::Reads { .. } | Fact::Watermark { .. })
        });
        entry
    });
    let entries = entries.chain([pausing_entry(ledger.time(), ledger.unix_time())]);
    let content = |out: &mut dyn Write| write_entries(entries, out, stop);
    checkpoint::write(target, at.index, at.term, content)
}

/// Writes the empty log that follows the checkpoint of [`write_alone`].
pub(crate) fn write_log(
    target: &SharedStorage,
    at: LogId,
    format: u32,
) -> Result<(), StorageError> {
    let options = LogOptions {
        segment_bytes: SEGMENT_BYTES,
        spares: 0,
        spares_max: 0,
        ..LogOptions::default()
    };
    // Syncs the directory, and so the names of the page files as well.
    let (mut log, _) = Log::open(Arc::clone(target), options)?;
    state_format(&**target, format)?;
    log.purge_to(at)?;
    // As if the copy's only voter had stood in that term: the one that it leads is a later one.
    log.save_hard_state(HardState {
        term: at.term,
        voted_for: Some(SELF_ID),
        vote_committed: false,
        committed: at.index,
    })?;
    log.close()
}

/// Reads back `page_files`, and all files of other kinds.
pub(crate) fn verify_copy(
    target: &dyn Storage,
    page_files: BTreeSet<u64>,
) -> Result<(), StorageError> {
    let mut first = None;
    verify(target, &VerifyOptions { pages_needed: Some(page_files) }, &mut |finding| {
        if finding.severity == Severity::Damage {
            first.get_or_insert_with(|| finding.clone());
        }
    })?;
    first.map_or(Ok(()), |Finding { file, offset, what, .. }| {
        Err(StorageError::Corrupt { file, offset: offset.unwrap_or(0), reason: what })
    })
}

fn unverified(error: StorageError) -> BackupError {
    error.damage().map_or(BackupError::Storage(error), BackupError::Unverified)
}

/// Copies a page file and verifies the copy. The original is verified only to explain a failure.
fn copy(file: &PageFile, target: &SharedStorage) -> Result<(), BackupError> {
    let read_back = || PageFile::open(&**target, file.number())?.verify().map(drop);
    let copied = file.copy_to(target, Pace::default()).map_err(BackupError::Storage);
    copied.and_then(|()| read_back().map_err(unverified)).map_err(|error| {
        file.verify().err().and_then(|cause| cause.damage()).map_or(error, BackupError::Damaged)
    })
}

impl Source {
    fn write(
        &self,
        target: &SharedStorage,
        stop: &watch::Receiver<bool>,
    ) -> Result<Backup, BackupError> {
        let Snapshot { ledger, index, term } = &self.snapshot;
        if self.files.len() < ledger.page_files().len() {
            return Err(BackupError::Damaged("a page file is missing".to_owned()));
        }
        let at = LogId { term: *term, index: *index };
        let mut bytes = write_alone(&**target, ledger, at, stop)?.bytes;
        for file in &self.files {
            if *stop.borrow() {
                return Err(BackupError::Unavailable);
            }
            copy(file, target)?;
            bytes += file.bytes();
        }
        write_log(target, at, ledger.checkpoint_format())?;
        verify_copy(&**target, BTreeSet::new()).map_err(unverified)?;
        let key = target.keyring().and_then(|keyring| keyring.stored().keys.pop());
        Ok(Backup {
            index: *index,
            page_files: self.files.len() as u64,
            bytes,
            master_key: key.map(|key| key.wrapping.master),
            recovery_key: recovery_key_name(&**target),
        })
    }
}
