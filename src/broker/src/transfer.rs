//! Transfers snapshots between nodes.
//!
//! The receiver first sends an [`Inventory`]. The sender answers with one stream:
//!
//! ```text
//! if it got an inventory   u8 3, a plan: the messages and page files that the receiver has
//! for each other file      u8 1, u64 its number, u64 its length, its bytes in plain form
//! then                     u8 2, and the entries of a checkpoint that needs no log, each behind
//!                          its length, four bytes
//! ```
//!
//! Integers are little-endian. Page file numbers are allocated by the member that wrote the file
//! and are unique in the cluster, so a transferred file keeps its number. An encrypted node
//! decrypts what it sends and encrypts what it receives, so nodes share no keys.
//!
//! The receiver stores the page files next to its own. Complete files survive an interruption or a
//! restart, and appear in its next inventory. It installs the snapshot in these steps, each durable
//! before the next:
//! 1. a marker records that the log will continue after the snapshot;
//! 2. the checkpoint is written, which commits the snapshot;
//! 3. the new ledger replaces the old one, and earlier log entries are purged.

mod chunks;
mod plan;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::Bytes;
use isthmus_cluster::raft::Chunks;
use isthmus_core::Ledger;
use isthmus_storage::fs::{Pace, Storage};
use isthmus_storage::pages::{self, PageFile, PageReceiver};
use isthmus_storage::threads::Threads;
use isthmus_storage::{
    Error as StorageError, LogId, SharedStorage, checkpoint, quarantine, repair_format, small,
    state_format,
};
use tokio::sync::watch;

pub(crate) use self::chunks::ChunkReader;
use self::chunks::{CHUNK_BYTES, ChunkWriter};
use self::plan::{Inventory, Plan, read_u64};
use crate::backup::Source;
use crate::blocking::blocking;
use crate::checkpointer::{ENTRY_BYTES, write_entries};
use crate::engine::Snapshot;
use crate::pager::Pager;
use crate::recovery::read_checkpoint;

const PAGE_FILE: u8 = 1;
const ENTRIES: u8 = 2;
const PLAN: u8 = 3;

/// A temporary file that releases before format 4 may have left.
const SPOOL: &str = "snapshot.tmp";

/// Says that the log is to go on behind a snapshot: u64 index, u64 term.
const NOTE: &str = "snapshot-installing";

impl Source {
    /// Sends what `inventory` lacks, on a thread of its own. `on_damage` is told of a page file that
    /// cannot be read, by its number: the other node would refuse it, and ask for it again for ever.
    pub(crate) fn send(
        self,
        inventory: Bytes,
        threads: Threads,
        stop: watch::Receiver<bool>,
        on_damage: impl FnOnce(u64, StorageError) + Send + 'static,
    ) -> Chunks {
        let (mut out, chunks) = ChunkWriter::start(&threads);
        isthmus_tasks::reported("snapshot", async move {
            let write = move || {
                if let Err(error) = self.write_to(&inventory, &mut out, &stop, on_damage) {
                    // If nobody listens any more, that is why.
                    out.put(Err(error)).ok();
                }
            };
            blocking(&threads, "snapshot", write).await
        })
        .spawn();
        chunks
    }

    /// Removes what the receiver has.
    fn reduce(&mut self, inventory: &Inventory) -> Plan {
        let Snapshot { ledger, index, .. } = &mut self.snapshot;
        let mut plan = Plan::default();
        // A receiver that is ahead may have removed messages that the snapshot still has.
        if inventory.applied <= *index {
            plan.omitted = ledger.omit_unchanged(inventory.applied);
            ledger.omit_stored(&inventory.streams);
        }
        let needed = ledger.page_files();
        self.files.retain(|file| needed.contains_key(&file.number()));
        let ids = self.files.iter().map(|file| (file.number(), file.salt()));
        plan.reused = ids.filter(|id| inventory.files.contains(id)).map(|id| id.0).collect();
        self.files.retain(|file| !plan.reused.contains(&file.number()));
        plan
    }

    fn write_to(
        mut self,
        mut inventory: &[u8],
        out: &mut ChunkWriter,
        stop: &watch::Receiver<bool>,
        on_damage: impl FnOnce(u64, StorageError),
    ) -> io::Result<()> {
        let all_files = self.files.len();
        // A receiver that could not list what it has gets everything.
        if !inventory.is_empty() {
            let plan = self.reduce(&Inventory::decode(&mut inventory)?);
            out.write_all(&[PLAN])?;
            out.write_all(&plan.encode())?;
        }
        tracing::info!(
            index = self.snapshot.index,
            page_files = self.files.len(),
            page_bytes = self.files.iter().map(|file| file.bytes()).sum::<u64>(),
            skipped_files = all_files - self.files.len(),
            "sending a snapshot"
        );
        for file in &self.files {
            // It is read again below, from memory.
            if let Err(error) = file.verify() {
                on_damage(file.number(), error.clone());
                return Err(io::Error::other(error));
            }
            out.write_all(&[PAGE_FILE])?;
            out.write_all(&file.number().to_le_bytes())?;
            out.write_all(&file.sent_bytes().to_le_bytes())?;
            file.send(&mut |piece| {
                if *stop.borrow() {
                    return Err(io::Error::other("the broker stops"));
                }
                out.write_all(piece)
            })?;
        }
        out.write_all(&[ENTRIES])?;
        write_entries(self.snapshot.ledger.entries_without_log(ENTRY_BYTES), out, stop)?;
        out.end()
    }
}

/// A node that is about to receive a snapshot. Its owner holds the permit to write page files until
/// the snapshot is installed or dropped.
pub(crate) struct Target {
    storage: SharedStorage,
    own: Snapshot,
    /// All complete page files.
    files: BTreeMap<u64, Arc<PageFile>>,
    /// Page files that the node's own data does not need.
    unused: Vec<u64>,
    /// The page files of a damaged ledger, which are neither offered nor removed.
    suspect: BTreeSet<u64>,
}

/// A complete snapshot, whose page files are durable except for their names.
pub(crate) struct Received {
    storage: SharedStorage,
    pub(crate) files: Vec<Arc<PageFile>>,
    snapshot: Snapshot,
}

impl Target {
    /// Finds what the node has, including files from interrupted transfers. Blocks.
    pub(crate) fn new(storage: SharedStorage, pager: &Pager, own: Snapshot) -> io::Result<Target> {
        Target::find(storage, pager, own, BTreeSet::new())
    }

    /// As [`Target::new`], for a node whose ledger and `suspect` files cannot be trusted.
    pub(crate) fn damaged(storage: SharedStorage, suspect: BTreeSet<u64>) -> io::Result<Target> {
        let own = Snapshot { ledger: Ledger::new(), index: 0, term: 0 };
        Target::find(storage, &Pager::default(), own, suspect)
    }

    fn find(
        storage: SharedStorage,
        pager: &Pager,
        own: Snapshot,
        suspect: BTreeSet<u64>,
    ) -> io::Result<Target> {
        let (mut files, mut unused) = (BTreeMap::new(), Vec::new());
        for number in pages::list(&*storage).map_err(io::Error::other)? {
            if suspect.contains(&number) {
                continue;
            }
            if let Some(file) = pager.files([number]).pop() {
                files.insert(number, file);
            } else if let Ok(file) = PageFile::recover(&*storage, number) {
                files.insert(number, file);
                unused.push(number);
            } else {
                pages::remove(&*storage, [number]).map_err(io::Error::other)?;
            }
        }
        Ok(Target { storage, own, files, unused, suspect })
    }

    /// Tells the sender what to leave out.
    pub(crate) fn inventory(&self) -> Bytes {
        let files = self.files.values().map(|file| (file.number(), file.salt())).collect();
        Inventory { applied: self.own.index, files, streams: self.own.ledger.stored_ends() }
            .encode()
    }

    /// Receives the snapshot that stands at `at`. Blocks.
    pub(crate) fn receive(self, at: LogId, mut input: ChunkReader) -> io::Result<Received> {
        let Target { storage, own, mut files, mut unused, suspect } = self;
        let mut plan = Plan::default();
        loop {
            let mut tag = [0];
            input.read_exact(&mut tag)?;
            match tag[0] {
                PLAN => {
                    plan = Plan::decode(&mut input)?;
                    // Otherwise transfers from changing leaders could fill the disk.
                    for number in unused.drain(..).filter(|n| !plan.reused.contains(n)) {
                        files.remove(&number);
                        pages::remove(&*storage, [number]).map_err(io::Error::other)?;
                    }
                }
                PAGE_FILE => {
                    let file = receive_page_file(&storage, &suspect, &mut input)?;
                    files.insert(file.number(), file);
                }
                ENTRIES => break,
                tag => return Err(invalid(format!("a snapshot with an unknown part, {tag}"))),
            }
        }
        let mut ledger = Ledger::new();
        read_checkpoint(&storage, input, at.index, &mut ledger).map_err(io::Error::other)?;
        ledger.restored().map_err(invalid)?;
        ledger.restore_omitted(&plan.omitted, &own.ledger).map_err(invalid)?;
        if own.index <= at.index {
            ledger.restore_stored(&own.ledger);
        }
        ledger.check_streams().map_err(invalid)?;
        let needed = ledger.page_files().into_keys().map(|number| {
            files.remove(&number).ok_or_else(|| invalid(format!("page file {number} is missing")))
        });
        let files = needed.collect::<io::Result<_>>()?;
        let snapshot = Snapshot { ledger, index: at.index, term: at.term };
        Ok(Received { storage, files, snapshot })
    }
}

fn receive_page_file(
    storage: &SharedStorage,
    suspect: &BTreeSet<u64>,
    input: &mut ChunkReader,
) -> io::Result<Arc<PageFile>> {
    let (number, len) = (read_u64(input)?, read_u64(input)?);
    let mut header = [0; pages::FILE_HEADER_BYTES];
    input.read_exact(&mut header)?;
    let mut left = len.checked_sub(header.len() as u64).ok_or_else(|| {
        invalid(format!("a snapshot with a page file of {len} bytes, which is too short"))
    })?;
    if let Ok(file) = PageFile::recover(&**storage, number)
        && file.sent_bytes() == len
        && file.sent_header() == header
    {
        // Repairs also send files that this node has, and may be using.
        io::copy(&mut input.take(left), &mut io::sink())?;
        return Ok(file);
    }
    if suspect.contains(&number) {
        quarantine::add_page_file(&**storage, number).map_err(io::Error::other)?;
    }
    let pace = Pace { rest_percent: 0, ..Pace::default() };
    let mut receiver = PageReceiver::create(storage, number, pace).map_err(io::Error::other)?;
    receiver.append(&header).map_err(io::Error::other)?;
    let mut piece = vec![0; CHUNK_BYTES];
    while left > 0 {
        let most = usize::try_from(left).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
        let read = input.read(&mut piece[..most])?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        receiver.append(&piece[..read]).map_err(io::Error::other)?;
        left -= read as u64;
    }
    receiver.finish().map_err(io::Error::other)
}

impl Received {
    pub(crate) fn ledger(&self) -> &Ledger {
        &self.snapshot.ledger
    }

    /// Makes the snapshot the newest checkpoint. Blocks.
    ///
    /// # Errors
    /// Errors of the disk, after which the process should end: the next start finishes it.
    pub(crate) fn install(self) -> Result<Snapshot, StorageError> {
        let storage = &*self.storage;
        let Snapshot { ledger, index, term } = self.snapshot;
        let mut note = index.to_le_bytes().to_vec();
        note.extend(term.to_le_bytes());
        small::write(storage, NOTE, &note)?;
        repair_format(storage)?;
        state_format(storage, ledger.checkpoint_format())?;
        // A shutdown must not interrupt this, or it would look like a failure of the disk.
        let (_, never) = watch::channel(false);
        let entries = ledger.entries_without_log(ENTRY_BYTES);
        checkpoint::write(storage, index, term, |out| write_entries(entries, out, &never))?;
        Ok(Snapshot { ledger, index, term })
    }
}

/// Whether a snapshot was about to take the place of what the node had, and its checkpoint is the
/// newest, `checkpoint`: then the log goes on behind it.
///
/// # Errors
/// If the note is damaged, and what the operating system says.
pub(crate) fn was_installing(
    storage: &dyn Storage,
    checkpoint: LogId,
) -> Result<bool, StorageError> {
    let mut expected = checkpoint.index.to_le_bytes().to_vec();
    expected.extend(checkpoint.term.to_le_bytes());
    Ok(small::read(storage, NOTE)?.is_some_and(|note| note == expected))
}

/// The log goes on where it should: removes what an installation, or one that never was, has left.
///
/// # Errors
/// What the operating system says.
pub(crate) fn has_installed(storage: &dyn Storage) -> Result<(), StorageError> {
    small::remove(storage, NOTE)?;
    // As large as all messages that are in no page.
    small::remove(storage, SPOOL)
}

fn invalid(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
