//! When the log continues in a new segment, and what happens to the old ones.

use std::sync::Arc;

use super::{
    BLOCK_BYTES, Log, LogId, LogOptions,
    mark::EndMark,
    segment::{SEGMENT_HEADER_BYTES, Segment, SegmentHeader, segment_name},
    spare::{Spare, Spares},
};
use crate::{
    encryption::{ActiveKey, active_key},
    error::{Error, Result},
    fs::{self, SharedStorage},
};

/// A growing segment is left for a spare after this many syncs, so that an idle log takes none.
const GROWING_SYNCS_MIN: u64 = 64;
/// Beside syncs of this many bytes, updating the metadata of a growing segment costs little.
const LARGE_SYNC_BYTES: u64 = 64 << 10;
/// How far a growing segment is zero-filled ahead of its records, in bytes.
const EXTENSION_BYTES: u64 = 256 << 10;
/// An extension costs a sync of its own, which pays only if this many syncs fit into it.
const SYNCS_PER_EXTENSION_MIN: u64 = 16;

/// The sizes of the log's syncs. Zero-filling writes every byte twice, so it is done only for small
/// syncs, which would otherwise spend most of their time on metadata.
#[derive(Debug, Default)]
pub(super) struct SyncPattern {
    unsynced_bytes: u64,
    /// Bytes of the current segment that were written by syncs below [`LARGE_SYNC_BYTES`].
    small_bytes: u64,
    /// Rises with each sync that an extension would pay for, and falls faster with any other.
    score: u64,
}

impl SyncPattern {
    pub(super) fn add_write(&mut self, bytes: u64) {
        self.unsynced_bytes += bytes;
    }

    pub(super) fn add_sync(&mut self) {
        let bytes = std::mem::take(&mut self.unsynced_bytes);
        if bytes < LARGE_SYNC_BYTES {
            self.small_bytes += bytes;
        }
        self.score = if bytes * SYNCS_PER_EXTENSION_MIN <= EXTENSION_BYTES {
            (self.score + 1).min(2 * GROWING_SYNCS_MIN)
        } else {
            self.score.saturating_sub(SYNCS_PER_EXTENSION_MIN)
        };
    }
}

impl Log {
    /// Whether a spare is missing, and small syncs have filled a quarter of the current segment.
    pub(crate) fn spares_wanted(&self) -> bool {
        self.syncs.small_bytes >= self.options.segment_bytes / 4
            && self.spares.ready() < self.options.spares
    }

    /// Zero-fills the next part of a segment that grows by small syncs, so that they write neither
    /// metadata nor the end mark.
    ///
    /// # Errors
    /// A write or sync failed, which ends the log. A full disk is not an error.
    pub fn extend_growing_segment(&mut self) -> Result<()> {
        self.alive()?;
        // With unsynced records, the write error that is ignored below could be theirs.
        let is_due = !self.dirty
            && self.syncs.score >= GROWING_SYNCS_MIN
            && self.size < self.options.segment_bytes.min(self.written + BLOCK_BYTES);
        if !is_due {
            return Ok(());
        }
        let is_disk_full = self.storage.reserve().is_some_and(|reserve| reserve.is_disk_full());
        let result = match (!is_disk_full).then(|| self.write_zeros()) {
            Some(Ok(size)) => {
                (self.size, self.dirty) = (size, true);
                self.sync_all()
            }
            Some(Err(error)) if !error.is_disk_full() => Err(error),
            _ => {
                self.syncs.score = 0;
                Ok(())
            }
        };
        self.guard(result)
    }

    /// Returns the new size of the file.
    fn write_zeros(&self) -> Result<u64> {
        let Segment { name, file, .. } = &*self.current;
        let end = (self.size + EXTENSION_BYTES).next_multiple_of(BLOCK_BYTES);
        let end = end.min(self.options.segment_bytes);
        let mut at = self.size;
        // Block by block: Linux caches a larger write as one unit, and would charge all of it to the
        // process at every small sync.
        while at < end {
            let len = (BLOCK_BYTES - at % BLOCK_BYTES).min(end - at);
            fs::write_all_at(&**file, name, &[0; BLOCK_BYTES as usize][..len as usize], at)?;
            at += len;
        }
        Ok(end)
    }

    /// Continues in a spare, if there is one and the current segment grows by many small syncs.
    ///
    /// # Errors
    /// A write or sync failed, which ends the log.
    pub fn leave_growing_segment(&mut self) -> Result<()> {
        self.alive()?;
        let is_slow = |syncs| syncs >= GROWING_SYNCS_MIN && self.written / syncs < LARGE_SYNC_BYTES;
        if !self.growing_syncs.is_some_and(is_slow) || self.spares.ready() == 0 {
            return Ok(());
        }
        self.discard_unfinished();
        let result = self.sync_all().and_then(|()| self.open_segment(self.last));
        self.guard(result)
    }

    /// Continues in a new segment if the current one does not use the active data key.
    ///
    /// # Errors
    /// A write or sync failed, which ends the log.
    pub fn follow_key(&mut self) -> Result<()> {
        self.alive()?;
        if !self.has_keyring() {
            return Ok(());
        }
        let active = active_key(&*self.storage);
        let is_outdated = |segment: &Arc<Segment>| segment.header.key() != active;
        // Earlier segments go when the log is purged up to the entry before a later one. After a
        // truncation, an idle log would never get there.
        let is_stuck = self.last.index < self.current.header.previous_index
            && self.index.read().segments.iter().any(is_outdated);
        if !is_outdated(&self.current) && !is_stuck {
            return Ok(());
        }
        self.discard_unfinished();
        let result = self.sync_all().and_then(|()| self.open_segment(self.last));
        let result = result.and_then(|()| self.recycle());
        self.guard(result)
    }

    pub(crate) fn has_keyring(&self) -> bool {
        self.storage.keyring().is_some()
    }

    /// Opens a new segment after the current one, which must be synced. `previous` is the last
    /// entry before it.
    pub(super) fn open_segment(&mut self, previous: LogId) -> Result<()> {
        assert!(!self.dirty && self.durable == self.sequence, "the full segment is not synced");
        assert!(self.buffer.is_empty(), "records of the full segment are not written");
        let header = SegmentHeader {
            incarnation: self.current.header.incarnation + 1,
            salt: self.storage.entropy(),
            first_sequence: self.sequence + 1,
            previous_crc: self.crc,
            previous_index: previous.index,
            previous_term: previous.term,
            stamp: None,
        };
        let segment = Arc::new(activate(&self.storage, &self.spares, header)?);
        self.growing_syncs = grows(&segment, &self.options)?.then_some(0);
        self.index.write().segments.push_back(Arc::clone(&segment));
        self.current = segment;
        self.written = SEGMENT_HEADER_BYTES as u64;
        self.sealed = false;
        self.syncs.small_bytes = 0;
        self.mark_segment()
    }

    /// Stores the number and size of the current segment, which must be synced.
    pub(super) fn mark_segment(&mut self) -> Result<()> {
        let Segment { name, file, header, .. } = &*self.current;
        let bytes = file.size().map_err(|e| Error::io("measure", name, e))?;
        self.size = bytes;
        let mark = EndMark { incarnation: header.incarnation, bytes };
        if mark == self.state.saved.mark {
            return Ok(());
        }
        self.state.write_mark(mark)?;
        self.state.sync()
    }

    /// Turns segments without live entries into spares.
    pub(super) fn recycle(&mut self) -> Result<()> {
        // The purge that frees them may not be durable yet.
        self.state.wait()?;
        self.spares.recycle(self.take_retired())
    }

    /// Takes the segments without live entries out of the index, each with whether a reader still
    /// uses it. Such a file must not be written again.
    pub(super) fn take_retired(&self) -> Vec<(Spare, bool)> {
        let taken = self.index.write().take_purged();
        taken.into_iter().map(|old| (Spare::of(&old), Arc::into_inner(old).is_none())).collect()
    }
}

/// Whether the file of a segment was not filled in advance.
pub(super) fn grows(segment: &Segment, options: &LogOptions) -> Result<bool> {
    let size = segment.file.size().map_err(|e| Error::io("measure", &segment.name, e))?;
    Ok(size < options.segment_bytes)
}

/// Turns a spare into the live segment that `header` describes. The header is durable before the
/// file is renamed, and the new name is durable before the first record is written.
pub(super) fn activate(
    storage: &SharedStorage,
    spares: &Spares,
    mut header: SegmentHeader,
) -> Result<Segment> {
    let protection = header.protect(ActiveKey::of(&**storage));
    let spare = spares.take(header.key())?;
    let size = spare.file.size().map_err(|e| Error::io("measure", &spare.name, e))?;
    if size > 0 {
        // The end mark relies on the size, which after a failed sync may exist only in the cache.
        fs::write_all_at(&*spare.file, &spare.name, &[0], size - 1)?;
    }
    fs::write_all_at(&*spare.file, &spare.name, &header.encode(), 0)?;
    spare.file.sync_data().map_err(|e| Error::io("sync", &spare.name, e))?;
    let name = segment_name(header.incarnation);
    storage.rename(&spare.name, &name).map_err(|e| Error::io("rename", &spare.name, e))?;
    fs::sync_dir(&**storage)?;
    Ok(Segment::new(name, spare.file, header, protection))
}
