//! Reads a log segment from bytes in memory, for fuzzing and for tools that inspect a data
//! directory.

pub use crate::log::HeaderError;
use crate::log::{RecordKind, scan_segment};

/// The content of a segment in numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Summary {
    /// The incarnation of the segment.
    pub incarnation: u64,
    /// How many entries there are, including those that were truncated later.
    pub entries: u64,
    /// Total payload of the entries in bytes.
    pub payload_bytes: u64,
    /// How many truncations there are.
    pub truncations: u64,
    /// How many seals there are.
    pub seals: u64,
    /// Offset in bytes after the last whole record.
    pub end_offset: u64,
    /// The sequence of the last whole record.
    pub last_sequence: u64,
    /// The highest sequence that any record in the segment states to be durable.
    pub durable_sequence: u64,
    /// Whole record headers after the end of the chain.
    pub beyond: u64,
}

/// Reads a whole segment. Accepts any bytes and uses a fixed amount of memory.
///
/// # Errors
/// If the header of the segment is invalid.
pub fn scan(bytes: &[u8]) -> Result<Summary, HeaderError> {
    let mut summary = Summary::default();
    let scanned = scan_segment(bytes, None, |whole| -> Result<(), !> {
        match whole.header.record {
            RecordKind::Entry => {
                summary.entries += 1;
                summary.payload_bytes += whole.payload.len() as u64;
            }
            RecordKind::Truncate => summary.truncations += 1,
            RecordKind::IdleSeal | RecordKind::CleanSeal => summary.seals += 1,
        }
        Ok(())
    })?;
    let Ok((header, end)) = scanned;
    let records = summary.entries + summary.truncations + summary.seals;
    assert_eq!(
        end.last_sequence,
        header.first_sequence.saturating_sub(1) + records,
        "the chain of records has a gap"
    );
    summary.incarnation = header.incarnation;
    summary.end_offset = end.offset;
    summary.last_sequence = end.last_sequence;
    summary.durable_sequence = end.durable;
    summary.beyond = end.beyond;
    Ok(summary)
}
