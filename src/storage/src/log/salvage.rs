//! Finds every intact entry of a damaged log. Changes nothing.

use std::collections::BTreeMap;

use super::{
    EntryMeta, LogEntry, LogId,
    record::{ALIGN_BYTES, HEADER_BYTES, RecordHeader, RecordKind, checksum, record_bytes},
    recovery,
    segment::{SEGMENT_HEADER_BYTES, Segment, SegmentHeader},
    state::StateFile,
};
use crate::{
    error::Result,
    fs::{self, Storage},
};

/// The intact entries of a log.
#[derive(Debug, Default)]
pub struct SalvagedLog {
    segments: Vec<Segment>,
    /// By index: the position in `segments`, the offset of the payload, and the header.
    entries: BTreeMap<u64, (usize, u64, RecordHeader)>,
    /// The highest term and index that the log is known to have reached.
    pub last: LogId,
    /// Whether there may have been entries after that.
    pub is_end_lost: bool,
    /// Whether the last record is a seal. Otherwise a truncated log may look the same as a crash.
    pub is_sealed: bool,
}

impl SalvagedLog {
    /// Scans all segments.
    ///
    /// # Errors
    /// If the directory cannot be listed.
    pub fn read(storage: &dyn Storage) -> Result<SalvagedLog> {
        let state = StateFile::open(storage).ok().flatten();
        let saved = state.map(|state| state.saved).unwrap_or_default();
        let last =
            LogId { term: saved.hard.term, index: saved.hard.committed.max(saved.purged.index) };
        let mut log = SalvagedLog { last, is_end_lost: true, ..SalvagedLog::default() };
        let names = recovery::list(storage)?.segments;
        for (at, (name, incarnation)) in names.iter().enumerate() {
            let is_last = at + 1 == names.len();
            (log.is_end_lost, log.is_sealed) = (true, false);
            let segment = recovery::open_segment(storage, name, *incarnation).ok();
            let is_trusted = segment.is_some();
            let Some(segment) = segment.or_else(|| open_unchecked(storage, name)) else { continue };
            if is_trusted {
                // An earlier recovery has dropped any later entries.
                log.entries.split_off(&(segment.header.previous_index + 1));
            }
            let (records, durable) = scan(&segment);
            if is_trusted || !records.is_empty() {
                let durable = if is_last { durable.max(saved.durable) } else { u64::MAX };
                let previous = if is_trusted { segment.header.previous_index } else { 0 };
                let bytes = segment.file.size().unwrap_or(0);
                let end = log.add(segment, &records, durable).unwrap_or(previous);
                log.is_end_lost |= saved.mark.check(*incarnation, bytes).is_err();
                log.last.index = log.last.index.max(if is_last { end } else { 0 });
            }
        }
        let found = log.entries.last_key_value().map_or(0, |(index, _)| *index);
        log.last.index = log.last.index.max(found);
        Ok(log)
    }

    /// Adds the records of a segment; returns the index at which they leave the log.
    fn add(&mut self, segment: Segment, records: &[Record], durable: u64) -> Option<u64> {
        let (mut expected, mut end, mut has_gap) = (segment.header.first_sequence, None, false);
        for (offset, header) in records {
            if header.sequence > expected && expected > durable {
                // A torn write: nothing from here on was confirmed.
                break;
            }
            has_gap |= header.sequence > expected;
            expected = header.sequence + 1;
            self.is_sealed = matches!(header.record, RecordKind::IdleSeal | RecordKind::CleanSeal);
            self.last.term = self.last.term.max(header.term);
            self.last.index = self.last.index.max(header.committed);
            if matches!(header.record, RecordKind::Entry | RecordKind::Truncate) {
                self.entries.split_off(&header.index);
                (end, has_gap) = (Some(header.index.saturating_sub(1)), false);
            }
            if header.record == RecordKind::Entry {
                self.entries.insert(header.index, (self.segments.len(), *offset, *header));
                end = Some(header.index);
            }
        }
        self.is_end_lost = has_gap || expected <= durable;
        self.segments.push(segment);
        end
    }

    /// Whether it has every entry from the first up to `index`.
    #[must_use]
    pub fn has_all_to(&self, index: u64) -> bool {
        self.entries.range(..=index).count() as u64 == index
    }

    /// The intact entries, in order.
    pub fn entries(&self) -> impl Iterator<Item = LogEntry> + '_ {
        self.entries.values().filter_map(|(segment, offset, header)| {
            let segment = &self.segments[*segment];
            let stored = fs::read_lossy(&*segment.file, *offset, header.payload_len as usize);
            let RecordHeader { group, term, index, kind, .. } = *header;
            let meta = EntryMeta { group, term, index, kind };
            Some(LogEntry { meta, payload: payload_of(segment, header, &stored)? })
        })
    }
}

/// The offset of a record's payload, and its header.
type Record = (u64, RecordHeader);

/// The intact records of a segment, and the highest sequence that any header states to be durable.
fn scan(segment: &Segment) -> (Vec<Record>, u64) {
    let bytes = fs::read_lossy(&*segment.file, 0, segment.file.size().unwrap_or(0) as usize);
    let (mut records, mut durable, mut at) = (Vec::new(), 0, SEGMENT_HEADER_BYTES);
    while at < bytes.len() {
        let Some((header, _)) = RecordHeader::decode_at(segment.seed, &bytes, at) else {
            at += ALIGN_BYTES;
            continue;
        };
        let (start, len) = (at + HEADER_BYTES, header.payload_len as usize);
        let stored = bytes.get(start..start + len);
        if stored.and_then(|stored| payload_of(segment, &header, stored)).is_some() {
            records.push((start as u64, header));
        }
        durable = header.durable.max(durable);
        at += record_bytes(len);
    }
    (records, durable)
}

/// The plain payload, if it is intact and authentic.
fn payload_of(segment: &Segment, header: &RecordHeader, stored: &[u8]) -> Option<Vec<u8>> {
    segment.protection.check_unlocked(&segment.name).ok()?;
    let is_intact = checksum(segment.seed, stored) == header.payload_crc;
    let mut payload = is_intact.then(|| stored.to_vec())?;
    if let Some(key) = segment.protection.key() {
        let len = header.decrypt(key, &mut payload)?.len();
        payload.truncate(len);
    }
    Some(payload)
}

/// Ignores the checksum of the header, which is mostly padding. With a wrong salt, no record passes.
fn open_unchecked(storage: &dyn Storage, name: &str) -> Option<Segment> {
    let file = storage.open(name).ok()?;
    let mut bytes = fs::read_lossy(&*file, 0, SEGMENT_HEADER_BYTES);
    let (fields, crc) = bytes.split_last_chunk_mut::<4>()?;
    *crc = checksum(0, fields).to_le_bytes();
    let header = SegmentHeader::decode(&bytes).ok()?;
    Some(Segment::new(name.to_owned(), file, header, header.protection(storage, name).ok()?))
}
