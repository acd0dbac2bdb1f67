//! Opens the log: reads and verifies the segments, then prepares the place for the next record. The
//! documentation of [`super`] explains the rules.

use std::sync::Arc;

use parking_lot::RwLock;

use super::{
    ENTRY_BYTES_MAX, Log, LogId, LogOptions,
    index::{Index, Placed},
    record::{RecordHeader, RecordKind, record_bytes},
    rollover::{SyncPattern, activate, grows},
    scan::{ScanEnd, Whole, scan_segment},
    segment::{SEGMENT_HEADER_BYTES, Segment, SegmentHeader, parse_segment_name},
    spare::{Spare, Spares, is_spare_name},
    state::{HardState, STATE_NAME, Saved, StateFile},
};
use crate::{
    encryption::KEYS_NAMES,
    error::{Error, Result},
    format::{self, FORMAT_VERSION_OPENED},
    fs::{self, SharedStorage, Storage},
};

/// What the log contained when it was opened. All of it is durable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovered {
    /// The vote, and the highest index known to be committed.
    pub hard_state: HardState,
    /// The last entry; the last purged one if the log is empty.
    pub last: LogId,
    /// The last entry that was purged. Replay begins after it, from a checkpoint that includes it.
    pub purged: LogId,
    /// Whether the log was closed cleanly (or is new). Otherwise `cut` says where it ended.
    pub clean: bool,
    /// Where the log was cut, if it was not closed cleanly.
    pub cut: Option<Cut>,
    /// The segments on disk, oldest first; the last one is being written to.
    pub extents: Vec<Extent>,
}

/// Which entries a segment holds, and its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    /// The last entry in it, or in an earlier one if it has none.
    pub last: u64,
    /// Its size, at least that of a full segment. For the current segment, the bytes written so
    /// far.
    pub bytes: u64,
}

/// Where a log that was not closed cleanly ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cut {
    /// Name of the last segment.
    pub file: String,
    /// Offset in bytes after the last whole record.
    pub offset: u64,
    /// Whole records after it that were dropped. They were never reported durable.
    pub dropped: u64,
}

/// The files of a data directory.
#[derive(Default)]
pub(super) struct Listing {
    /// Name and incarnation, ascending.
    pub(super) segments: Vec<(String, u64)>,
    pub(super) spares: Vec<String>,
    pub(super) has_state: bool,
    has_keys: bool,
}

pub(super) fn list(storage: &dyn Storage) -> Result<Listing> {
    let names = storage.list().map_err(|e| Error::io("list", &storage.location(), e))?;
    let mut listing = Listing::default();
    for name in names {
        if let Some(incarnation) = parse_segment_name(&name) {
            listing.segments.push((name, incarnation));
        } else if is_spare_name(&name) {
            listing.spares.push(name);
        } else if name == STATE_NAME {
            listing.has_state = true;
        } else if KEYS_NAMES.contains(&name.as_str()) {
            listing.has_keys = true;
        }
    }
    listing.segments.sort_by_key(|&(_, incarnation)| incarnation);
    Ok(listing)
}

pub(super) fn open(storage: SharedStorage, mut options: LogOptions) -> Result<(Log, Recovered)> {
    if options.segment_bytes < 2 * SEGMENT_HEADER_BYTES as u64 {
        return Err(Error::misuse("segments must have at least 8 KiB"));
    }
    options.entry_bytes_max = options.entry_bytes_max.min(ENTRY_BYTES_MAX);
    let lock = fs::lock(&*storage)?;
    // Renames of an earlier process may be in the page cache only. From here on they must be
    // durable.
    fs::sync_dir(&*storage)?;
    let listing = list(&*storage)?;
    if listing.has_keys && storage.keyring().is_none() {
        return Err(Error::Encrypted { file: KEYS_NAMES[0].to_owned() });
    }
    let has_data = listing.has_state || !listing.segments.is_empty();
    let stated = format::check(&*storage, has_data)?;
    let spares = Spares::new(
        Arc::clone(&storage),
        options.segment_bytes,
        options.spares,
        options.spares_max,
    );
    let state = StateFile::open(&*storage)?;
    // Everything is read and verified before anything is changed.
    let replayed = state.map(|state| replay(&storage, &listing, state)).transpose()?;
    format::state(&*storage, stated, FORMAT_VERSION_OPENED)?;
    for name in &listing.spares {
        spares.adopt(name)?;
    }
    let replayed = match replayed {
        Some(replayed) => replayed,
        None => initialise(&storage, &listing, &spares)?,
    };
    go_on(storage, options, spares, replayed, lock)
}

/// The log as read from disk.
struct Replayed {
    state: StateFile,
    index: Index,
    /// Where the last segment ends.
    end: ScanEnd,
    /// Highest committed index found anywhere.
    committed: u64,
    /// Whether the last segment can be appended to.
    clean: bool,
    /// Segments without live entries, before the first one that is needed.
    unneeded: Vec<Arc<Segment>>,
}

/// Creates the log of a new data directory: first a segment, then the state file, then records. So
/// a state file without segments is damage, and so are records without a state file.
fn initialise(storage: &SharedStorage, listing: &Listing, spares: &Spares) -> Result<Replayed> {
    let segment = match listing.segments.as_slice() {
        [] => first_segment(storage, spares)?,
        // The power was cut before the state file was written.
        [(name, 1)] => open_segment(&**storage, name, 1)?,
        _ => {
            let reason = "the file is missing, but there are log segments";
            return Err(Error::corrupt(STATE_NAME, 0, reason));
        }
    };
    segment.protection.check_unlocked(&segment.name)?;
    let segment = Arc::new(segment);
    let bytes = fs::read_whole(&*segment.file, &segment.name)?;
    let scanned = scan_segment(&bytes, None, |_| -> Result<()> {
        Err(Error::corrupt(STATE_NAME, 0, "the file is missing, but there are log entries"))
    });
    let (_, end) = scanned.map_err(|e| e.at(&segment.name))??;
    let state = StateFile::create(&**storage)?;
    let index = Index::new(LogId::ZERO, [segment].into());
    // The segment has no records, so the log can continue in it.
    Ok(Replayed { state, index, end, committed: 0, clean: true, unneeded: Vec::new() })
}

/// Creates the segment of an empty log.
pub(super) fn first_segment(storage: &SharedStorage, spares: &Spares) -> Result<Segment> {
    let header = SegmentHeader {
        incarnation: 1,
        salt: storage.entropy(),
        first_sequence: 1,
        previous_crc: 0,
        previous_index: 0,
        previous_term: 0,
        stamp: None,
    };
    activate(storage, spares, header)
}

pub(super) fn open_segment(storage: &dyn Storage, name: &str, incarnation: u64) -> Result<Segment> {
    let file = storage.open(name).map_err(|e| Error::io("open", name, e))?;
    let header = SegmentHeader::read(&*file, name)?;
    if header.incarnation != incarnation {
        let reason = format!("the header belongs to segment {:x}", header.incarnation);
        return Err(Error::corrupt(name, 0, reason));
    }
    Ok(Segment::new(name.to_owned(), file, header, header.protection(storage, name)?))
}

/// Reads all segments that are needed.
fn replay(storage: &SharedStorage, listing: &Listing, state: StateFile) -> Result<Replayed> {
    let purged = state.saved.purged;
    let mut segments = Vec::new();
    for (name, incarnation) in &listing.segments {
        let segment = open_segment(&**storage, name, *incarnation)?;
        segment.protection.check_unlocked(name)?;
        segments.push(Arc::new(segment));
    }
    let first = first_needed(&segments, purged.index)?;
    let unneeded: Vec<_> = segments.drain(..first).collect();
    let mut replay = Replay {
        index: Index::new(purged, segments.into()),
        committed: state.saved.hard.committed.max(purged.index),
        last_record: None,
    };
    let head = replay.index.segments[0].header;
    replay.index.last = LogId { term: head.previous_term, index: head.previous_index };
    let mut end = None;
    for at in 0..replay.index.segments.len() {
        let segment = Arc::clone(&replay.index.segments[at]);
        let next = replay.index.segments.get(at + 1).map(Arc::clone);
        end = Some(replay.segment(&segment, next.as_deref(), &state.saved)?);
    }
    let end = end.expect("there is at least the segment that was found first");
    // If a purge beyond the last entry was interrupted, the log needs a new segment: only a segment
    // header can record the gap in the indexes.
    let clean = replay.last_record == Some(RecordKind::CleanSeal)
        && end.beyond == 0
        && replay.index.last.index >= purged.index;
    let Replay { mut index, committed, .. } = replay;
    index.purge(purged);
    Ok(Replayed { state, index, end, committed, clean, unneeded })
}

/// Which segment is the first one with live entries. Those before it were being recycled when the
/// process ended; some of them may be missing already, in any order.
pub(super) fn first_needed(segments: &[Arc<Segment>], purged: u64) -> Result<usize> {
    let found = segments.iter().rposition(|s| s.header.previous_index <= purged);
    found.ok_or_else(|| {
        let (file, had) = segments
            .first()
            .map_or((STATE_NAME, 0), |s| (s.name.as_str(), s.header.previous_index));
        let reason = format!(
            "the first entries are missing: entries up to {purged} were purged, but the log begins \
             after entry {had}"
        );
        Error::corrupt(file, 0, reason)
    })
}

/// An error if a segment with this header cannot follow entry `last`.
pub(super) fn wrong_jump(head: &SegmentHeader, last: u64, purged: u64) -> Option<String> {
    // An installed snapshot may leave a gap; then its index is in the state file.
    (head.previous_index > last && head.previous_index > purged).then(|| {
        format!(
            "entries are missing: the segment begins after entry {}, but the one before it ends with \
             entry {last}",
            head.previous_index
        )
    })
}

/// An error if this record cannot follow entry `last`.
pub(super) fn wrong_record(header: &RecordHeader, last: u64) -> Option<String> {
    match header.record {
        RecordKind::Entry if header.index != last + 1 => {
            Some(format!("entry {} follows entry {last}", header.index))
        }
        RecordKind::Truncate if header.index == 0 || header.index > last => {
            Some(format!("a truncation from entry {} on follows entry {last}", header.index))
        }
        _ => None,
    }
}

/// An error if the records of a segment end before the point that its successor `next` states.
pub(super) fn wrong_end(end: &ScanEnd, next: &SegmentHeader, next_name: &str) -> Option<String> {
    let expected = (next.first_sequence.saturating_sub(1), next.previous_crc);
    ((end.last_sequence, end.last_crc) != expected).then(|| {
        format!(
            "{} does not match its checksum: {next_name} states that records up to {} were durable, \
             but the last readable one here is {} (or a segment between them is missing)",
            end.what(),
            expected.0,
            end.last_sequence
        )
    })
}

/// An error if the log cannot end at `end` of its last segment: then it is damage, not a torn
/// write.
pub(super) fn wrong_tail(end: &ScanEnd, last_index: u64, committed: u64) -> Option<String> {
    (end.last_sequence < end.durable || last_index < committed).then(|| {
        format!(
            "{} does not match its checksum: records up to {} were durable, but the last readable \
             one is {} (entry {last_index}; entry {committed} is committed)",
            end.what(),
            end.durable,
            end.last_sequence
        )
    })
}

/// Collects the records of all segments.
struct Replay {
    index: Index,
    committed: u64,
    last_record: Option<RecordKind>,
}

impl Replay {
    /// Reads a segment; `next` is its successor.
    fn segment(
        &mut self,
        segment: &Arc<Segment>,
        next: Option<&Segment>,
        saved: &Saved,
    ) -> Result<ScanEnd> {
        let head = &segment.header;
        self.last_record = None;
        if let Some(reason) = wrong_jump(head, self.index.last.index, saved.purged.index) {
            return Err(Error::corrupt(&segment.name, 0, reason));
        }
        if head.previous_index > self.index.last.index {
            let previous = LogId { term: head.previous_term, index: head.previous_index };
            self.index.truncate(1, previous);
        }
        let bytes = fs::read_whole(&*segment.file, &segment.name)?;
        let until = next.map(|next| next.header.first_sequence.saturating_sub(1));
        let scanned = scan_segment(&bytes, until, |whole| self.record(segment, &whole));
        let (_, mut end) = scanned.map_err(|e| e.at(&segment.name))??;
        let damaged = |reason| Err(Error::corrupt(&segment.name, end.offset, reason));
        if let Some(next) = next {
            return wrong_end(&end, &next.header, &next.name).map_or(Ok(end), damaged);
        }
        saved.mark.check(head.incarnation, bytes.len() as u64)?;
        end.durable = end.durable.max(saved.durable);
        let last = self.index.last.index.max(saved.purged.index);
        if let Some(reason) = wrong_tail(&end, last, self.committed) {
            return damaged(reason);
        }
        self.rewrite_tail(segment, &bytes, &end)?;
        Ok(end)
    }

    fn record(&mut self, segment: &Arc<Segment>, whole: &Whole<'_>) -> Result<()> {
        whole.authenticate(segment)?;
        let header = &whole.header;
        self.last_record = Some(header.record);
        self.committed = self.committed.max(header.committed);
        if let Some(reason) = wrong_record(header, self.index.last.index) {
            return Err(Error::corrupt(&segment.name, whole.offset, reason));
        }
        match header.record {
            RecordKind::Entry => {
                let id = LogId { term: header.term, index: header.index };
                self.index.publish(segment, &[Placed { id, offset: whole.offset }]);
            }
            RecordKind::Truncate => {
                // If the entry before it is in a purged segment, its term is not needed: the state
                // file has the id of the last purged entry.
                let index = header.index - 1;
                let term = self.index.term_of(index).unwrap_or(0);
                self.index.truncate(header.index, LogId { term, index });
            }
            RecordKind::IdleSeal | RecordKind::CleanSeal => {}
        }
        Ok(())
    }

    /// Writes records that are not known to be durable again, unchanged, and syncs them. They may
    /// have been read from the page cache, which counts as clean after a failed sync.
    fn rewrite_tail(&self, segment: &Segment, bytes: &[u8], end: &ScanEnd) -> Result<()> {
        let mut at = SEGMENT_HEADER_BYTES;
        let stop = usize::try_from(end.offset).unwrap_or(usize::MAX).min(bytes.len());
        while at < stop {
            match RecordHeader::decode_at(segment.seed, bytes, at) {
                Some((header, _)) if header.sequence <= end.durable => {
                    at += record_bytes(header.payload_len as usize);
                }
                _ => break,
            }
        }
        if at < stop {
            fs::write_all_at(&*segment.file, &segment.name, &bytes[at..stop], at as u64)?;
        }
        segment.file.sync_data().map_err(|e| Error::io("sync", &segment.name, e))
    }
}

/// Makes the log writable again: in the same segment after a clean shutdown, otherwise in a new
/// one.
fn go_on(
    storage: SharedStorage,
    options: LogOptions,
    spares: Spares,
    replayed: Replayed,
    lock: Box<dyn fs::Lock>,
) -> Result<(Log, Recovered)> {
    let Replayed { state, mut index, end, committed, clean, unneeded } = replayed;
    let current = Arc::clone(index.segments.back().expect("replay leaves at least one segment"));
    let purged = state.saved.purged;
    let last = index.last;
    let hard = HardState { committed, ..state.saved.hard };
    let was_empty = end.last_sequence + 1 == current.header.first_sequence;
    for segment in unneeded.into_iter().rev() {
        index.segments.push_front(segment);
    }
    let growing_syncs = grows(&current, &options)?.then_some(0);
    let mut log = Log {
        storage,
        options,
        index: Arc::new(RwLock::new(index)),
        spares,
        state,
        written: end.offset,
        growing_syncs,
        size: 0,
        syncs: SyncPattern::default(),
        large_write: None,
        buffer: Vec::new(),
        open_at: None,
        placed: Vec::new(),
        last,
        sequence: end.last_sequence,
        crc: end.last_crc,
        durable: end.last_sequence,
        durable_index: last.index,
        hard,
        dirty: false,
        sealed: clean,
        poison: None,
        current: Arc::clone(&current),
        _lock: lock,
    };
    let cut = (!clean).then(|| Cut {
        file: current.name.clone(),
        offset: end.offset,
        dropped: end.beyond,
    });
    // Repairs a damaged copy of the state and makes what was read durable.
    let saved = log.state_with(purged);
    log.state.renew(&*log.storage, saved)?;
    if clean {
        log.mark_segment()?;
    } else {
        log.open_segment(last)?;
        if was_empty {
            // The new header says the same. Without this every restart would leave an empty
            // segment.
            log.index.write().segments.retain(|segment| !Arc::ptr_eq(segment, &current));
            log.spares.recycle(vec![(Spare::of(&current), false)])?;
        }
    }
    log.follow_key()?;
    log.recycle()?;
    let extents = log.extents()?;
    let recovered = Recovered { hard_state: hard, last, purged, clean, cut, extents };
    Ok((log, recovered))
}

impl Log {
    /// The segments on disk.
    fn extents(&self) -> Result<Vec<Extent>> {
        let index = self.index.read();
        let nexts = index.segments.iter().skip(1).map(Some).chain([None]);
        let extents = index.segments.iter().zip(nexts).map(|(segment, next)| match next {
            Some(next) => {
                let bytes = segment.file.size();
                let bytes = bytes.map_err(|e| Error::io("measure", &segment.name, e))?;
                // Each kill leaves a short segment, and only their size makes a checkpoint due.
                let bytes = bytes.max(self.options.segment_bytes);
                Ok(Extent { last: next.header.previous_index, bytes })
            }
            None => Ok(Extent { last: self.last.index, bytes: self.written }),
        });
        extents.collect()
    }
}
