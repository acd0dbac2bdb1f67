//! Copies page files to another node, byte by byte.

use super::{PageFile, file_name};
use crate::{
    error::{Error, Result},
    fs::{self, Pace, PacedWriter, SharedStorage, Storage},
};
use std::sync::Arc;

impl PageFile {
    /// Opens a file that an interrupted transfer has left, verifies it and makes it durable.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if it is incomplete, and errors of the operating system.
    pub fn recover(storage: &dyn Storage, number: u64) -> Result<Arc<PageFile>> {
        let file = PageFile::open(storage, number)?;
        file.verify()?;
        file.file.sync_data().map_err(|e| Error::io("sync", &file.name, e))?;
        Ok(file)
    }

    /// Reads bytes of the file from `offset` on into `buf` without verifying them; returns how many
    /// there were. The receiver verifies them.
    ///
    /// # Errors
    /// Errors of the operating system.
    pub fn read_raw(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        fs::read_full_at(&*self.file, &self.name, buf, offset)
    }
}

/// Receives a page file. Dropping an unfinished one removes the file.
pub struct PageReceiver {
    storage: SharedStorage,
    number: u64,
    writer: PacedWriter,
    is_finished: bool,
}

impl PageReceiver {
    /// Creates the page file `number`. Replaces an existing one, which an aborted transfer left.
    ///
    /// # Errors
    /// Errors of the operating system.
    pub fn create(storage: &SharedStorage, number: u64, pace: Pace) -> Result<PageReceiver> {
        super::remove(&**storage, [number])?;
        let name = file_name(number);
        let created = storage.create(&name).map_err(|e| Error::io("create", &name, e))?;
        let writer = PacedWriter::new(created, name, pace);
        Ok(PageReceiver { storage: Arc::clone(storage), number, writer, is_finished: false })
    }

    /// Appends bytes.
    ///
    /// # Errors
    /// Errors of the operating system.
    pub fn append(&mut self, bytes: &[u8]) -> Result<()> {
        self.writer.append(bytes)
    }

    /// Makes the content durable and verifies every page. The file name becomes durable when the
    /// checkpoint that names the file syncs the directory.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the received bytes are not a whole page file, and errors of the
    /// operating system.
    pub fn finish(mut self) -> Result<Arc<PageFile>> {
        self.writer.sync()?;
        let file = PageFile::open(&*self.storage, self.number)?;
        file.verify()?;
        self.is_finished = true;
        Ok(file)
    }
}

impl Drop for PageReceiver {
    fn drop(&mut self) {
        if !self.is_finished {
            // If that fails, the next start removes it, because no checkpoint names it.
            drop(super::remove(&*self.storage, [self.number]));
        }
    }
}
