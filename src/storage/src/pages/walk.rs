//! Verifies all pages of a file and continues after damage.

use std::ops::ControlFlow;

use super::{
    PageFileReport,
    file::read_record,
    record::{FILE_HEADER_BYTES, FileHeader, RECORD_BYTES, Record, RecordKind},
};
use crate::{
    encryption::{FileKey, TAG_BYTES, position, tampered},
    error::{Error, Result},
    fs::{self, File},
};

/// How much is read at once, in bytes: pages may be too large to hold in memory.
const CHUNK_BYTES: usize = 1 << 20;

/// Verifies the pages between the file header and `end`. The report counts the whole pages; the
/// second value is the number of all pages. After damaged content it continues with the next page,
/// after a damaged page header with the next valid one. With `key` it authenticates them too.
pub(super) fn walk(
    file: &dyn File,
    name: &str,
    header: &FileHeader,
    key: Option<&FileKey>,
    end: u64,
    on_damage: &mut dyn FnMut(Error) -> ControlFlow<()>,
) -> (PageFileReport, u64) {
    let mut report = PageFileReport { number: header.number, ..PageFileReport::default() };
    let mut seen = 0;
    let mut at = FILE_HEADER_BYTES as u64;
    while at < end {
        let content = at + RECORD_BYTES as u64;
        let found = read_record(file, name, header, at);
        let place = found.map(|record| {
            let page = record.filter(|record| record.kind == RecordKind::Page)?;
            let behind = content.checked_add(u64::from(page.len)).filter(|&b| b <= end)?;
            Some((page, behind))
        });
        let (damage, next) = match place {
            Ok(Some((page, behind))) => {
                let checked = if page.pages == seen {
                    match key {
                        Some(_) => read_content(file, name, header, key, at, &page).map(drop),
                        None => check_content(file, name, header, at, &page),
                    }
                } else {
                    let reason = format!("found page {} instead of page {seen}", page.pages);
                    Err(Error::corrupt(name, at, reason))
                };
                seen = page.pages.saturating_add(1);
                if checked.is_ok() {
                    report.pages += 1;
                    report.content_bytes += u64::from(page.len);
                }
                (checked.err(), Ok(Some(behind)))
            }
            Ok(None) => {
                let reason = "the header of a page does not match its checksum or offset";
                let next = search(file, name, header, at + 1, end);
                // The next header states how many pages were before it.
                if let Ok(Some(next)) = next
                    && let Ok(Some(record)) = read_record(file, name, header, next)
                {
                    seen = record.pages;
                }
                (Some(Error::corrupt(name, at, reason)), next)
            }
            Err(error) => (None, Err(error)),
        };
        if let Some(error) = damage
            && on_damage(error).is_break()
        {
            break;
        }
        match next {
            Ok(Some(next)) => at = next,
            Ok(None) => break,
            Err(error) => {
                // Nothing follows that a break could skip.
                let _ = on_damage(error);
                break;
            }
        }
    }
    (report, seen)
}

/// Reads and verifies the content of the page at `at`, which must end within the file.
pub(super) fn read_content(
    file: &dyn File,
    name: &str,
    header: &FileHeader,
    key: Option<&FileKey>,
    at: u64,
    page: &Record,
) -> Result<Vec<u8>> {
    let len = page.len as usize;
    let mut bytes = vec![0; len + key.map_or(0, |_| TAG_BYTES)];
    let read = fs::read_full_at(file, name, &mut bytes[..len], at + RECORD_BYTES as u64)?;
    let Some(key) = key else {
        let is_whole = read == len && header.checksum(at, &bytes) == page.content_crc;
        return is_whole.then_some(bytes).ok_or_else(|| mismatch(name, at));
    };
    bytes[len..].copy_from_slice(&page.tag);
    if read < len || key.decrypt(position(at), &[], &mut bytes).is_none() {
        // The tag finds all that the checksum does, which only tells damage from tampering.
        check_content(file, name, header, at, page)?;
        return Err(tampered(name, at, "a page"));
    }
    bytes.truncate(len);
    Ok(bytes)
}

fn check_content(
    file: &dyn File,
    name: &str,
    header: &FileHeader,
    at: u64,
    page: &Record,
) -> Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES.min(page.len as usize)];
    let mut crc = header.seed(at);
    let mut offset = at + RECORD_BYTES as u64;
    let mut left = page.len as usize;
    while left > 0 {
        let piece = &mut buffer[..left.min(CHUNK_BYTES)];
        if fs::read_full_at(file, name, piece, offset)? < piece.len() {
            return Err(Error::corrupt(name, at, "the file ends within a page"));
        }
        crc = crc32c::crc32c_append(crc, piece);
        offset += piece.len() as u64;
        left -= piece.len();
    }
    if crc != page.content_crc {
        return Err(mismatch(name, at));
    }
    Ok(())
}

pub(super) fn mismatch(name: &str, at: u64) -> Error {
    Error::corrupt(name, at, "a page does not match its checksum")
}

/// The offset of the first page header at `from` or later.
pub(super) fn search(
    file: &dyn File,
    name: &str,
    header: &FileHeader,
    from: u64,
    end: u64,
) -> Result<Option<u64>> {
    let mut buffer = vec![0; CHUNK_BYTES];
    let mut at = from;
    while at + RECORD_BYTES as u64 <= end {
        let read = fs::read_full_at(file, name, &mut buffer, at)?;
        if let Some(within) = Record::search(&buffer[..read], header, at) {
            return Ok(Some(at + within as u64).filter(|&found| found < end));
        }
        if read < CHUNK_BYTES {
            break;
        }
        // The pieces overlap, because a header may cross their boundary.
        at += (CHUNK_BYTES - RECORD_BYTES + 1) as u64;
    }
    Ok(None)
}
