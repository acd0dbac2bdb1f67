//! The log: checksummed entries in segment files, and what recovery does after a crash.
//!
//! # Terms
//!
//! - *Record*: a unit in a segment file. It holds an entry, a truncation or a seal, and its header
//!   has a checksum of its own.
//! - *Index*: the number that consensus gives an entry. A truncation frees it for another entry.
//! - *Sequence*: the number of a record. It counts up over all segments and is never used twice
//!   among live records. Durability is therefore tracked by sequence, not by index.
//! - *Seal*: a record which says that everything before it is durable. It is written when the log
//!   becomes idle and at a clean shutdown.
//! - *Torn write*: a record of which a power cut left only a part on the disk.
//! - *D*: the highest sequence that is known to have been durable.
//!
//! # Example: a power cut
//!
//! 1. Records 1 and 2 are written and synced, and their publishers get confirms.
//! 2. Records 3, 4 and 5 are written. Each header states that sequence 2 is durable. The power
//!    fails before the next sync returns, so nobody got a confirm for them.
//! 3. The disk had written some sectors, in its own order. At the restart the segment holds:
//!
//!    ```text
//!    record       1      2      3      4      5
//!    on the disk  whole  whole  whole  torn   whole
//!    states D >=  0      0      2      -      2
//!    ```
//! 4. Recovery reads whole records from the beginning and stops after record 3. D is 2, so
//!    everything that was confirmed is there: record 4 is a torn write.
//! 5. Recovery drops record 4 and also record 5, whose predecessor is missing. It keeps record 3
//!    and syncs it again before anybody relies on it.
//! 6. The log continues with sequence 4 in a new segment.
//!
//! If the disk had damaged record 2 instead, recovery would stop after record 1. That is below D:
//! a confirmed entry is missing. The log then does not open. It names file and offset, and changes
//! nothing.
//!
//! # How D is known
//!
//! D is the highest sequence that any of these states:
//!
//! 1. the header of every whole record in the last segment, also after the first damaged one: the
//!    last sequence that was durable when the record was written;
//! 2. a seal, in the same field, after a sync of everything before it;
//! 3. the header of a segment: it is written only after all earlier records were synced, and holds
//!    the checksum of the last one;
//! 4. the state file, whenever it is saved. It also has the committed and the purged index.
//!
//! Record headers after a damaged record can be trusted: their checksums are seeded with a random
//! salt of this use of the file. Neither a record from an earlier use nor a payload that looks like
//! a record passes.
//!
//! One case remains: if the disk damages records of the very last sync and nothing was written
//! after them, they look like a torn write. The next group of records ends this window, or the seal
//! of an idle log. In a cluster another node sends such entries again.
//!
//! A deleted or truncated last segment takes its headers with it. The [`EndMark`] detects that.
//!
//! # Where recovery continues
//!
//! Recovery never appends after a dropped tail. It opens a new segment whose header names the
//! sequence and the checksum of the last record that counts; whatever follows that record is
//! ignored from then on. The log continues in the same segment only after a clean shutdown.
//!
//! After a failed sync, data may read back from the page cache although it never reached the disk.
//! So recovery first writes everything above D again, unchanged and in place, and syncs it; then it
//! saves the state file and syncs the directory.
//!
//! # Truncation and purge
//!
//! A truncation appends a record that voids the entries from an index on, so a crash cannot do more
//! harm to it than to any append. A purge first saves the purged id in the state file, and then
//! turns segments without live entries into spares. The [writer](crate::LogWriter) leaves both to
//! another thread.

mod entry;
mod examine;
mod index;
mod mark;
pub mod quarantine;
mod read;
mod record;
mod recovery;
mod rollover;
mod salvage;
mod scan;
mod segment;
mod spare;
mod state;

use std::{sync::Arc, time::Duration};

use parking_lot::RwLock;

use self::{
    index::{Index, Placed},
    mark::EndMark,
    record::{ENCRYPTION_BYTES, HEADER_BYTES, HeaderBytes, RecordHeader, checksum, record_bytes},
    rollover::SyncPattern,
    segment::SEGMENT_HEADER_BYTES,
    spare::Spare,
    state::{DeferredSave, StateFile},
};
use crate::{
    error::{Error, Result},
    fs::{self, Lock, SharedStorage},
    threads::{Stopwatch, Threads},
};

pub use self::{
    entry::{AppendEntry, ENTRY_BYTES_MAX, EntryMeta, LogEntry, LogId, LogOptions},
    read::LogReader,
    recovery::{Cut, Extent, Recovered},
    salvage::SalvagedLog,
    segment::HeaderError,
    spare::Spares,
    state::HardState,
};
pub(crate) use self::{
    examine::examine,
    record::RecordKind,
    scan::scan_segment,
    segment::{Segment, SegmentHeader, parse_segment_name},
    spare::is_spare_name,
    state::{STATE_NAME, Saved},
};

/// The buffer is written out when it reaches this, in bytes.
const WRITE_BYTES: usize = 1 << 20;
/// The block size of common file systems, in bytes.
const BLOCK_BYTES: u64 = 4096;
/// A buffer up to this size is always kept, in bytes.
const BUFFER_KEPT_BYTES: usize = 8 << 20;
/// One up to this size is kept while large entries keep coming: the page faults of a new buffer
/// would delay everybody's confirms.
const LARGE_BUFFER_KEPT_BYTES: usize = 64 << 20;
const LARGE_BUFFER_KEPT_FOR: Duration = Duration::from_secs(5);

/// The disk work of a purge. The save must be durable before the segments are recycled.
pub(crate) struct Purge {
    pub(crate) save: DeferredSave,
    pub(crate) retired: Vec<(Spare, bool)>,
}

/// The log of one node, open for writing. It holds the lock of the data directory.
///
/// Entries are buffered, then written, then synced. They can be read once they are written, and are
/// durable once [`Log::sync`] has returned.
pub struct Log {
    storage: SharedStorage,
    options: LogOptions,
    index: Arc<RwLock<Index>>,
    spares: Spares,
    state: StateFile,
    current: Arc<Segment>,
    /// Where the buffer will be written in the current segment.
    written: u64,
    /// How often the current segment was synced, if it grows with its records.
    growing_syncs: Option<u64>,
    /// The synced size of the current segment's file.
    size: u64,
    syncs: SyncPattern,
    /// Time since the last write that needed a large buffer.
    large_write: Option<Stopwatch>,
    /// Records not yet written.
    buffer: Vec<u8>,
    /// Where the unfinished entry begins in the buffer.
    open_at: Option<usize>,
    /// The entries in the buffer.
    placed: Vec<Placed>,
    /// The last entry, even if it is still in the buffer.
    last: LogId,
    /// Sequence of the last record, even if it is still in the buffer.
    sequence: u64,
    /// Checksum of the last record.
    crc: u32,
    /// Last sequence known to be durable.
    durable: u64,
    /// Last index known to be durable.
    durable_index: u64,
    /// The saved vote, with the newest known committed index.
    hard: HardState,
    /// Whether something was written since the last sync.
    dirty: bool,
    /// Whether the last record is a seal.
    sealed: bool,
    /// The error that ended the log; every later call returns it.
    poison: Option<Error>,
    _lock: Box<dyn Lock>,
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Log")
            .field("last", &self.last)
            .field("sequence", &self.sequence)
            .field("durable", &self.durable)
            .field("segment", &self.current.name)
            .field("poison", &self.poison)
            .finish_non_exhaustive()
    }
}

impl Log {
    /// Opens the log of a data directory, recovering what is there, or creates one in an empty
    /// directory.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if something that was durable is missing or damaged,
    /// [`Error::UnknownVersion`] for the data of another release, [`Error::Locked`] if another
    /// process uses the directory, and errors of the operating system.
    pub fn open(storage: SharedStorage, options: LogOptions) -> Result<(Self, Recovered)> {
        recovery::open(storage, options)
    }

    /// A reader for any thread.
    #[must_use]
    pub fn reader(&self) -> LogReader {
        LogReader { index: Arc::clone(&self.index) }
    }

    /// Makes spare segments, also on another thread.
    #[must_use]
    pub fn spares(&self) -> Spares {
        self.spares.clone()
    }

    /// Makes one spare segment if there are fewer than wanted. Returns whether it made one.
    ///
    /// # Errors
    /// Errors of the operating system; the log is unchanged.
    pub fn prepare_spare(&self) -> Result<bool> {
        self.spares.prepare()
    }

    /// The last entry, even if it is still in the buffer.
    #[must_use]
    pub fn last_log_id(&self) -> LogId {
        self.last
    }

    /// The last entry that was purged.
    #[must_use]
    pub fn last_purged(&self) -> LogId {
        self.state.saved.purged
    }

    /// The last index known to be durable.
    #[must_use]
    pub fn durable_index(&self) -> u64 {
        self.durable_index
    }

    /// The hard state as last saved.
    #[must_use]
    pub fn hard_state(&self) -> HardState {
        self.hard
    }

    /// Appends entries and writes them, without syncing.
    ///
    /// # Errors
    /// [`Error::Misuse`] if the index or term of an entry does not follow the one before it.
    /// Otherwise the write failed, which ends the log.
    pub fn append(&mut self, entries: &[AppendEntry<'_>]) -> Result<()> {
        for entry in entries {
            let buffer = self.begin();
            for piece in entry.payload {
                buffer.extend_from_slice(piece);
            }
            self.finish(entry.meta)?;
        }
        self.flush()
    }

    /// Begins an entry and returns the buffer. Append the payload to it and change nothing else,
    /// then call [`Log::finish`]. Beginning another entry discards an unfinished one.
    pub fn begin(&mut self) -> &mut Vec<u8> {
        self.discard_unfinished();
        let at = self.buffer.len();
        self.open_at = Some(at);
        self.buffer.resize(at + HEADER_BYTES, 0);
        &mut self.buffer
    }

    /// Finishes the entry that was begun. It is written with the buffer, by [`Log::flush`] at the
    /// latest.
    ///
    /// # Errors
    /// [`Error::Misuse`] if the entry does not follow the last one or is too large; then it is
    /// discarded. Otherwise a write failed, which ends the log.
    pub fn finish(&mut self, meta: EntryMeta) -> Result<()> {
        self.alive()?;
        let Some(start) = self.open_at.take() else {
            return Err(Error::misuse("finish() was called without begin()"));
        };
        assert!(self.buffer.len() >= start + HEADER_BYTES, "the caller shortened the log's buffer");
        let payload_len = self.buffer.len() - start - HEADER_BYTES;
        let follows = meta.index == self.last.index + 1 && meta.term >= self.last.term;
        if !follows || payload_len > self.options.entry_bytes_max {
            self.buffer.truncate(start);
            return Err(Error::misuse(if follows {
                format!(
                    "entry {} has {payload_len} bytes; the limit is {}",
                    meta.index, self.options.entry_bytes_max
                )
            } else {
                format!(
                    "entry {} of term {} cannot follow entry {} of term {}",
                    meta.index, meta.term, self.last.index, self.last.term
                )
            }));
        }
        let result = self.finish_record(start, RecordKind::Entry, meta);
        self.guard(result)
    }

    /// Writes the buffer without syncing; its entries can be read then.
    ///
    /// # Errors
    /// The write failed, which ends the log.
    pub fn flush(&mut self) -> Result<()> {
        self.alive()?;
        let result = self.write_buffer();
        self.guard(result)
    }

    /// Writes and syncs everything appended so far. Returns the last index, which is durable now.
    ///
    /// # Errors
    /// The write or sync failed, which ends the log. Nothing appended since the last successful
    /// sync may be reported durable.
    pub fn sync(&mut self) -> Result<u64> {
        self.alive()?;
        let result = self.sync_all();
        self.guard(result)?;
        Ok(self.durable_index)
    }

    /// Writes a seal, unless the log already ends with one. Call it when the log becomes idle:
    /// after it, damage to the last entries can no longer be mistaken for a torn write.
    ///
    /// # Errors
    /// The write or sync failed, which ends the log.
    pub fn seal(&mut self) -> Result<()> {
        self.alive()?;
        self.large_write = None;
        let result = self.write_seal(RecordKind::IdleSeal);
        self.trim_buffer();
        self.guard(result)
    }

    /// Removes the entries from `index` on; the next one to append has that index. This is durable
    /// after the next sync.
    ///
    /// # Errors
    /// [`Error::Misuse`] if the entry is purged or committed. Otherwise the write failed, which
    /// ends the log.
    pub fn truncate_from(&mut self, index: u64) -> Result<()> {
        self.alive()?;
        if index > self.last.index {
            return Ok(());
        }
        if index <= self.last_purged().index || index <= self.hard.committed {
            return Err(Error::misuse(format!(
                "cannot truncate from entry {index}: entries up to {} are committed or purged",
                self.hard.committed.max(self.last_purged().index)
            )));
        }
        let result = self.write_truncation(index);
        self.guard(result)
    }

    /// Removes the entries up to `id`, whose effects are in a checkpoint, and recycles segments
    /// that hold nothing else. If `id` is after the last entry, as when a snapshot of another node
    /// was installed, the log is empty and the next entry follows `id`. Durable when this returns.
    ///
    /// # Errors
    /// A write or sync failed, which ends the log.
    pub fn purge_to(&mut self, id: LogId) -> Result<()> {
        self.alive()?;
        if id.index <= self.last_purged().index {
            return Ok(());
        }
        let result = self.purge(id);
        self.guard(result)
    }

    /// As [`Log::purge_to`], but returns the disk work if appends do not depend on it. Until that is
    /// done, a crash brings the entries back.
    pub(crate) fn begin_purge(&mut self, id: LogId, threads: &Threads) -> Result<Option<Purge>> {
        self.alive()?;
        let is_own_entry = self.index.read().term_of(id.index) == Some(id.term);
        if !is_own_entry || id.index > self.durable_index || id.index <= self.last_purged().index {
            return self.purge_to(id).map(|()| None);
        }
        self.note_committed(id.index);
        let save = self.state.defer_save(self.state_with(id), threads);
        let save = self.guard(save)?;
        self.index.write().purge(id);
        Ok(Some(Purge { save, retired: self.take_retired() }))
    }

    /// Saves the hard state. Vote and term are durable when this returns. If they are not new, this
    /// only does what [`Log::note_committed`] does.
    ///
    /// # Errors
    /// [`Error::Misuse`] for an earlier term or a second vote in the same term. Otherwise a write
    /// or sync failed, which ends the log.
    pub fn save_hard_state(&mut self, hard: HardState) -> Result<()> {
        self.alive()?;
        let old = self.hard;
        // Within a term the vote may change only to the node that a quorum elected.
        let second_vote = hard.term == old.term
            && old.voted_for.is_some()
            && hard.voted_for != old.voted_for
            && !hard.vote_committed;
        if hard.term < old.term || second_vote {
            return Err(Error::misuse(format!("cannot save the vote {hard:?} after {old:?}")));
        }
        self.hard = HardState { committed: hard.committed.max(old.committed), ..hard };
        if hard.same_vote(&old) {
            return Ok(());
        }
        let result = self.save_state(self.last_purged());
        self.guard(result)
    }

    /// Notes that the entries up to `index` are committed. The first record that is added after
    /// they are durable carries that.
    pub fn note_committed(&mut self, index: u64) {
        self.hard.committed = self.hard.committed.max(index);
    }

    /// Closes the log cleanly: syncs everything, writes a seal and unlocks the directory.
    ///
    /// # Errors
    /// A write or sync failed. Entries that were reported durable before still are.
    pub fn close(mut self) -> Result<()> {
        self.alive()?;
        self.write_seal(RecordKind::CleanSeal)?;
        self.save_state(self.last_purged())
    }

    fn alive(&self) -> Result<()> {
        self.poison.clone().map_or(Ok(()), Err)
    }

    /// Ends the log after a failed operation: the state of its files is unknown then.
    fn guard<T>(&mut self, result: Result<T>) -> Result<T> {
        if let Err(e) = &result
            && !e.is_harmless()
        {
            self.poison = Some(e.clone());
        }
        result
    }

    /// Adds header, checksums and padding to the record at `start` of the buffer, which already has
    /// its payload. Opens another segment first if it does not fit.
    fn finish_record(
        &mut self,
        mut start: usize,
        record: RecordKind,
        meta: EntryMeta,
    ) -> Result<()> {
        let text_len = self.buffer.len() - start - HEADER_BYTES;
        let stored_len =
            |segment: &Segment| text_len + segment.header.stamp.map_or(0, |_| ENCRYPTION_BYTES);
        let end = self.written + (start + record_bytes(stored_len(&self.current))) as u64;
        let is_first = self.written + start as u64 == SEGMENT_HEADER_BYTES as u64;
        if end > self.options.segment_bytes && !is_first {
            // Writes the records before this one, which stays in the buffer.
            self.open_at = Some(start);
            self.sync_all()?;
            self.open_at = None;
            let record_so_far = std::mem::take(&mut self.buffer);
            self.open_segment(self.last)?;
            self.buffer = record_so_far;
            start = 0;
        }
        let payload_len = stored_len(&self.current);
        self.buffer.resize(start + HEADER_BYTES + payload_len, 0);
        let payload_len = u32::try_from(payload_len).expect("ENTRY_BYTES_MAX is below 4 GiB");
        let (header, payload) = self.buffer[start..].split_at_mut(HEADER_BYTES);
        let header: &mut HeaderBytes =
            header.try_into().expect("the slice was split at the size of a header");
        let mut fields = RecordHeader {
            record,
            kind: meta.kind,
            payload_len,
            payload_crc: 0,
            previous_crc: self.crc,
            group: meta.group,
            sequence: self.sequence + 1,
            durable: self.durable,
            index: meta.index,
            term: meta.term,
            committed: self.hard.committed.min(self.durable_index),
        };
        assert!(fields.durable < fields.sequence, "an unwritten record counts as durable");
        if let Some(key) = self.current.protection.key() {
            fields.encrypt(key, payload);
        }
        fields.payload_crc = checksum(self.current.seed, payload);
        self.crc = fields.encode(self.current.seed, header);
        self.sequence = fields.sequence;
        self.buffer.resize(start + record_bytes(payload_len as usize), 0);
        self.sealed = matches!(record, RecordKind::IdleSeal | RecordKind::CleanSeal);
        if record == RecordKind::Entry {
            self.last = LogId { term: meta.term, index: meta.index };
            let offset = self.written + start as u64;
            self.placed.push(Placed { id: self.last, offset });
        }
        if self.buffer.len() >= WRITE_BYTES { self.write_buffer() } else { Ok(()) }
    }

    /// Adds a record without payload.
    fn write_control(&mut self, record: RecordKind, index: u64) -> Result<()> {
        self.discard_unfinished();
        let start = self.buffer.len();
        self.buffer.resize(start + HEADER_BYTES, 0);
        self.finish_record(start, record, EntryMeta { index, ..EntryMeta::default() })
    }

    fn discard_unfinished(&mut self) {
        if let Some(at) = self.open_at.take() {
            self.buffer.truncate(at);
        }
    }

    fn write_buffer(&mut self) -> Result<()> {
        let end = self.open_at.unwrap_or(self.buffer.len());
        if end == 0 {
            return Ok(());
        }
        let padding = self.padding_bytes();
        self.buffer.resize(self.buffer.len() + padding, 0);
        let (segment, padded) = (&self.current, &self.buffer[..end + padding]);
        fs::write_all_at(&*segment.file, &segment.name, padded, self.written)?;
        self.dirty = true;
        self.written += end as u64;
        // From here on readers see the entries, a whole buffer under one lock.
        self.index.write().publish(segment, &self.placed);
        self.placed.clear();
        self.buffer.drain(..end + padding);
        if self.open_at.is_some() {
            self.open_at = Some(0);
        }
        self.syncs.add_write(end as u64);
        if end > BUFFER_KEPT_BYTES / 2 {
            self.large_write = Some(Stopwatch::start());
        }
        self.trim_buffer();
        Ok(())
    }

    fn trim_buffer(&mut self) {
        self.large_write.take_if(|since| since.elapsed() > LARGE_BUFFER_KEPT_FOR);
        let kept = self.large_write.map_or(BUFFER_KEPT_BYTES, |_| LARGE_BUFFER_KEPT_BYTES);
        if self.buffer.is_empty() && self.buffer.capacity() > kept {
            self.buffer = Vec::new();
        }
    }

    /// How many zeros follow the buffer, so that its write ends with a whole block. The next
    /// records overwrite them.
    ///
    /// Before the kernel changes a part of a block that is not in the page cache, it reads that
    /// block from the disk. Spares are not in the cache after a reboot, or if memory is short.
    fn padding_bytes(&self) -> usize {
        // An unfinished entry is in the place that the zeros would take.
        if self.open_at.is_some() {
            return 0;
        }
        let end = self.written + self.buffer.len() as u64;
        // There is nothing to read after the end of the file.
        let padded = end.next_multiple_of(BLOCK_BYTES).min(self.size);
        usize::try_from(padded.saturating_sub(end)).expect("it is less than a block")
    }

    fn sync_all(&mut self) -> Result<()> {
        self.write_buffer()?;
        if self.dirty {
            let segment = &self.current;
            let begun = Stopwatch::start();
            segment.file.sync_data().map_err(|e| Error::io("sync", &segment.name, e))?;
            self.dirty = false;
            self.growing_syncs = self.growing_syncs.map(|syncs| syncs + 1);
            self.size = self.size.max(self.written);
            self.syncs.add_sync();
            self.spares.note_log_sync(begun.elapsed());
        }
        if self.size > self.state.saved.mark.bytes && !self.state.is_busy()? {
            // The file has grown. Syncing the mark too would double the commit latency.
            let incarnation = self.current.header.incarnation;
            self.state.write_mark(EndMark { incarnation, bytes: self.size })?;
        }
        self.durable = self.sequence;
        self.durable_index = self.last.index;
        Ok(())
    }

    fn write_seal(&mut self, kind: RecordKind) -> Result<()> {
        // The end mark must not stay behind in an idle log.
        self.state.wait()?;
        self.sync_all()?;
        // The header of an empty segment already says what a seal would. With a seal in it, every
        // restart of an idle node would leave another segment.
        let is_empty = self.written == SEGMENT_HEADER_BYTES as u64;
        if (self.sealed || is_empty) && kind == RecordKind::IdleSeal {
            return Ok(());
        }
        self.write_control(kind, self.last.index)?;
        self.sync_all()
    }

    fn write_truncation(&mut self, index: u64) -> Result<()> {
        self.write_buffer()?;
        let term = self.index.read().term_of(index - 1);
        let term = term.ok_or_else(|| Error::misuse("no entry is left before the truncation"))?;
        self.write_control(RecordKind::Truncate, index)?;
        self.write_buffer()?;
        let previous = LogId { term, index: index - 1 };
        self.index.write().truncate(index, previous);
        self.last = previous;
        self.durable_index = self.durable_index.min(previous.index);
        Ok(())
    }

    fn purge(&mut self, id: LogId) -> Result<()> {
        self.sync_all()?;
        self.hard.committed = self.hard.committed.max(id.index);
        self.save_state(id)?;
        self.index.write().purge(id);
        if id.index > self.last.index {
            // Only the header of a segment can record a gap in the indexes.
            self.last = id;
            self.durable_index = id.index;
            self.open_segment(id)?;
        }
        self.recycle()
    }

    fn save_state(&mut self, purged: LogId) -> Result<()> {
        let saved = self.state_with(purged);
        self.state.save(saved)
    }

    fn state_with(&self, purged: LogId) -> Saved {
        // An entry may be committed by a majority without this node. The stored index must not be
        // beyond what this node has after a power cut, so it is clamped to what is durable here.
        let committed = self.hard.committed.min(self.durable_index.max(purged.index));
        let hard = HardState { committed, ..self.hard };
        let has_vote_floor = self.state.saved.has_vote_floor
            && !matches!(quarantine::vote_floor(&*self.storage), Ok(None));
        Saved { hard, purged, durable: self.durable, has_vote_floor, mark: self.state.saved.mark }
    }
}
