//! The segment file: a header of 4 KiB, then records.
//!
//! ```text
//! offset size
//!      0    8  magic "ISTHLOG\0"
//!      8    4  format version: 1, or 2 if the segment is encrypted
//!     12    4  consensus group (0: one group)
//!     16    8  incarnation: the number of the segment, which counts up and is never reused
//!     24    8  salt: a random number for each incarnation
//!     32    8  first sequence: that of the first record in this segment
//!     40    4  checksum field of the last record before this segment
//!     48    8  previous index: last index of the log when this segment was opened
//!     56    8  previous term
//!     64   16  reserved for the cluster's id (zeros)
//!     80   68  if it is encrypted, the stamp, with bytes 0..80 as the header
//!   4092    4  checksum of bytes 0..4092
//! ```
//!
//! The header has 4 KiB to itself, so a torn write of a record cannot reach it. It is synced before
//! the file gets the name of a live segment, so a live segment with a bad header is damaged, not
//! torn. It is written after everything before it was synced, so it proves that the previous
//! segment is durable up to the sequence before its own first one.

use std::sync::Arc;

use super::record::checksum;
use crate::{
    encryption::{ActiveKey, FileKind, KeyId, Protection, STAMP_BYTES, Stamp},
    error::{Error, Result},
    fs::{self, File, Storage},
};

/// Size of a segment header in bytes; records begin here.
pub(crate) const SEGMENT_HEADER_BYTES: usize = 4096;

const VERSION_PLAIN: u32 = 1;
const VERSION_ENCRYPTED: u32 = 2;
const STAMP_AT: usize = 80;
const MAGIC: [u8; 8] = *b"ISTHLOG\0";
const CRC_AT: usize = SEGMENT_HEADER_BYTES - 4;

/// The header of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) incarnation: u64,
    pub(crate) salt: u64,
    pub(crate) first_sequence: u64,
    pub(crate) previous_crc: u32,
    pub(crate) previous_index: u64,
    pub(crate) previous_term: u64,
    pub(crate) stamp: Option<Stamp>,
}

/// Why a segment header was not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// The file ends within the header.
    #[error("the file ends within the segment header")]
    Short,
    /// The file does not begin with the magic of a segment.
    #[error("this is not a log segment")]
    Magic,
    /// The header does not match its checksum.
    #[error("the segment header does not match its checksum")]
    Checksum,
    /// The format is of a version this build does not know.
    #[error("the segment has the unknown format version {0}")]
    Version(u32),
}

fn field<const N: usize>(bytes: &[u8; SEGMENT_HEADER_BYTES], at: usize) -> [u8; N] {
    let mut out = [0; N];
    out.copy_from_slice(&bytes[at..at + N]);
    out
}

impl SegmentHeader {
    /// The bytes before the stamp.
    fn fields(&self, version: u32) -> [u8; STAMP_AT] {
        let mut out = [0; STAMP_AT];
        out[..8].copy_from_slice(&MAGIC);
        out[8..12].copy_from_slice(&version.to_le_bytes());
        out[16..24].copy_from_slice(&self.incarnation.to_le_bytes());
        out[24..32].copy_from_slice(&self.salt.to_le_bytes());
        out[32..40].copy_from_slice(&self.first_sequence.to_le_bytes());
        out[40..44].copy_from_slice(&self.previous_crc.to_le_bytes());
        out[48..56].copy_from_slice(&self.previous_index.to_le_bytes());
        out[56..64].copy_from_slice(&self.previous_term.to_le_bytes());
        out
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![0; SEGMENT_HEADER_BYTES];
        let version = if self.stamp.is_some() { VERSION_ENCRYPTED } else { VERSION_PLAIN };
        out[..STAMP_AT].copy_from_slice(&self.fields(version));
        if let Some(stamp) = &self.stamp {
            out[STAMP_AT..][..STAMP_BYTES].copy_from_slice(&stamp.encode());
        }
        let crc = checksum(0, &out[..CRC_AT]);
        out[CRC_AT..].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Adds the stamp of a new segment, if there is a key.
    pub(crate) fn protect(&mut self, key: Option<ActiveKey>) -> Protection {
        let Some(key) = key else { return Protection::Plain };
        let (stamp, key) = key.stamp(FileKind::Segment, &self.fields(VERSION_ENCRYPTED));
        self.stamp = Some(stamp);
        Protection::Encrypted(key)
    }

    /// Finds the key of the existing segment `name`.
    pub(crate) fn protection(&self, storage: &dyn Storage, name: &str) -> Result<Protection> {
        let fields = self.fields(VERSION_ENCRYPTED);
        Protection::open(storage, FileKind::Segment, name, &fields, self.stamp.as_ref())
    }

    /// The data key; `None` if the segment is plain.
    pub(crate) fn key(&self) -> Option<KeyId> {
        self.stamp.map(|stamp| stamp.key)
    }

    /// Reads the header of the segment `name`.
    pub(crate) fn read(file: &dyn File, name: &str) -> Result<Self> {
        let mut bytes = vec![0; SEGMENT_HEADER_BYTES];
        let read = fs::read_full_at(file, name, &mut bytes, 0)?;
        Self::decode(&bytes[..read]).map_err(|e| e.at(name))
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, HeaderError> {
        let bytes: &[u8; SEGMENT_HEADER_BYTES] = bytes.first_chunk().ok_or(HeaderError::Short)?;
        if field(bytes, 0) != MAGIC {
            return Err(HeaderError::Magic);
        }
        // Every version has its checksum at the same offset, so damage is not mistaken for a
        // version.
        if checksum(0, &bytes[..CRC_AT]) != u32::from_le_bytes(field(bytes, CRC_AT)) {
            return Err(HeaderError::Checksum);
        }
        let stamp = match u32::from_le_bytes(field(bytes, 8)) {
            VERSION_PLAIN => None,
            VERSION_ENCRYPTED => {
                Some(Stamp::decode(&bytes[STAMP_AT..]).ok_or(HeaderError::Checksum)?)
            }
            version => return Err(HeaderError::Version(version)),
        };
        Ok(Self {
            incarnation: u64::from_le_bytes(field(bytes, 16)),
            salt: u64::from_le_bytes(field(bytes, 24)),
            first_sequence: u64::from_le_bytes(field(bytes, 32)),
            previous_crc: u32::from_le_bytes(field(bytes, 40)),
            previous_index: u64::from_le_bytes(field(bytes, 48)),
            previous_term: u64::from_le_bytes(field(bytes, 56)),
            stamp,
        })
    }

    /// The seed of the checksums of this incarnation's records.
    pub(crate) fn seed(&self) -> u32 {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&self.incarnation.to_le_bytes());
        bytes[8..].copy_from_slice(&self.salt.to_le_bytes());
        checksum(0, &bytes)
    }
}

impl HeaderError {
    /// The storage error for this header in `file`.
    pub(crate) fn at(self, file: &str) -> Error {
        match self {
            Self::Version(found) => Error::UnknownVersion {
                file: file.to_owned(),
                found: found.to_string(),
                supported: VERSION_ENCRYPTED,
            },
            other => Error::corrupt(file, 0, other.to_string()),
        }
    }
}

/// A live segment.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) name: String,
    pub(crate) file: Arc<dyn File>,
    pub(crate) header: SegmentHeader,
    pub(crate) seed: u32,
    pub(crate) protection: Protection,
}

impl Segment {
    pub(crate) fn new(
        name: String,
        file: Arc<dyn File>,
        header: SegmentHeader,
        protection: Protection,
    ) -> Self {
        Self { name, file, header, seed: header.seed(), protection }
    }
}

/// The name of a live segment.
pub(crate) fn segment_name(incarnation: u64) -> String {
    format!("log-{incarnation:016x}.seg")
}

/// The incarnation in the name of a live segment.
pub(crate) fn parse_segment_name(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("log-")?.strip_suffix(".seg")?;
    let incarnation = u64::from_str_radix(digits, 16).ok()?;
    (segment_name(incarnation) == name).then_some(incarnation)
}
