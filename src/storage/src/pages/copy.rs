//! Copies of page files: for another node, for a backup, and under another key.
//!
//! A copy has the number, the salt and the page addresses of its original, whatever its key.

use std::{io, sync::Arc};

use super::{
    PageFile, PageWriter,
    file::read_record,
    record::{FILE_HEADER_BYTES, RECORD_BYTES, Record, RecordKind},
    walk::read_content,
};
use crate::{
    encryption::active_key,
    error::{Error, Result},
    fs::{self, Pace, PacedWriter, SharedStorage, Storage},
};

/// How much is copied at once, in bytes.
const COPY_BYTES: usize = 1 << 20;
/// How much is sent at once, in bytes.
const SEND_BYTES: usize = 256 << 10;

/// A durable copy of a page file under the active key. Dropping it removes it.
#[derive(Debug)]
pub struct Replacement {
    writer: PageWriter,
    file: Arc<PageFile>,
}

impl Replacement {
    /// Replaces the original, durably. Whoever has that open can still read it.
    ///
    /// # Errors
    /// Errors of the operating system. After a crash, either of the two files is there.
    pub fn install(self) -> Result<Arc<PageFile>> {
        self.writer.put_in_place()?;
        Ok(self.file)
    }
}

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

    /// How many bytes [`PageFile::send`] sends.
    #[must_use]
    pub fn sent_bytes(&self) -> u64 {
        self.end + RECORD_BYTES as u64
    }

    /// The first bytes that [`PageFile::send`] sends. They identify the file.
    #[must_use]
    pub fn sent_header(&self) -> [u8; FILE_HEADER_BYTES] {
        self.header.plain().encode()
    }

    /// Passes the plain form of the file to `out`, in pieces, for a [`super::PageReceiver`]. So the
    /// receiver needs no key of this node.
    ///
    /// # Errors
    /// Those of `out`, and of reading the file.
    pub fn send(&self, out: &mut dyn FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        let mut out = |bytes: &[u8]| {
            let sent = bytes.chunks(SEND_BYTES).try_for_each(&mut *out);
            sent.map_err(|e| Error::io("send", &self.name, e))
        };
        if !self.header.is_encrypted {
            return self.each_piece(SEND_BYTES, &mut out).map_err(io::Error::other);
        }
        let header = self.header.plain();
        let mut send = || {
            out(&header.encode())?;
            self.each_page(|offset, pages, content| {
                out(&Record::page(&header, offset, pages, content).encode(&header, offset))?;
                out(content)
            })?;
            out(&Record::end(self.pages).encode(&header, self.end))
        };
        send().map_err(io::Error::other)
    }

    /// Copies the file into another directory, under that directory's active key. The content is
    /// durable when this returns, the name once that directory is synced. The caller verifies the copy.
    ///
    /// # Errors
    /// [`Error::Corrupt`], and errors of the operating system; the caller removes a partial copy.
    pub fn copy_to(&self, target: &SharedStorage, pace: Pace) -> Result<()> {
        if self.key() != active_key(&**target) {
            return self.convert(target, self.name.clone(), pace, &|| false)?.finish().map(drop);
        }
        let created = target.create(&self.name).map_err(|e| Error::io("create", &self.name, e))?;
        let mut writer = PacedWriter::new(created, self.name.clone(), pace);
        self.each_piece(COPY_BYTES, &mut |piece| writer.append(piece))?;
        writer.sync()
    }

    /// Writes the file again under the active key of `storage`, which is its own directory.
    ///
    /// # Errors
    /// [`Error::Stopped`] once `is_stopped`, [`Error::Corrupt`], and errors of the operating system.
    pub fn rewrite(
        &self,
        storage: &SharedStorage,
        pace: Pace,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<Replacement> {
        let temporary = fs::temporary_name(&self.name);
        // Left if an earlier attempt could not remove it.
        drop(storage.remove(&temporary));
        let mut writer = self.convert(storage, temporary, pace, is_stopped)?;
        Ok(Replacement { file: writer.complete()?, writer })
    }

    fn convert(
        &self,
        target: &SharedStorage,
        name: String,
        pace: Pace,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<PageWriter> {
        let mut writer =
            PageWriter::create_as(target, name, self.number(), Some(self.salt()), pace)?;
        self.each_page(|_, _, content| {
            if is_stopped() { Err(Error::Stopped) } else { writer.append(content).map(drop) }
        })?;
        Ok(writer)
    }

    /// Shows the offset, the number and the verified content of each page.
    fn each_page(&self, mut visit: impl FnMut(u64, u64, &[u8]) -> Result<()>) -> Result<()> {
        let Self { file, name, header, protection, end, .. } = self;
        protection.check_unlocked(name)?;
        let (mut at, mut pages) = (FILE_HEADER_BYTES as u64, 0);
        while at < *end {
            let next = |page: &Record| at + RECORD_BYTES as u64 + u64::from(page.len);
            let page = read_record(&**file, name, header, at)?;
            let Some(page) = page.filter(|p| p.kind == RecordKind::Page && next(p) <= *end) else {
                let reason = "the header of a page does not match its checksum or offset";
                return Err(Error::corrupt(name, at, reason));
            };
            visit(at, pages, &read_content(&**file, name, header, protection.key(), at, &page)?)?;
            (at, pages) = (next(&page), pages + 1);
        }
        Ok(())
    }

    /// Shows the bytes of the file as they are.
    fn each_piece(&self, bytes: usize, visit: &mut dyn FnMut(&[u8]) -> Result<()>) -> Result<()> {
        let mut piece = vec![0; bytes];
        let mut offset = 0;
        while offset < self.bytes() {
            let left = usize::try_from(self.bytes() - offset).unwrap_or(bytes);
            let piece = &mut piece[..left.min(bytes)];
            let read = fs::read_full_at(&*self.file, &self.name, piece, offset)?;
            offset += read as u64;
            if read < piece.len() {
                let reason = "the file became shorter while it was copied";
                return Err(Error::corrupt(&self.name, offset, reason));
            }
            visit(piece)?;
        }
        Ok(())
    }
}
