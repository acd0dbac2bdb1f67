//! Page files hold messages whose log entries are purged.
//!
//! A *page* is an opaque blob, usually of about 256 KiB. A *page file* contains the pages that were
//! written in one round of paging out. It is written once, made durable, and never changed. A
//! checkpoint names the page files that it needs. A file can be removed once a checkpoint that does
//! not name it is durable; after a crash, files that the newest checkpoint does not name are
//! leftovers.
//!
//! ```text
//! header, 32 bytes           before each page, 40 bytes, and at the end of the file
//! offset size                offset size
//!      0    8  "ISTHPAG\0"        0    4  checksum of bytes 4..40
//!      8    4  format version     4    4  "PAGE", or "PEND" at the end
//!     12    4  checksum of all    8    4  length of the content in bytes; 0 at the end
//!              other bytes       12    4  checksum of the content
//!     16    8  number            16    8  offset in the file of this header
//!     24    8  salt              24    8  pages before this
//!                                32    8  salt of the file
//! ```
//!
//! All numbers are little-endian. Checksums are CRC32C. Those of a page are seeded with the number
//! and the random salt of the file and with the offset. So a page of another file or offset does
//! not pass, nor does one from a deleted file whose blocks the file system reused.
//!
//! The end record is written only after a sync of everything before it has returned. So a file with
//! an end record is complete, in whatever order the disk writes, and a page in it that does not
//! read back was damaged by the disk. A file without an end record was never finished or was
//! truncated.
//!
//! An encrypted file (version 2) has every page at the same address, so it can be converted without
//! changing what refers to it. In its page headers, the count of pages is at 16 and the tag at 24.
//! The nonce is the page's offset; there is no associated data. A stamp follows the end record.

mod copy;
mod file;
mod receive;
mod record;
mod salvage;
mod walk;
mod writer;

use std::io;

pub(crate) use self::file::{examine, key_and_size};
pub use self::{
    copy::Replacement,
    file::{PageFile, Throttle},
    receive::PageReceiver,
    record::FILE_HEADER_BYTES,
    writer::PageWriter,
};
use crate::{
    error::{Error, Result},
    fs::{Pace, Storage, pace_deletion},
    threads::rest,
};

/// Where a page is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PageAddress {
    /// The number of the page file.
    pub file: u64,
    /// Offset of the page's header in the file, in bytes.
    pub offset: u64,
    /// Length of the content in bytes.
    pub len: u32,
}

/// How to write a page file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PageOptions {
    /// How often to sync, and how long to rest.
    pub pace: Pace,
}

/// The verified content of a page file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PageFileReport {
    /// The number of the file.
    pub number: u64,
    /// How many pages are whole.
    pub pages: u64,
    /// Size of their content in bytes.
    pub content_bytes: u64,
    /// Size of the file in bytes.
    pub bytes: u64,
}

/// The name of the page file with this number.
#[must_use]
pub fn file_name(number: u64) -> String {
    format!("pages-{number:020}.pag")
}

/// The number in the name of a page file.
pub(crate) fn parse_file_name(name: &str) -> Option<u64> {
    let number = name.strip_prefix("pages-")?.strip_suffix(".pag")?.parse().ok()?;
    (file_name(number) == name).then_some(number)
}

/// The numbers of all page files, ascending, including unfinished ones that a crash left.
///
/// # Errors
/// Errors of the operating system.
pub fn list(storage: &dyn Storage) -> Result<Vec<u64>> {
    let names = storage.list().map_err(|e| Error::io("list", &storage.location(), e))?;
    let mut numbers: Vec<_> = names.iter().filter_map(|name| parse_file_name(name)).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// As [`remove`], with pauses between the files until `is_urgent` returns true.
///
/// # Errors
/// Errors of the operating system. After one from a sync the process should stop.
pub fn remove_paced(
    storage: &dyn Storage,
    files: Vec<u64>,
    is_urgent: impl Fn() -> bool,
) -> Result<()> {
    let mut files = files.into_iter();
    while files.len() > 1 && !is_urgent() {
        rest(pace_deletion(storage, || remove(storage, files.next()))?);
    }
    remove(storage, files)
}

/// Removes page files and ignores missing ones. Pages of open files can still be read. The removal
/// is not durable when this returns. That does no harm: the newest checkpoint does not name a file
/// that reappears.
///
/// # Errors
/// Errors of the operating system; the remaining files are not removed.
pub fn remove(storage: &dyn Storage, files: impl IntoIterator<Item = u64>) -> Result<()> {
    for number in files {
        let name = file_name(number);
        match storage.remove(&name) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => {
                return Err(Error::io("remove", &name, e));
            }
            _ => {}
        }
    }
    Ok(())
}
