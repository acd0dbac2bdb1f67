//! Writes and deletes large files without delaying the log, which syncs to the same disk.

use std::{sync::Arc, time::Duration};

use super::{File, Storage, sync_dir, write_all_at};
use crate::{
    error::{Error, Result},
    threads::{Stopwatch, rest},
};

const DELETION_PAUSE_MAX: Duration = Duration::from_millis(250);
/// Deletions are not paced within this many bytes of a full disk.
const SHORT_BYTES: u64 = 1 << 30;
/// Smaller pieces are collected, because each write also checks the free disk space.
const BUFFER_BYTES: u64 = 64 << 10;

/// Runs `delete` and makes it durable. Returns how long to pause before the next deletion.
///
/// A file system frees and discards blocks with its next journal commit. Without a sync after each
/// file, one sync of the log would pay for all of them.
pub(crate) fn pace_deletion(
    storage: &dyn Storage,
    delete: impl FnOnce() -> Result<()>,
) -> Result<Duration> {
    let begun = Stopwatch::start();
    delete()?;
    sync_dir(storage)?;
    let is_short = storage.reserve().is_some_and(|reserve| {
        let options = reserve.options();
        reserve.available_bytes() < options.bytes + options.headroom_bytes + SHORT_BYTES
    });
    Ok(if is_short { Duration::ZERO } else { (begun.elapsed() * 2).min(DELETION_PAUSE_MAX) })
}

/// Limits how fast a large file is written, so that the log's syncs do not wait long.
///
/// A sync writes everything that the kernel still holds in one burst, and a sync of the log waits
/// until that is finished. So the file is synced every few MiB, with pauses in between.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pace {
    /// Syncs after this many bytes; 4 MiB by default. 0 means 1.
    pub sync_bytes: u64,
    /// How long to pause after each sync, in percent of the time that writing and syncing took; 100
    /// by default. 0 writes as fast as the disk allows.
    pub rest_percent: u32,
}

impl Default for Pace {
    fn default() -> Self {
        Self { sync_bytes: 4 << 20, rest_percent: 100 }
    }
}

/// Appends to a file at a [`Pace`].
#[derive(Debug)]
pub(crate) struct PacedWriter {
    file: Arc<dyn File>,
    name: String,
    pace: Pace,
    offset: u64,
    /// Bytes that follow `offset`, and are not written yet.
    buffered: Vec<u8>,
    /// Bytes written since the last sync.
    unsynced: u64,
    /// How long writing them took.
    busy: Duration,
}

impl PacedWriter {
    /// Starts at the beginning of the new file `file`.
    pub(crate) fn new(file: Arc<dyn File>, name: String, pace: Pace) -> Self {
        Self {
            file,
            name,
            pace,
            offset: 0,
            buffered: Vec::new(),
            unsynced: 0,
            busy: Duration::ZERO,
        }
    }

    /// The file.
    pub(crate) fn file(&self) -> &Arc<dyn File> {
        &self.file
    }

    /// The name of the file.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The offset of the next byte.
    pub(crate) fn offset(&self) -> u64 {
        self.offset + self.buffered.len() as u64
    }

    /// Writes `bytes`, with syncs and pauses in between if there are many.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<()> {
        self.flush()?;
        self.write(bytes)
    }

    /// The same, but a small piece may be written only by a later call.
    pub(crate) fn append_buffered(&mut self, bytes: &[u8]) -> Result<()> {
        let limit = BUFFER_BYTES.min(self.pace.sync_bytes);
        if bytes.len() as u64 >= limit {
            return self.append(bytes);
        }
        self.buffered.extend_from_slice(bytes);
        if self.buffered.len() as u64 >= limit { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<()> {
        let mut buffered = std::mem::take(&mut self.buffered);
        self.write(&buffered)?;
        buffered.clear();
        self.buffered = buffered;
        Ok(())
    }

    fn write(&mut self, mut bytes: &[u8]) -> Result<()> {
        let limit = self.pace.sync_bytes.max(1);
        while !bytes.is_empty() {
            let room = usize::try_from(limit - self.unsynced).unwrap_or(usize::MAX);
            let (piece, left) = bytes.split_at(room.min(bytes.len()));
            let begun = Stopwatch::start();
            write_all_at(&*self.file, &self.name, piece, self.offset)?;
            self.offset += piece.len() as u64;
            self.unsynced += piece.len() as u64;
            bytes = left;
            let is_due = self.unsynced >= limit;
            if is_due {
                self.sync()?;
            }
            self.busy += begun.elapsed();
            if is_due {
                rest(self.busy * self.pace.rest_percent / 100);
                self.busy = Duration::ZERO;
            }
        }
        Ok(())
    }

    /// Makes everything appended so far durable.
    pub(crate) fn sync(&mut self) -> Result<()> {
        self.flush()?;
        self.file.sync_data().map_err(|e| Error::io("sync", &self.name, e))?;
        self.unsynced = 0;
        Ok(())
    }
}
