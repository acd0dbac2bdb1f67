//! Quarantines the data of a cluster member whose log is damaged, so that it can start with an empty
//! log and its old vote. The steps, each durable before the next:
//! 1. the *vote floor* is stored: an upper bound of the entries that the member had acknowledged.
//!    Before that, the state file gets a version that earlier releases refuse;
//! 2. segments, checkpoints and page files are renamed, and the state file is copied;
//! 3. an empty log takes their place.
//!
//! After a crash in between, the next start finds damage and repeats the steps, or finds a shorter
//! log, which the floor makes safe.

use std::sync::Arc;

use super::{
    LogId, LogOptions,
    record::{ALIGN_BYTES, RecordHeader, RecordKind, record_bytes},
    recovery::{first_segment, list, open_segment},
    segment::{SEGMENT_HEADER_BYTES, parse_segment_name},
    spare::Spares,
    state::{HardState, STATE_NAME, Saved, StateFile},
};
use crate::{
    checkpoint,
    error::{Error, Result},
    fs::{self, OverlayStorage, SharedStorage, Storage},
    pages, small,
};

/// The prefix of quarantined files.
const PREFIX: &str = "damaged-";
/// For damage during a repair, so that the first copy is not overwritten.
const SECOND_PREFIX: &str = "damaged-again-";
/// The copy of the state file, which marks the first copy as complete.
const STATE_COPY: &str = "damaged-state";
/// The vote floor: u64 term, u64 index, little-endian.
const FLOOR_NAME: &str = "vote-floor";

/// Quarantines all data, and leaves an empty log with the same vote.
///
/// # Errors
/// [`Error::Corrupt`] if the vote is lost; nothing was changed then. Errors of the operating system.
pub fn begin(shared: &SharedStorage, options: &LogOptions) -> Result<()> {
    let storage = &**shared;
    let _lock = fs::lock(storage)?;
    let saved = saved_state(storage)?;
    let last = last_written(storage, &saved).unwrap_or(end_of_term(&saved));
    let floor = vote_floor(storage)?.map_or(last, |earlier| earlier.max(last));
    StateFile::write(storage, STATE_NAME, &Saved { has_vote_floor: true, ..saved })?;
    small::write(storage, FLOOR_NAME, &[floor.term, floor.index].map(u64::to_le_bytes).concat())?;
    let names = names(storage)?;
    let prefix = if names.iter().any(|name| name == STATE_COPY) { SECOND_PREFIX } else { PREFIX };
    for name in names.iter().filter(|name| is_data(name)) {
        rename(storage, name, &format!("{prefix}{name}"))?;
    }
    fs::sync_dir(storage)?;
    StateFile::write(storage, &format!("{prefix}{STATE_NAME}"), &saved)?;
    let hard = HardState { committed: 0, vote_committed: false, ..saved.hard };
    let empty = Saved { hard, has_vote_floor: true, ..Saved::default() };
    StateFile::write(storage, STATE_NAME, &empty)?;
    let spares = Spares::new(Arc::clone(shared), options.segment_bytes, 0, options.spares_max);
    list(storage)?.spares.iter().try_for_each(|name| spares.adopt(name))?;
    first_segment(shared, &spares).map(drop)
}

/// Quarantines one page file, if it exists, because a file with the same number is about to arrive.
///
/// # Errors
/// Errors of the operating system.
pub fn add_page_file(storage: &dyn Storage, number: u64) -> Result<()> {
    let (names, name) = (names(storage)?, pages::file_name(number));
    let quarantined = format!("{PREFIX}{name}");
    if !names.contains(&name) || names.contains(&quarantined) {
        return Ok(());
    }
    rename(storage, &name, &quarantined)?;
    fs::sync_dir(storage)
}

/// The entry that a candidate must have to get this member's vote, between [`begin`] and [`end`].
/// Its index is `u64::MAX` if only the term is known.
///
/// # Errors
/// Errors of the operating system, and [`Error::Corrupt`] if both the floor and the vote are lost.
pub fn vote_floor(storage: &dyn Storage) -> Result<Option<LogId>> {
    let content = match small::read(storage, FLOOR_NAME) {
        Ok(None) if names(storage)?.iter().all(|name| name != STATE_COPY) => return Ok(None),
        Err(Error::Corrupt { .. }) => Vec::new(),
        content => content?.unwrap_or_default(),
    };
    Ok(Some(match content.as_chunks() {
        ([term, index], []) => {
            LogId { term: u64::from_le_bytes(*term), index: u64::from_le_bytes(*index) }
        }
        _ => end_of_term(&saved_state(storage)?),
    }))
}

/// Deletes the quarantined files and the vote floor. Call it once their replacement is durable.
///
/// # Errors
/// Errors of the operating system.
pub fn end(storage: &dyn Storage) -> Result<()> {
    let mut names = names(storage)?;
    names.retain(|name| {
        let original = name.strip_prefix(SECOND_PREFIX).or_else(|| name.strip_prefix(PREFIX));
        name == FLOOR_NAME || original.is_some_and(|name| is_data(name) || name == STATE_NAME)
    });
    for name in &names {
        storage.remove(name).map_err(|e| Error::io("remove", name, e))?;
    }
    if names.is_empty() { Ok(()) } else { fs::sync_dir(storage) }
}

/// A view of the directory as it was before its files were quarantined. Nothing on disk changes.
///
/// # Errors
/// Errors of the operating system.
pub fn original(storage: SharedStorage) -> Result<SharedStorage> {
    let names = names(&*storage)?;
    if names.iter().all(|name| !name.starts_with(PREFIX)) {
        return Ok(storage);
    }
    let view = OverlayStorage::new(storage);
    if names.iter().any(|name| name == STATE_COPY) {
        for name in names.iter().filter(|name| is_data(name)) {
            view.remove(name).map_err(|e| Error::io("remove", name, e))?;
        }
        rename(&view, STATE_COPY, STATE_NAME)?;
    }
    for name in &names {
        if let Some(original) = name.strip_prefix(PREFIX).filter(|name| is_data(name)) {
            rename(&view, name, original)?;
        }
    }
    Ok(Arc::new(view))
}

fn names(storage: &dyn Storage) -> Result<Vec<String>> {
    storage.list().map_err(|e| Error::io("list", &storage.location(), e))
}

fn rename(storage: &dyn Storage, from: &str, to: &str) -> Result<()> {
    storage.rename(from, to).map_err(|e| Error::io("rename", from, e))
}

fn is_data(name: &str) -> bool {
    parse_segment_name(name).is_some()
        || checkpoint::parse_name(name).is_some()
        || pages::parse_file_name(name).is_some()
}

fn saved_state(storage: &dyn Storage) -> Result<Saved> {
    // Term 0: opening a directory without any log has created the file.
    let saved = StateFile::open(storage)?.map(|state| state.saved).filter(|s| s.hard.term > 0);
    saved.ok_or_else(|| Error::corrupt(STATE_NAME, 0, "the node's vote is missing"))
}

/// No entry has a later term than the vote.
fn end_of_term(saved: &Saved) -> LogId {
    LogId { term: saved.hard.term, index: u64::MAX }
}

/// The last entry according to the record headers of the last segment; `None` if damage hides it.
fn last_written(storage: &dyn Storage, saved: &Saved) -> Option<LogId> {
    let (name, incarnation) = list(storage).ok()?.segments.pop()?;
    let segment = open_segment(storage, &name, incarnation).ok()?;
    let (head, bytes) = (segment.header, fs::read_whole(&*segment.file, &name).ok()?);
    saved.mark.check(incarnation, bytes.len() as u64).ok()?;
    let mut last = Some(LogId { term: head.previous_term, index: head.previous_index });
    let (mut at, mut sequence) = (SEGMENT_HEADER_BYTES, head.first_sequence.saturating_sub(1));
    while at < bytes.len() {
        let Some((record, _)) = RecordHeader::decode_at(segment.seed, &bytes, at) else {
            at += ALIGN_BYTES;
            continue;
        };
        last = match record.record {
            RecordKind::Entry => Some(LogId { term: record.term, index: record.index }),
            RecordKind::Truncate => None,
            RecordKind::IdleSeal | RecordKind::CleanSeal => {
                last.filter(|_| record.sequence == sequence + 1)
            }
        };
        sequence = record.sequence;
        at += record_bytes(record.payload_len as usize);
    }
    let least = checkpoint::newest_index(storage).ok()?.max(saved.hard.committed);
    last.filter(|last| sequence >= saved.durable && last.index >= least)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // a failed test may panic
mod tests {
    use super::*;
    use crate::log::segment::segment_name;
    use crate::{AppendEntry, EntryMeta, Log, SimStorage};

    const VOTE: HardState =
        HardState { term: 3, voted_for: Some(2), vote_committed: false, committed: 0 };
    const LAST: LogId = LogId { term: 2, index: 4 };

    fn options() -> LogOptions {
        LogOptions { segment_bytes: 16 << 10, spares: 0, ..LogOptions::default() }
    }

    /// A log that was quarantined after a bit flipped at `offset`.
    fn quarantined(offset: usize) -> SimStorage {
        let sim = SimStorage::new(1);
        let storage: SharedStorage = Arc::new(sim.clone());
        let (mut log, _) = Log::open(Arc::clone(&storage), options()).unwrap();
        log.save_hard_state(VOTE).unwrap();
        for index in 1..=LAST.index {
            let meta = EntryMeta { term: LAST.term, index, ..EntryMeta::default() };
            log.append(&[AppendEntry { meta, payload: &[b"an entry".as_slice()] }]).unwrap();
        }
        log.close().unwrap();
        sim.flip_bit(&segment_name(1), offset as u64, 0);
        begin(&storage, &options()).unwrap();
        sim.crash(2)
    }

    #[test]
    fn keeps_the_vote_and_never_understates_the_log() {
        for offset in (SEGMENT_HEADER_BYTES - 8..SEGMENT_HEADER_BYTES + 340).step_by(7) {
            let sim = quarantined(offset);
            assert!(vote_floor(&sim).unwrap() >= Some(LAST), "offset {offset}");
            let (_, found) = Log::open(Arc::new(sim), options()).unwrap();
            assert_eq!((found.hard_state, found.last), (VOTE, LogId::ZERO));
        }
    }

    #[test]
    fn the_floor_covers_a_deleted_newest_segment() {
        let storage: SharedStorage = Arc::new(SimStorage::new(1));
        let (mut log, _) = Log::open(Arc::clone(&storage), options()).unwrap();
        log.save_hard_state(VOTE).unwrap();
        for index in 1..=LAST.index {
            let meta = EntryMeta { term: LAST.term, index, ..EntryMeta::default() };
            log.append(&[AppendEntry { meta, payload: &[[1; 5000].as_slice()] }]).unwrap();
        }
        log.sync().unwrap();
        drop(log);
        storage.remove(&segment_name(2)).unwrap();
        begin(&storage, &options()).unwrap();
        assert!(vote_floor(&*storage).unwrap() >= Some(LAST));
    }

    #[test]
    fn the_state_has_a_new_version_only_during_the_repair() {
        let sim = quarantined(SEGMENT_HEADER_BYTES);
        let version = || sim.contents(STATE_NAME).unwrap()[8];
        assert_eq!(version(), 2);
        let (mut log, _) = Log::open(Arc::new(sim.clone()), options()).unwrap();
        log.save_hard_state(HardState { term: 4, ..VOTE }).unwrap();
        assert_eq!(version(), 2);
        end(&sim).unwrap();
        log.close().unwrap();
        assert_eq!(version(), 1);
    }

    #[test]
    fn a_second_quarantine_keeps_the_first_copy_and_floor() {
        let sim = quarantined(SEGMENT_HEADER_BYTES);
        let (storage, name): (SharedStorage, _) =
            (Arc::new(sim.clone()), format!("{PREFIX}{}", segment_name(1)));
        let copy = sim.contents(&name).unwrap();
        begin(&storage, &options()).unwrap();
        assert_eq!((sim.contents(&name).unwrap(), vote_floor(&sim).unwrap()), (copy, Some(LAST)));
        sim.flip_bit(FLOOR_NAME, 9, 0);
        assert_eq!(vote_floor(&sim).unwrap(), Some(LogId { term: VOTE.term, index: u64::MAX }));
        end(&sim).unwrap();
        assert_eq!(vote_floor(&sim).unwrap(), None);
        assert!(names(&sim).unwrap().iter().all(|name| !name.starts_with(PREFIX)));
    }
}
