//! Receives page files from another node. They arrive in plain form.

use std::sync::Arc;

use super::{
    PageFile, PageWriter, file_name,
    record::{FILE_HEADER_BYTES, FileHeader, RECORD_BYTES, Record, RecordKind},
    walk::mismatch,
};
use crate::{
    encryption::active_key,
    error::{Error, Result},
    fs::{Pace, PacedWriter, SharedStorage},
};

/// Receives a page file. Dropping an unfinished one removes the file.
pub struct PageReceiver {
    storage: SharedStorage,
    number: u64,
    sink: Sink,
    is_finished: bool,
}

enum Sink {
    /// The bytes are stored as they arrive.
    Plain(PacedWriter),
    Encrypting(Box<Encrypting>),
}

impl PageReceiver {
    /// Creates the page file `number`. Replaces an existing one, which an aborted transfer left.
    ///
    /// # Errors
    /// Errors of the operating system.
    pub fn create(storage: &SharedStorage, number: u64, pace: Pace) -> Result<PageReceiver> {
        super::remove(&**storage, [number])?;
        let name = file_name(number);
        let sink = if active_key(&**storage).is_some() {
            let (pending, file, pages, has_ended) = (Vec::new(), None, 0, false);
            Sink::Encrypting(Box::new(Encrypting { name, pace, pending, file, pages, has_ended }))
        } else {
            let created = storage.create(&name).map_err(|e| Error::io("create", &name, e))?;
            Sink::Plain(PacedWriter::new(created, name, pace))
        };
        Ok(PageReceiver { storage: Arc::clone(storage), number, sink, is_finished: false })
    }

    /// Appends bytes.
    ///
    /// # Errors
    /// As [`PageReceiver::finish`].
    pub fn append(&mut self, bytes: &[u8]) -> Result<()> {
        match &mut self.sink {
            Sink::Plain(writer) => writer.append(bytes),
            Sink::Encrypting(sink) => sink.append(&self.storage, self.number, bytes),
        }
    }

    /// Makes the content durable and verifies every page. The file name becomes durable when the
    /// checkpoint that names the file syncs the directory.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the received bytes are not a whole page file, and errors of the
    /// operating system.
    pub fn finish(mut self) -> Result<Arc<PageFile>> {
        let file = match &mut self.sink {
            Sink::Plain(writer) => {
                writer.sync()?;
                PageFile::open(&*self.storage, self.number)?
            }
            Sink::Encrypting(sink) => sink.finish()?,
        };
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

/// Collects each page in memory, so that no plain byte reaches the disk.
struct Encrypting {
    name: String,
    pace: Pace,
    /// What has arrived of the next part.
    pending: Vec<u8>,
    /// The sender's header and the file, once the header has arrived.
    file: Option<(FileHeader, PageWriter)>,
    pages: u64,
    has_ended: bool,
}

impl Encrypting {
    fn append(&mut self, storage: &SharedStorage, number: u64, bytes: &[u8]) -> Result<()> {
        let mut pending = std::mem::take(&mut self.pending);
        pending.extend_from_slice(bytes);
        let mut taken = 0;
        while let Some(len) = self.take(storage, number, &pending[taken..])? {
            taken += len;
        }
        pending.drain(..taken);
        self.pending = pending;
        Ok(())
    }

    /// Handles the part at the beginning of `bytes` and returns its size; `None` if it is incomplete.
    fn take(
        &mut self,
        storage: &SharedStorage,
        number: u64,
        bytes: &[u8],
    ) -> Result<Option<usize>> {
        let name = &self.name;
        let Some((header, writer)) = &mut self.file else {
            let Some(header) = bytes.first_chunk() else { return Ok(None) };
            let header = FileHeader::decode(header, name, number)?;
            if header.is_encrypted {
                return Err(Error::corrupt(name, 0, "the file was sent with another node's key"));
            }
            let salt = Some(header.salt);
            let writer = PageWriter::create_as(storage, name.clone(), number, salt, self.pace)?;
            self.file = Some((header, writer));
            return Ok(Some(FILE_HEADER_BYTES));
        };
        let at = writer.bytes();
        if self.has_ended && !bytes.is_empty() {
            return Err(Error::corrupt(name, at, "other data follows the end of the file"));
        }
        let Some((record, rest)) = bytes.split_first_chunk() else { return Ok(None) };
        let Some(record) = Record::decode(record, header, at).filter(|r| r.pages == self.pages)
        else {
            let reason = "the header of a page does not match its checksum or offset";
            return Err(Error::corrupt(name, at, reason));
        };
        if record.kind == RecordKind::End {
            self.has_ended = true;
            return Ok(Some(RECORD_BYTES));
        }
        let Some(content) = rest.get(..record.len as usize) else { return Ok(None) };
        if header.checksum(at, content) != record.content_crc {
            return Err(mismatch(name, at));
        }
        writer.append(content)?;
        self.pages += 1;
        Ok(Some(RECORD_BYTES + content.len()))
    }

    fn finish(&mut self) -> Result<Arc<PageFile>> {
        match self.file.take() {
            Some((_, writer)) if self.has_ended => writer.finish(),
            file => {
                let at = file.map_or(0, |(_, writer)| writer.bytes());
                Err(Error::corrupt(&self.name, at, "the file does not end with an end record"))
            }
        }
    }
}
