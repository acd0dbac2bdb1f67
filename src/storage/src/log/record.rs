//! The record: a header of 64 bytes, the payload, zeros up to a multiple of eight bytes.
//!
//! ```text
//! offset size
//!      0    4  checksum of bytes 4..64
//!      4    2  magic
//!      6    1  kind of record: 1 entry, 2 truncation, 3 idle seal, 4 clean seal
//!      7    1  kind of entry, the caller's business
//!      8    4  length of the payload in bytes
//!     12    4  checksum of the payload
//!     16    4  checksum field of the previous record (of the segment header for the first)
//!     20    4  consensus group
//!     24    8  sequence: one more than that of the previous record, over all segments
//!     32    8  durable: last sequence known to be on stable storage when this was written
//!     40    8  index
//!     48    8  term
//!     56    8  committed: last index known to be committed when this was written
//! ```
//!
//! All numbers are little-endian. Both checksums are CRC32C, seeded with a number that is different
//! for each use of a segment file, so old records that a recycled file still contains do not pass.
//! The header has its own checksum for two reasons: it proves what was durable even if the payload
//! is damaged, and its length field is verified before it is used.
//!
//! In an encrypted segment, the payload of every record is a ciphertext, its tag and a random nonce.
//! The associated data is the header without its own checksum and that of the payload.

use crate::encryption::{FileKey, NONCE_BYTES, TAG_BYTES};

/// Size of a record header in bytes.
pub(crate) const HEADER_BYTES: usize = 64;
/// Records begin at multiples of this, in bytes.
pub(crate) const ALIGN_BYTES: usize = 8;

/// What encryption adds to a payload, in bytes.
pub(crate) const ENCRYPTION_BYTES: usize = TAG_BYTES + NONCE_BYTES;

const MAGIC: u16 = 0x5249;

/// What a record is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecordKind {
    /// A log entry with its payload.
    Entry,
    /// Removes the entries from `index` on.
    Truncate,
    /// Everything before is durable; written when the log falls idle.
    IdleSeal,
    /// Everything before is durable; written by a clean shutdown.
    CleanSeal,
}

impl RecordKind {
    fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            1 => Some(Self::Entry),
            2 => Some(Self::Truncate),
            3 => Some(Self::IdleSeal),
            4 => Some(Self::CleanSeal),
            _ => None,
        }
    }

    fn to_byte(self) -> u8 {
        match self {
            Self::Entry => 1,
            Self::Truncate => 2,
            Self::IdleSeal => 3,
            Self::CleanSeal => 4,
        }
    }
}

/// A decoded record header, without its checksum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordHeader {
    pub(crate) record: RecordKind,
    pub(crate) kind: u8,
    pub(crate) payload_len: u32,
    pub(crate) payload_crc: u32,
    pub(crate) previous_crc: u32,
    pub(crate) group: u32,
    pub(crate) sequence: u64,
    pub(crate) durable: u64,
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) committed: u64,
}

/// A header as a fixed array.
pub(crate) type HeaderBytes = [u8; HEADER_BYTES];

/// CRC32C of `bytes` under the segment's `seed`.
pub(crate) fn checksum(seed: u32, bytes: &[u8]) -> u32 {
    crc32c::crc32c_append(seed, bytes)
}

/// The space a record with this payload takes, in bytes.
pub(crate) fn record_bytes(payload_len: usize) -> usize {
    (HEADER_BYTES + payload_len).next_multiple_of(ALIGN_BYTES)
}

/// Reads `N` bytes at `at`; callers pass constants within the fixed array.
fn field<const N: usize>(bytes: &HeaderBytes, at: usize) -> [u8; N] {
    let mut out = [0; N];
    out.copy_from_slice(&bytes[at..at + N]);
    out
}

impl RecordHeader {
    /// Encodes the header; returns its checksum, which the next record repeats.
    pub(crate) fn encode(&self, seed: u32, out: &mut HeaderBytes) -> u32 {
        *out = self.fields();
        let crc = checksum(seed, &out[4..]);
        out[..4].copy_from_slice(&crc.to_le_bytes());
        crc
    }

    /// Encrypts `payload` in place. It ends with [`ENCRYPTION_BYTES`] of space.
    pub(crate) fn encrypt(&self, key: &FileKey, payload: &mut [u8]) {
        let (text, added) = payload.split_at_mut(payload.len() - ENCRYPTION_BYTES);
        let nonce = key.random_nonce();
        added[..TAG_BYTES].copy_from_slice(&key.encrypt(nonce, &self.associated(), text));
        added[TAG_BYTES..].copy_from_slice(&nonce);
    }

    /// Decrypts `payload` in place; `None` if the record is not authentic.
    pub(crate) fn decrypt<'p>(&self, key: &FileKey, payload: &'p mut [u8]) -> Option<&'p [u8]> {
        let (sealed, nonce) = payload.split_last_chunk_mut()?;
        key.decrypt(*nonce, &self.associated(), sealed)
    }

    fn associated(&self) -> HeaderBytes {
        Self { payload_crc: 0, ..*self }.fields()
    }

    /// The header with zeros in place of its checksum.
    fn fields(&self) -> HeaderBytes {
        let mut out = [0; HEADER_BYTES];
        out[4..6].copy_from_slice(&MAGIC.to_le_bytes());
        out[6] = self.record.to_byte();
        out[7] = self.kind;
        out[8..12].copy_from_slice(&self.payload_len.to_le_bytes());
        out[12..16].copy_from_slice(&self.payload_crc.to_le_bytes());
        out[16..20].copy_from_slice(&self.previous_crc.to_le_bytes());
        out[20..24].copy_from_slice(&self.group.to_le_bytes());
        out[24..32].copy_from_slice(&self.sequence.to_le_bytes());
        out[32..40].copy_from_slice(&self.durable.to_le_bytes());
        out[40..48].copy_from_slice(&self.index.to_le_bytes());
        out[48..56].copy_from_slice(&self.term.to_le_bytes());
        out[56..64].copy_from_slice(&self.committed.to_le_bytes());
        out
    }

    /// Decodes a header if its checksum matches with this seed; returns the checksum too.
    pub(crate) fn decode(seed: u32, bytes: &HeaderBytes) -> Option<(Self, u32)> {
        // The magic first, because it is cheap: a search for headers tries every eighth byte.
        if field(bytes, 4) != MAGIC.to_le_bytes() {
            return None;
        }
        let crc = u32::from_le_bytes(field(bytes, 0));
        if checksum(seed, &bytes[4..]) != crc {
            return None;
        }
        let header = Self {
            record: RecordKind::from_byte(bytes[6])?,
            kind: bytes[7],
            payload_len: u32::from_le_bytes(field(bytes, 8)),
            payload_crc: u32::from_le_bytes(field(bytes, 12)),
            previous_crc: u32::from_le_bytes(field(bytes, 16)),
            group: u32::from_le_bytes(field(bytes, 20)),
            sequence: u64::from_le_bytes(field(bytes, 24)),
            durable: u64::from_le_bytes(field(bytes, 32)),
            index: u64::from_le_bytes(field(bytes, 40)),
            term: u64::from_le_bytes(field(bytes, 48)),
            committed: u64::from_le_bytes(field(bytes, 56)),
        };
        Some((header, crc))
    }

    /// Decodes the header at `at` of `bytes`, if there is a whole one.
    pub(crate) fn decode_at(seed: u32, bytes: &[u8], at: usize) -> Option<(Self, u32)> {
        let header: &HeaderBytes = bytes.get(at..)?.first_chunk()?;
        Self::decode(seed, header)
    }
}
