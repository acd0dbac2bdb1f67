//! Spare segments: recycled files and new ones filled with zeros.
//!
//! A sync of a file whose blocks are already written needs no update of metadata; if the file
//! grows, it takes more than twice as long. So while syncs are small, a background thread makes
//! spares in advance, and the append path only renames one.
//!
//! A recycled file keeps old records behind the new ones. So it is reused only with the key that it
//! had, and removed otherwise.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use parking_lot::Mutex;

use super::segment::{SEGMENT_HEADER_BYTES, Segment, SegmentHeader};
use crate::{
    encryption::{KeyId, active_key},
    error::{Error, Result},
    fs::{self, File, SharedStorage, create_temporary},
    threads::{Stopwatch, rest},
};

/// How a spare is filled: a sync of the log waits for the piece that is being written.
struct Filling {
    /// Zeros written between two pauses, in bytes.
    piece_bytes: u64,
    /// How many times longer a pause is than writing the piece, or a sync of the log, took.
    pause: u32,
}

/// While the log has another spare.
const SLOWLY: Filling = Filling { piece_bytes: 128 << 10, pause: 3 };
/// While it has none.
const QUICKLY: Filling = Filling { piece_bytes: 1 << 20, pause: 1 };

/// Limits how much a slow sync of the log lengthens a pause, which a shutdown waits for.
const LOG_SYNC_MAX: Duration = Duration::from_millis(100);

/// A segment that grew with its records ends a little before its full size. It is filled up and
/// reused if it lacks at most one part in this many.
const LACKING_PARTS: u64 = 8;

/// A file of a segment's size without live content.
#[derive(Debug)]
pub(crate) struct Spare {
    pub(crate) name: String,
    pub(crate) file: Arc<dyn File>,
    remains: Remains,
}

/// What is left in a spare from its last use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Remains {
    Nothing,
    /// Records with this key, or plain ones.
    Records(Option<KeyId>),
    Unknown,
}

impl Spare {
    /// The file of a segment that is no longer needed.
    pub(crate) fn of(segment: &Segment) -> Spare {
        let remains = Remains::Records(segment.header.key());
        Spare { name: segment.name.clone(), file: Arc::clone(&segment.file), remains }
    }

    fn suits(&self, key: Option<KeyId>) -> bool {
        [Remains::Nothing, Remains::Records(key)].contains(&self.remains)
    }
}

#[derive(Debug, Default)]
struct Pool {
    ready: VecDeque<Spare>,
    /// Spares being made now, by other threads.
    coming: usize,
    next_number: u64,
    /// The log is being closed.
    is_stopped: bool,
    /// The longest sync of the log since the last piece was written.
    log_sync: Duration,
}

/// Makes spare segments; a clone can be used on another thread while the log is written.
#[derive(Clone)]
pub struct Spares {
    storage: SharedStorage,
    segment_bytes: u64,
    /// How many are made in advance.
    wanted: usize,
    /// How many are kept; further ones are removed.
    kept_max: usize,
    pool: Arc<Mutex<Pool>>,
}

impl std::fmt::Debug for Spares {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Spares").field("ready", &self.ready()).finish_non_exhaustive()
    }
}

fn spare_name(number: u64) -> String {
    format!("spare-{number:016x}.seg")
}

/// Whether the file is a spare, finished or not.
pub(crate) fn is_spare_name(name: &str) -> bool {
    name.starts_with("spare-") && (name.ends_with(".seg") || name.ends_with(".seg.tmp"))
}

impl Spares {
    pub(crate) fn new(
        storage: SharedStorage,
        segment_bytes: u64,
        wanted: usize,
        kept_max: usize,
    ) -> Self {
        let pool = Arc::default();
        Self { storage, segment_bytes, wanted, kept_max: kept_max.max(wanted), pool }
    }

    /// How many spares are ready: the space that the log still has when the disk is full.
    #[must_use]
    pub fn ready(&self) -> usize {
        self.pool.lock().ready.len()
    }

    /// Makes one spare if there are fewer than wanted. Returns whether it made one.
    ///
    /// # Errors
    /// Errors of the operating system, such as a full disk. The log is not affected, and the caller
    /// may try again later.
    pub fn prepare(&self) -> Result<bool> {
        let name = {
            let mut pool = self.pool.lock();
            if pool.ready.len() + pool.coming >= self.wanted {
                return Ok(false);
            }
            pool.coming += 1;
            pool.next_number += 1;
            spare_name(pool.next_number)
        };
        let made = self.make(&name);
        let mut pool = self.pool.lock();
        pool.coming -= 1;
        let Some(file) = made? else { return Ok(false) };
        pool.ready.push_back(Spare { name, file, remains: Remains::Nothing });
        Ok(true)
    }

    /// Gives up the spare that is being made, so that a shutdown does not wait for it.
    pub(crate) fn stop(&self) {
        self.pool.lock().is_stopped = true;
    }

    pub(crate) fn note_log_sync(&self, took: Duration) {
        let mut pool = self.pool.lock();
        pool.log_sync = pool.log_sync.max(took.min(LOG_SYNC_MAX));
    }

    /// `None` if it was stopped.
    fn make(&self, name: &str) -> Result<Option<Arc<dyn File>>> {
        let temporary = format!("{name}.tmp");
        let file = create_temporary(&*self.storage, &temporary)?;
        let made = self.fill(&*file, &temporary).and_then(|is_full| {
            if is_full {
                let renamed = self.storage.rename(&temporary, name);
                renamed.map_err(|e| Error::io("rename", &temporary, e))?;
            }
            Ok(is_full.then_some(file))
        });
        if !matches!(made, Ok(Some(_))) {
            // Frees the space. If that fails too, the next start removes the file.
            drop(self.storage.remove(&temporary));
        }
        made
    }

    /// Fills a file with zeros piece by piece, with pauses. One large write would delay the log's
    /// syncs by half a second. Returns false if it was stopped.
    ///
    /// Each piece is synced, so that the first sync of the segment has none of the zeros to write.
    fn fill(&self, file: &dyn File, name: &str) -> Result<bool> {
        let mut filled = 0;
        loop {
            let Filling { piece_bytes, pause } = if self.ready() > 0 { SLOWLY } else { QUICKLY };
            let begun = Stopwatch::start();
            filled = (filled + piece_bytes).min(self.segment_bytes);
            file.preallocate(filled).map_err(|e| Error::io("preallocate", name, e))?;
            file.sync_data().map_err(|e| Error::io("sync", name, e))?;
            if filled == self.segment_bytes {
                return Ok(true);
            }
            if self.pool.lock().is_stopped {
                return Ok(false);
            }
            let log_sync = std::mem::take(&mut self.pool.lock().log_sync);
            rest(begun.elapsed().max(log_sync) * pause);
        }
    }

    /// Takes a spare for a segment with `key`, or creates an empty file if there is none. Removes
    /// the spares that had another key.
    pub(crate) fn take(&self, key: Option<KeyId>) -> Result<Spare> {
        self.remove_outdated(key)?;
        let number = {
            let mut pool = self.pool.lock();
            if let Some(spare) = pool.ready.pop_front() {
                return Ok(spare);
            }
            pool.next_number += 1;
            pool.next_number
        };
        let name = spare_name(number);
        let file = self.storage.create(&name).map_err(|e| Error::io("create", &name, e))?;
        Ok(Spare { name, file, remains: Remains::Nothing })
    }

    fn remove_outdated(&self, key: Option<KeyId>) -> Result<()> {
        let outdated: VecDeque<Spare>;
        {
            let ready = &mut self.pool.lock().ready;
            (*ready, outdated) =
                std::mem::take(ready).into_iter().partition(|spare| spare.suits(key));
        }
        outdated.into_iter().try_for_each(|spare| self.remove(&spare.name))
    }

    /// Takes over a spare that an earlier process left.
    pub(crate) fn adopt(&self, name: &str) -> Result<()> {
        if let Some(digits) = name.strip_prefix("spare-").and_then(|n| n.get(..16))
            && let Ok(number) = u64::from_str_radix(digits, 16)
        {
            let mut pool = self.pool.lock();
            pool.next_number = pool.next_number.max(number);
        }
        if name.ends_with(".tmp") {
            return self.remove(name);
        }
        let file = self.storage.open(name).map_err(|e| Error::io("open", name, e))?;
        if self.is_full(&*file, name)? && self.keep_one_more() {
            let spare = Spare { name: name.to_owned(), remains: self.remains(&*file, name)?, file };
            if spare.suits(active_key(&*self.storage)) {
                self.pool.lock().ready.push_back(spare);
                return Ok(());
            }
        }
        self.remove(name)
    }

    fn remains(&self, file: &dyn File, name: &str) -> Result<Remains> {
        if self.storage.keyring().is_none() {
            return Ok(Remains::Records(None));
        }
        let mut header = vec![0; SEGMENT_HEADER_BYTES];
        fs::read_full_at(file, name, &mut header, 0)?;
        Ok(match SegmentHeader::decode(&header) {
            Ok(header) => Remains::Records(header.key()),
            Err(_) if header.iter().all(|byte| *byte == 0) => Remains::Nothing,
            Err(_) => Remains::Unknown,
        })
    }

    /// Turns segments without live entries into spares, or deletes them without pauses.
    pub(crate) fn recycle(&self, retired: Vec<(Spare, bool)>) -> Result<()> {
        let surplus = self.keep(retired)?;
        surplus.iter().try_for_each(|name| self.remove(name))?;
        if surplus.is_empty() { Ok(()) } else { fs::sync_dir(&*self.storage) }
    }

    /// Deletes a segment; returns how long to pause before the next one.
    pub(crate) fn delete(&self, name: &str) -> Result<Duration> {
        fs::pace_deletion(&*self.storage, || self.remove(name))
    }

    /// Turns segments without live entries into spares. Returns the names of those to delete: they
    /// have another size or key, are still being read, or exceed the limit.
    ///
    /// The new names are durable before a spare can be used. Otherwise a power cut could bring back
    /// the old name while the file already has the header of its next use.
    pub(crate) fn keep(&self, retired: Vec<(Spare, bool)>) -> Result<Vec<String>> {
        let (mut renamed, mut surplus) = (Vec::new(), Vec::new());
        let key = active_key(&*self.storage);
        let is_disk_full = self.storage.reserve().is_some_and(|reserve| reserve.is_disk_full());
        let kept_max = if is_disk_full { self.wanted } else { self.kept_max };
        for (spare, still_read) in retired {
            let is_reusable = !still_read && spare.suits(key);
            let Spare { name, file, remains } = spare;
            let room = self.pool.lock().ready.len() + renamed.len() < kept_max;
            if !is_reusable || !room || !self.fill_up(&*file, &name)? {
                surplus.push(name);
                continue;
            }
            let number = {
                let mut pool = self.pool.lock();
                pool.next_number += 1;
                pool.next_number
            };
            let spare = spare_name(number);
            self.storage.rename(&name, &spare).map_err(|e| Error::io("rename", &name, e))?;
            renamed.push(Spare { name: spare, file, remains });
        }
        if !renamed.is_empty() {
            fs::sync_dir(&*self.storage)?;
            self.pool.lock().ready.extend(renamed);
            // The log may have switched to a new key meanwhile, without seeing these.
            self.remove_outdated(active_key(&*self.storage))?;
        }
        Ok(surplus)
    }

    /// Brings a segment to its full size if it lacks little. Returns whether it has that size.
    fn fill_up(&self, file: &dyn File, name: &str) -> Result<bool> {
        let size = file.size().map_err(|e| Error::io("measure", name, e))?;
        Ok(match self.segment_bytes.checked_sub(size) {
            Some(0) => true,
            // On a full disk this fails, and the file is removed.
            Some(lacking) if lacking <= self.segment_bytes / LACKING_PARTS => {
                // Otherwise the log's thread would sync the zeros.
                file.preallocate(self.segment_bytes).and_then(|()| file.sync_data()).is_ok()
            }
            _ => false,
        })
    }

    fn keep_one_more(&self) -> bool {
        self.pool.lock().ready.len() < self.kept_max
    }

    fn is_full(&self, file: &dyn File, name: &str) -> Result<bool> {
        let size = file.size().map_err(|e| Error::io("measure", name, e))?;
        Ok(size == self.segment_bytes)
    }

    fn remove(&self, name: &str) -> Result<()> {
        self.storage.remove(name).map_err(|e| Error::io("remove", name, e))
    }
}
