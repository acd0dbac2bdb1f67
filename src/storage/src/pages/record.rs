//! The headers in a page file: of the file, of each page, and of its end.

use std::ops::ControlFlow;

use crate::{encryption::TAG_BYTES, error::Error};

/// Size of the file header in bytes; the first page follows it.
pub const FILE_HEADER_BYTES: usize = 32;
/// Size of a page header in bytes. The end record is a page header without content.
pub(super) const RECORD_BYTES: usize = 40;

const MAGIC: [u8; 8] = *b"ISTHPAG\0";
const VERSION_PLAIN: u32 = 1;
const VERSION_ENCRYPTED: u32 = 2;
const PAGE: [u8; 4] = *b"PAGE";
const END: [u8; 4] = *b"PEND";

/// The header of a page file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileHeader {
    pub(super) number: u64,
    pub(super) salt: u64,
    pub(super) is_encrypted: bool,
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let mut out = [0; N];
    out.copy_from_slice(&bytes[at..at + N]);
    out
}

impl FileHeader {
    pub(super) fn encode(&self) -> [u8; FILE_HEADER_BYTES] {
        let mut out = [0; FILE_HEADER_BYTES];
        out[..8].copy_from_slice(&MAGIC);
        let version = if self.is_encrypted { VERSION_ENCRYPTED } else { VERSION_PLAIN };
        out[8..12].copy_from_slice(&version.to_le_bytes());
        out[16..24].copy_from_slice(&self.number.to_le_bytes());
        out[24..32].copy_from_slice(&self.salt.to_le_bytes());
        let crc = header_crc(&out);
        out[12..16].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Decodes the header of the file with this name and number.
    pub(super) fn decode(
        bytes: &[u8; FILE_HEADER_BYTES],
        name: &str,
        number: u64,
    ) -> Result<Self, Error> {
        if field(bytes, 0) != MAGIC {
            return Err(Error::corrupt(name, 0, "this is not a page file"));
        }
        if field(bytes, 12) != header_crc(bytes).to_le_bytes() {
            return Err(Error::corrupt(name, 0, "the header does not match its checksum"));
        }
        let version = u32::from_le_bytes(field(bytes, 8));
        if ![VERSION_PLAIN, VERSION_ENCRYPTED].contains(&version) {
            let found = version.to_string();
            return Err(Error::UnknownVersion {
                file: name.to_owned(),
                found,
                supported: VERSION_ENCRYPTED,
            });
        }
        let header = Self {
            number: u64::from_le_bytes(field(bytes, 16)),
            salt: u64::from_le_bytes(field(bytes, 24)),
            is_encrypted: version == VERSION_ENCRYPTED,
        };
        if header.number != number {
            return Err(Error::corrupt(
                name,
                16,
                "the number differs from the one in the file name",
            ));
        }
        Ok(header)
    }

    /// The header of the same file without encryption.
    pub(super) fn plain(self) -> Self {
        Self { is_encrypted: false, ..self }
    }

    /// The checksum of the content of the page at `offset`.
    pub(super) fn checksum(&self, offset: u64, content: &[u8]) -> u32 {
        crc32c::crc32c_append(self.seed(offset), content)
    }

    /// The checksum seed for data at `offset`.
    pub(super) fn seed(&self, offset: u64) -> u32 {
        let place = [self.number, self.salt, offset].map(u64::to_le_bytes);
        crc32c::crc32c(place.as_flattened())
    }
}

fn header_crc(header: &[u8; FILE_HEADER_BYTES]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&header[..12]), &header[16..])
}

/// What a record is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RecordKind {
    Page,
    End,
}

/// The header of a page, or the end record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) kind: RecordKind,
    /// Length of the content in bytes.
    pub(super) len: u32,
    pub(super) content_crc: u32,
    /// Pages in the file before this.
    pub(super) pages: u64,
    /// Zeros, except for an encrypted page.
    pub(super) tag: [u8; TAG_BYTES],
}

impl Record {
    /// The header of the page at `offset`, which has so many `pages` before it. `stored` is its
    /// content as the file has it, and is less than 4 GiB.
    pub(super) fn page(header: &FileHeader, offset: u64, pages: u64, stored: &[u8]) -> Self {
        let (len, content_crc) = (stored.len() as u32, header.checksum(offset, stored));
        Self { kind: RecordKind::Page, len, content_crc, pages, tag: [0; TAG_BYTES] }
    }

    /// The end of a file with so many pages.
    pub(super) fn end(pages: u64) -> Self {
        Self { kind: RecordKind::End, len: 0, content_crc: 0, pages, tag: [0; TAG_BYTES] }
    }

    pub(super) fn encode(&self, header: &FileHeader, offset: u64) -> [u8; RECORD_BYTES] {
        let mut out = [0; RECORD_BYTES];
        out[4..8].copy_from_slice(match self.kind {
            RecordKind::Page => &PAGE,
            RecordKind::End => &END,
        });
        out[8..12].copy_from_slice(&self.len.to_le_bytes());
        out[12..16].copy_from_slice(&self.content_crc.to_le_bytes());
        if header.is_encrypted {
            out[16..24].copy_from_slice(&self.pages.to_le_bytes());
            out[24..40].copy_from_slice(&self.tag);
        } else {
            out[16..24].copy_from_slice(&offset.to_le_bytes());
            out[24..32].copy_from_slice(&self.pages.to_le_bytes());
            out[32..40].copy_from_slice(&header.salt.to_le_bytes());
        }
        let crc = crc32c::crc32c_append(header.seed(offset), &out[4..]);
        out[..4].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Decodes the record at `offset`, if it belongs to this file and offset.
    pub(super) fn decode(
        bytes: &[u8; RECORD_BYTES],
        header: &FileHeader,
        offset: u64,
    ) -> Option<Self> {
        // The cheap comparisons first: a search for records tries every byte.
        let kind = match field(bytes, 4) {
            PAGE => RecordKind::Page,
            END => RecordKind::End,
            _ => return None,
        };
        let in_place = header.is_encrypted
            || (field(bytes, 16) == offset.to_le_bytes()
                && field(bytes, 32) == header.salt.to_le_bytes());
        let crc = u32::from_le_bytes(field(bytes, 0));
        if !in_place || crc32c::crc32c_append(header.seed(offset), &bytes[4..]) != crc {
            return None;
        }
        let (pages, tag) = match header.is_encrypted {
            true => (field(bytes, 16), field(bytes, 24)),
            false => (field(bytes, 24), [0; TAG_BYTES]),
        };
        Some(Self {
            kind,
            len: u32::from_le_bytes(field(bytes, 8)),
            content_crc: u32::from_le_bytes(field(bytes, 12)),
            pages: u64::from_le_bytes(pages),
            tag,
        })
    }

    /// Finds the first page header in `bytes`, which begin at `offset` of the file.
    pub(super) fn search(bytes: &[u8], header: &FileHeader, offset: u64) -> Option<usize> {
        let found = bytes.windows(RECORD_BYTES).enumerate().try_for_each(|(at, window)| {
            let record = window
                .first_chunk()
                .and_then(|window| Self::decode(window, header, offset + at as u64));
            match record {
                Some(record) if record.kind == RecordKind::Page => ControlFlow::Break(at),
                _ => ControlFlow::Continue(()),
            }
        });
        found.break_value()
    }
}
