//! Reads page files.

use std::{
    fmt, io,
    ops::ControlFlow,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use super::{
    PageAddress, PageFileReport, file_name,
    record::{FILE_HEADER_BYTES, FileHeader, RECORD_BYTES, Record, RecordKind},
    walk::{read_content, walk},
};
use crate::{
    encryption::{FileKind, KeyId, Protection, STAMP_BYTES, Stamp},
    error::{Error, Result},
    fs::{self, File, Storage},
};

/// An open page file, which any thread can read. It can be read even after it was removed.
#[derive(Debug)]
pub struct PageFile {
    pub(super) file: Arc<dyn File>,
    pub(super) name: String,
    pub(super) header: FileHeader,
    pub(super) protection: Protection,
    /// Offset of the end record, which follows the last page.
    pub(super) end: u64,
    /// Pages in the file.
    pub(super) pages: u64,
}

impl PageFile {
    /// Opens the page file `file` and verifies its header and end record. Each page is verified
    /// when it is read.
    ///
    /// # Errors
    /// [`Error::Corrupt`] with file and offset, [`Error::UnknownVersion`], and errors of the
    /// operating system.
    pub fn open(storage: &dyn Storage, file: u64) -> Result<Arc<Self>> {
        open_header(storage, file)?.finished(storage).map(Arc::new)
    }

    /// The number of the file.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.header.number
    }

    /// The name of the file, for messages.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Size of the file in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.end + trailer_bytes(&self.header)
    }

    /// Its data key; `None` if it is plain.
    #[must_use]
    pub fn key(&self) -> Option<KeyId> {
        self.protection.key_id()
    }

    /// Size of the content of its pages in bytes.
    #[must_use]
    pub fn content_bytes(&self) -> u64 {
        self.end.saturating_sub(FILE_HEADER_BYTES as u64 + self.pages * RECORD_BYTES as u64)
    }

    /// A random number that only copies of this file share.
    #[must_use]
    pub fn salt(&self) -> u64 {
        self.header.salt
    }

    /// How many pages it holds.
    #[must_use]
    pub fn pages(&self) -> u64 {
        self.pages
    }

    /// Reads the content of a page.
    ///
    /// # Errors
    /// [`Error::Corrupt`] with file and offset if the page is damaged or the address is wrong,
    /// [`Error::Misuse`] for the address of a page in another file, and errors of the operating
    /// system.
    pub fn read(&self, at: PageAddress) -> Result<Vec<u8>> {
        if at.file != self.number() {
            let reason = format!("the page belongs to page file {}, not to {}", at.file, self.name);
            return Err(Error::misuse(reason));
        }
        self.protection.check_unlocked(&self.name)?;
        let damaged = |reason: &str| Err(Error::corrupt(&self.name, at.offset, reason));
        // The address was stored and may be damaged: check it before allocating memory for it.
        let content = at.offset.checked_add(RECORD_BYTES as u64);
        let behind = content.and_then(|content| content.checked_add(u64::from(at.len)));
        if behind.is_none_or(|behind| behind > self.end) {
            return damaged("the expected page would reach beyond the end of the file");
        }
        let record = read_record(&*self.file, &self.name, &self.header, at.offset)?;
        let Some(record) = record.filter(|record| record.kind == RecordKind::Page) else {
            return damaged("the header of a page does not match its checksum or offset");
        };
        if record.len != at.len {
            let reason = format!("the page has {} bytes instead of {}", record.len, at.len);
            return damaged(&reason);
        }
        read_content(
            &*self.file,
            &self.name,
            &self.header,
            self.protection.key(),
            at.offset,
            &record,
        )
    }

    /// Reads and verifies every page in order.
    ///
    /// # Errors
    /// The first [`Error::Corrupt`], and errors of the operating system.
    pub fn verify(&self) -> Result<PageFileReport> {
        let mut first = None;
        let report = self.check(|error| {
            first = Some(error);
            ControlFlow::Break(())
        });
        first.map_or(Ok(report), Err)
    }

    /// As [`PageFile::verify`], but slowed down by `throttle`, for a broker that is serving
    /// clients. Returns `None` if `throttle` stopped it.
    ///
    /// # Errors
    /// As [`PageFile::verify`].
    pub fn verify_at(&self, throttle: &Throttle<'_>) -> Result<Option<PageFileReport>> {
        let file = ThrottledFile { file: &*self.file, throttle, is_over: AtomicBool::new(false) };
        let mut first = None;
        let report = self.check_in(&file, |error| {
            first = Some(error);
            ControlFlow::Break(())
        });
        match first {
            _ if file.is_over.load(Ordering::Relaxed) => Ok(None),
            Some(error) => Err(error),
            None => Ok(Some(report)),
        }
    }

    /// Reads and verifies every page and calls `on_damage` for each error until it breaks. The
    /// report counts the whole pages.
    pub fn check(&self, on_damage: impl FnMut(Error) -> ControlFlow<()>) -> PageFileReport {
        self.check_in(&*self.file, on_damage)
    }

    fn check_in(
        &self,
        file: &dyn File,
        mut on_damage: impl FnMut(Error) -> ControlFlow<()>,
    ) -> PageFileReport {
        let mut clean = true;
        let (report, seen) =
            walk(file, &self.name, &self.header, self.protection.key(), self.end, &mut |error| {
                clean = false;
                on_damage(error)
            });
        // With damaged pages the counts may differ anyway.
        if clean && seen != self.pages {
            let reason = format!("the file has {seen} pages, but its end states {}", self.pages);
            // Nothing follows that a break could skip.
            let _ = on_damage(Error::corrupt(&self.name, self.end, reason));
        }
        PageFileReport { bytes: self.bytes(), ..report }
    }
}

/// Called before each read with its size in bytes: waits to slow the reader down, or breaks to stop
/// it.
pub type Throttle<'a> = dyn Fn(u64) -> ControlFlow<()> + Sync + 'a;

/// A file that is read only as fast as its throttle allows.
struct ThrottledFile<'a> {
    file: &'a dyn File,
    throttle: &'a Throttle<'a>,
    /// Whether the throttle has stopped the reader.
    is_over: AtomicBool,
}

impl fmt::Debug for ThrottledFile<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.fmt(f)
    }
}

impl File for ThrottledFile<'_> {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        if (self.throttle)(buf.len() as u64).is_break() {
            self.is_over.store(true, Ordering::Relaxed);
        }
        if self.is_over.load(Ordering::Relaxed) {
            return Err(io::Error::other("reading was stopped"));
        }
        self.file.read_at(buf, offset)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        self.file.write_at(buf, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        self.file.preallocate(len)
    }
}

/// A page file with a valid header.
pub(super) struct Opened {
    pub(super) file: Arc<dyn File>,
    pub(super) name: String,
    pub(super) header: FileHeader,
    pub(super) size: u64,
}

fn open_header(storage: &dyn Storage, number: u64) -> Result<Opened> {
    let name = file_name(number);
    let file = storage.open(&name).map_err(|e| Error::io("open", &name, e))?;
    let size = file.size().map_err(|e| Error::io("measure", &name, e))?;
    let mut bytes = [0; FILE_HEADER_BYTES];
    if fs::read_full_at(&*file, &name, &mut bytes, 0)? < FILE_HEADER_BYTES {
        return Err(Error::corrupt(&name, size, "the file ends within its header"));
    }
    let header = FileHeader::decode(&bytes, &name, number)?;
    Ok(Opened { file, name, header, size })
}

/// The size of what follows the last page.
fn trailer_bytes(header: &FileHeader) -> u64 {
    (RECORD_BYTES + if header.is_encrypted { STAMP_BYTES } else { 0 }) as u64
}

impl Opened {
    /// Reads the end record and the stamp. Returns the offset of the former, and the count of pages.
    fn trailer(&self) -> Result<(u64, u64, Option<Stamp>)> {
        let Self { file, name, header, size } = self;
        let end = size.checked_sub(trailer_bytes(header));
        let Some(end) = end.filter(|end| *end >= FILE_HEADER_BYTES as u64) else {
            return Err(Error::corrupt(name, *size, "the file ends after its header"));
        };
        let record = read_record(&**file, name, header, end)?;
        let Some(record) = record.filter(|r| r.kind == RecordKind::End && r.len == 0) else {
            return Err(Error::corrupt(
                name,
                end,
                "the file does not end with an end record: it was truncated or never finished, or \
                 other data follows its end",
            ));
        };
        if !header.is_encrypted {
            return Ok((end, record.pages, None));
        }
        let mut stamp = [0; STAMP_BYTES];
        fs::read_full_at(&**file, name, &mut stamp, end + RECORD_BYTES as u64)?;
        let damaged =
            || Error::corrupt(name, end, "the end of the file does not match its checksum");
        Ok((end, record.pages, Some(Stamp::decode(&stamp).ok_or_else(damaged)?)))
    }

    pub(super) fn finished(self, storage: &dyn Storage) -> Result<PageFile> {
        let (end, pages, stamp) = self.trailer()?;
        let Self { file, name, header, .. } = self;
        let protection =
            Protection::open(storage, FileKind::Pages, &name, &header.encode(), stamp.as_ref())?;
        Ok(PageFile { file, name, header, protection, end, pages })
    }
}

/// The data key of a finished page file, unless it is plain, and the size of the file.
pub(crate) fn key_and_size(storage: &dyn Storage, number: u64) -> Result<(Option<KeyId>, u64)> {
    let opened = open_header(storage, number)?;
    let (_, _, stamp) = opened.trailer()?;
    Ok((stamp.map(|stamp| stamp.key), opened.size))
}

/// Reads a page file, finished or not, and calls `on_damage` for each error. With `content` it
/// verifies the pages too. The report counts the whole pages that were read.
pub(crate) fn examine(
    storage: &dyn Storage,
    number: u64,
    content: bool,
    on_damage: &mut dyn FnMut(Error),
) -> PageFileReport {
    let nothing = PageFileReport { number, ..PageFileReport::default() };
    let (file, name, header, size) = match open_header(storage, number) {
        Ok(Opened { file, name, header, size }) => (file, name, header, size),
        Err(error) => {
            on_damage(error);
            return nothing;
        }
    };
    let opened = Opened { file: Arc::clone(&file), name: name.clone(), header, size };
    match opened.finished(storage) {
        Ok(file) if content => file.check(|error| {
            on_damage(error);
            ControlFlow::Continue(())
        }),
        Ok(file) => PageFileReport { pages: file.pages, bytes: size, ..nothing },
        Err(error) => {
            on_damage(error);
            if !content {
                return PageFileReport { bytes: size, ..nothing };
            }
            // The missing end record has been reported already.
            let end = size.saturating_sub(trailer_bytes(&header));
            let mut tell = |error: Error| {
                if !matches!(error, Error::Corrupt { offset, .. } if offset == end) {
                    on_damage(error);
                }
                ControlFlow::Continue(())
            };
            let (report, _) = walk(&*file, &name, &header, None, size, &mut tell);
            PageFileReport { bytes: size, ..report }
        }
    }
}

/// The record at `offset`, if there is a valid one.
pub(super) fn read_record(
    file: &dyn File,
    name: &str,
    header: &FileHeader,
    offset: u64,
) -> Result<Option<Record>> {
    let mut bytes = [0; RECORD_BYTES];
    let read = fs::read_full_at(file, name, &mut bytes, offset)?;
    Ok((read == RECORD_BYTES).then(|| Record::decode(&bytes, header, offset)).flatten())
}
