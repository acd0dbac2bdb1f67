//! Writes page files.

use std::sync::Arc;

use super::{
    PageAddress, PageFile, PageOptions, file_name,
    record::{FileHeader, Record},
};
use crate::{
    encryption::{ActiveKey, FileKey, FileKind, Protection, Stamp, position},
    error::{Error, Result},
    fs::{self, Pace, PacedWriter, SharedStorage},
};

/// Writes one page file. Dropping an unfinished one removes the file.
pub struct PageWriter {
    storage: SharedStorage,
    writer: PacedWriter,
    header: FileHeader,
    key: Option<(Stamp, FileKey)>,
    /// Where pages are encrypted.
    buffer: Vec<u8>,
    pages: u64,
    /// The first error; every later call returns it.
    failed: Option<Error>,
    finished: bool,
}

impl std::fmt::Debug for PageWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PageWriter")
            .field("file", &self.writer.name())
            .field("pages", &self.pages)
            .field("bytes", &self.bytes())
            .field("failed", &self.failed)
            .finish_non_exhaustive()
    }
}

impl PageWriter {
    /// Creates the page file with the unused number `file`.
    ///
    /// # Errors
    /// Errors of the operating system, also if the file exists already.
    pub fn create(storage: &SharedStorage, file: u64, options: PageOptions) -> Result<Self> {
        Self::create_as(storage, file_name(file), file, None, options.pace)
    }

    /// Creates the page file `number` under `name`. A copy has the `salt` of its original.
    pub(super) fn create_as(
        storage: &SharedStorage,
        name: String,
        number: u64,
        salt: Option<u64>,
        pace: Pace,
    ) -> Result<Self> {
        let created = storage.create(&name).map_err(|e| Error::io("create", &name, e))?;
        let (salt, key) = (salt.unwrap_or_else(|| storage.entropy()), ActiveKey::of(&**storage));
        let header = FileHeader { number, salt, is_encrypted: key.is_some() };
        let mut writer = Self {
            storage: Arc::clone(storage),
            writer: PacedWriter::new(created, name, pace),
            header,
            key: key.map(|key| key.stamp(FileKind::Pages, &header.encode())),
            buffer: Vec::new(),
            pages: 0,
            failed: None,
            finished: false,
        };
        writer.writer.append(&header.encode())?;
        Ok(writer)
    }

    /// Appends a page. It is durable only after [`PageWriter::finish`] has returned.
    ///
    /// # Errors
    /// [`Error::Misuse`] for content of 4 GiB or more; then nothing is written and the writer can
    /// be used further. After an error of the operating system the writer can only be dropped.
    /// After [`Error::Io`] from a sync, unless the disk was full, the process should stop.
    pub fn append(&mut self, content: &[u8]) -> Result<PageAddress> {
        let len = u32::try_from(content.len()).map_err(|_| {
            Error::misuse(format!("a page has {} bytes; the limit is 4 GiB", content.len()))
        })?;
        let offset = self.writer.offset();
        // After a failure the offset, which is the nonce, may not have moved.
        self.attempt(|_| Ok(()))?;
        let mut buffer = std::mem::take(&mut self.buffer);
        let (stored, tag) = match &self.key {
            Some((_, key)) => {
                content.clone_into(&mut buffer);
                let tag = key.encrypt(position(offset), &[], &mut buffer);
                (&buffer[..], tag)
            }
            None => (content, Default::default()),
        };
        let record = Record { tag, ..Record::page(&self.header, offset, self.pages, stored) };
        let head = record.encode(&self.header, offset);
        self.attempt(|writer| {
            writer.append_buffered(&head)?;
            writer.append_buffered(stored)
        })?;
        self.buffer = buffer;
        self.pages += 1;
        Ok(PageAddress { file: self.header.number, offset, len })
    }

    /// Size of the file so far in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.writer.offset()
    }

    /// Finishes the file. Its name and content are durable when this returns.
    ///
    /// # Errors
    /// As [`PageWriter::append`]; the file is removed.
    pub fn finish(mut self) -> Result<Arc<PageFile>> {
        let file = self.complete()?;
        fs::sync_dir(&*self.storage)?;
        self.finished = true;
        Ok(file)
    }

    /// Makes the content durable. Dropping the writer still removes the file.
    pub(super) fn complete(&mut self) -> Result<Arc<PageFile>> {
        // All pages are durable before the end record is written, so it proves that they are.
        self.attempt(PacedWriter::sync)?;
        let end = self.writer.offset();
        let mut trailer = Record::end(self.pages).encode(&self.header, end).to_vec();
        let (stamp, key) = self.key.take().unzip();
        trailer.extend(stamp.iter().flat_map(Stamp::encode));
        self.attempt(|writer| {
            writer.append(&trailer)?;
            writer.sync()
        })?;
        Ok(Arc::new(PageFile {
            file: Arc::clone(self.writer.file()),
            name: file_name(self.header.number),
            header: self.header,
            protection: key.map_or(Protection::Plain, Protection::Encrypted),
            end,
            pages: self.pages,
        }))
    }

    /// Gives a completed temporary file the name of the page file, durably.
    pub(super) fn put_in_place(mut self) -> Result<()> {
        fs::put_in_place(&*self.storage, &file_name(self.header.number))?;
        self.finished = true;
        Ok(())
    }

    fn attempt(&mut self, write: impl FnOnce(&mut PacedWriter) -> Result<()>) -> Result<()> {
        if let Some(e) = &self.failed {
            return Err(e.clone());
        }
        let result = write(&mut self.writer);
        if let Err(e) = &result {
            self.failed = Some(e.clone());
        }
        result
    }
}

impl Drop for PageWriter {
    fn drop(&mut self) {
        if !self.finished {
            // If that fails too, the next start removes it, because no checkpoint names it.
            drop(self.storage.remove(self.writer.name()));
        }
    }
}
