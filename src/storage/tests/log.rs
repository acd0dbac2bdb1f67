//! The log without power cuts, and what it refuses.

use std::sync::Arc;

use crate::common::{append, contents, payload, shared, tiny};
use isthmus_storage::{
    EntryMeta, Error, FORMAT_VERSION, FORMAT_VERSION_OPENED, HardState, Log, LogId, LogOptions,
    RealStorage, SimStorage, Storage,
    fs::{Fault, Op, RecordingStorage},
    state_format,
};

fn id(term: u64, index: u64) -> LogId {
    LogId { term, index }
}

fn fill(log: &mut Log, term: u64, indexes: std::ops::RangeInclusive<u64>, len: usize) {
    for index in indexes {
        append(log, id(term, index), &payload(index, term, len)).unwrap();
    }
}

#[test]
fn reads_entries_after_restarts() {
    let sim = SimStorage::new(1);
    let (mut log, recovered) = Log::open(shared(&sim), tiny()).unwrap();
    assert!(recovered.clean);
    fill(&mut log, 1, 1..=200, 300);
    assert_eq!(log.durable_index(), 199 - 199 % 11, "all segments but the last were synced");
    assert_eq!(log.sync().unwrap(), 200);
    let before = contents(&log.reader());
    assert_eq!(before.len(), 200);
    assert_eq!(before[99], (id(1, 100), payload(100, 1, 300)));
    log.close().unwrap();
    let (mut log, recovered) = Log::open(shared(&sim), tiny()).unwrap();
    assert!(recovered.clean && recovered.cut.is_none());
    assert_eq!(recovered.last, id(1, 200));
    assert_eq!(contents(&log.reader()), before);
    fill(&mut log, 2, 201..=203, 300);
    drop(log);
    let (log, recovered) = Log::open(shared(&sim), tiny()).unwrap();
    assert!(!recovered.clean);
    assert_eq!(recovered.last, id(2, 203));
    let read = log.reader().read(150, 160, usize::MAX).unwrap();
    assert_eq!(
        read.iter().map(|e| e.meta.index).collect::<Vec<_>>(),
        (150..160).collect::<Vec<_>>()
    );
    assert_eq!(
        log.reader().read(150, 160, 1).unwrap().len(),
        1,
        "at least one entry, even beyond the limit"
    );
    assert_eq!(log.reader().read(204, 300, 1).unwrap(), []);
}

#[test]
fn replaces_truncated_entries() {
    let sim = SimStorage::new(1);
    let (mut log, _) = Log::open(shared(&sim), tiny()).unwrap();
    fill(&mut log, 1, 1..=60, 300);
    log.truncate_from(30).unwrap();
    assert_eq!(log.last_log_id(), id(1, 29));
    fill(&mut log, 3, 30..=40, 300);
    log.truncate_from(40).unwrap();
    fill(&mut log, 4, 40..=41, 100);
    log.sync().unwrap();
    let before = contents(&log.reader());
    assert_eq!(before.len(), 41);
    assert_eq!(before[28].0, id(1, 29));
    assert_eq!(before[38].0, id(3, 39));
    assert_eq!(before[39], (id(4, 40), payload(40, 4, 100)));
    drop(log);
    let (log, _) = Log::open(shared(&sim), tiny()).unwrap();
    assert_eq!(contents(&log.reader()), before);
}

/// The sizes of the files whose names begin with `prefix`, in the order of their names.
fn sizes(sim: &SimStorage, prefix: &str) -> Vec<usize> {
    let names = sim.list().unwrap().into_iter().filter(|name| name.starts_with(prefix));
    names.map(|name| sim.contents(&name).unwrap().len()).collect()
}

#[test]
fn small_syncs_leave_a_growing_segment() {
    const SEGMENT: usize = 16 << 20;
    for (len, has_spare, leaves) in [(100, true, true), (100, false, false), (100_000, true, false)]
    {
        let sim = SimStorage::new(1);
        let options = LogOptions { segment_bytes: SEGMENT as u64, ..tiny() };
        let (mut log, _) = Log::open(shared(&sim), options.clone()).unwrap();
        for index in 1..=150 {
            if has_spare {
                log.prepare_spare().unwrap();
            }
            fill(&mut log, 1, index..=index, len);
            log.sync().unwrap();
            log.leave_growing_segment().unwrap();
        }
        assert_eq!(sizes(&sim, "log-")[1..], *if leaves { &[SEGMENT][..] } else { &[] });
        let (log, _) = Log::open(shared(&sim.crash(1)), options).unwrap();
        assert_eq!(contents(&log.reader()).len(), 150);
    }
}

#[test]
fn a_fault_while_a_segment_is_extended_loses_nothing() {
    let options = LogOptions { segment_bytes: 24 << 10, ..tiny() };
    for fault in [Fault::PowerCut, Fault::Eio, Fault::Enospc] {
        for at in 0..10 {
            let sim = SimStorage::new(at);
            let (mut log, _) = Log::open(shared(&sim), options.clone()).unwrap();
            for index in 1..=64 {
                fill(&mut log, 1, index..=index, 20);
                log.sync().unwrap();
            }
            sim.inject(sim.operations() + at, fault);
            let extended = log.extend_growing_segment();
            if at == 9 {
                extended.unwrap();
                assert_eq!(sizes(&sim.crash(1), "log-"), [24 << 10]);
            }
            for disk in [sim.crash(at), sim.fork()] {
                drop(Log::open(shared(&disk), options.clone()).unwrap());
                let (log, _) = Log::open(shared(&disk.crash(at)), options.clone()).unwrap();
                assert_eq!(contents(&log.reader()).len(), 64, "{fault:?} at {at}");
            }
        }
    }
}

/// Appends small entries until the log has left its first segment for a spare.
fn enter_a_spare(log: &mut Log) {
    assert!(log.prepare_spare().unwrap());
    while log.spares().ready() > 0 {
        let next = log.last_log_id().index + 1;
        fill(log, 1, next..=next, 100);
    }
    log.sync().unwrap();
}

#[test]
fn writes_to_a_filled_segment_end_with_a_whole_block() {
    let sim = SimStorage::new(1);
    let storage = RecordingStorage::new(sim.clone());
    let recording = storage.recording();
    let options = LogOptions { segment_bytes: 18_000, ..tiny() };
    let (mut log, _) = Log::open(Arc::new(storage), options.clone()).unwrap();
    enter_a_spare(&mut log);
    let (before, first) = (recording.ops().len(), log.last_log_id().index + 1);
    fill(&mut log, 1, first..=first + 3, 3_200);
    log.sync().unwrap();
    let ends = recording.ops().into_iter().skip(before).filter_map(|op| match op {
        Op::Write { offset, bytes, .. } => Some(offset + bytes.len() as u64),
        _ => None,
    });
    // The last block is incomplete, and the file must keep its size.
    assert_eq!(ends.collect::<Vec<_>>(), [8_192, 12_288, 16_384, 18_000]);
    let (again, _) = Log::open(shared(&sim.crash(1)), options).unwrap();
    assert_eq!(again.last_log_id().index, first + 3);
    assert_eq!(contents(&again.reader()), contents(&log.reader()));
}

#[test]
fn a_sync_keeps_the_unfinished_entry() {
    let sim = SimStorage::new(1);
    let (mut log, _) = Log::open(shared(&sim), tiny()).unwrap();
    enter_a_spare(&mut log);
    let first = log.last_log_id().index + 1;
    let meta = |index| EntryMeta { group: 0, term: 1, index, kind: 7 };
    log.begin().extend_from_slice(b"finished");
    log.finish(meta(first)).unwrap();
    log.begin().extend_from_slice(b"unfinished");
    assert_eq!(log.sync().unwrap(), first);
    log.finish(meta(first + 1)).unwrap();
    log.sync().unwrap();
    let (again, _) = Log::open(shared(&sim.crash(1)), tiny()).unwrap();
    let last = [(id(1, first), b"finished".to_vec()), (id(1, first + 1), b"unfinished".to_vec())];
    assert!(contents(&again.reader()).ends_with(&last));
}

#[test]
fn grown_segments_are_reused_if_they_lack_little() {
    for (len, spares) in [(300, &[8 << 10; 2][..]), (2_500, &[])] {
        let sim = SimStorage::new(1);
        let (mut log, _) = Log::open(shared(&sim), tiny()).unwrap();
        let mut last = 0;
        while sizes(&sim, "log-").len() < 3 {
            last += 1;
            fill(&mut log, 1, last..=last, len);
        }
        log.purge_to(id(1, last)).unwrap();
        assert_eq!(sizes(&sim, "spare-"), spares, "entries of {len} bytes");
    }
}

#[test]
fn purge_recycles_segments() {
    let sim = SimStorage::new(1);
    let (mut log, _) = Log::open(shared(&sim), tiny()).unwrap();
    fill(&mut log, 1, 1..=100, 300);
    assert!(log.prepare_spare().unwrap());
    assert!(!log.prepare_spare().unwrap(), "one spare is enough");
    fill(&mut log, 1, 101..=130, 300);
    let segments =
        |sim: &SimStorage| sim.list().unwrap().iter().filter(|n| n.starts_with("log-")).count();
    let before = segments(&sim);
    log.purge_to(id(1, 125)).unwrap();
    assert!(segments(&sim) < before);
    assert_eq!(log.spares().ready(), 3, "as many are kept as the options say");
    assert_eq!(log.reader().term_of(125), Some(1));
    assert_eq!(log.reader().term_of(124), None);
    assert!(matches!(log.reader().read(125, 126, 1), Err(Error::Purged { purged: 125, .. })));
    fill(&mut log, 1, 131..=200, 300);
    drop(log);
    let (log, recovered) = Log::open(shared(&sim), tiny()).unwrap();
    assert_eq!((recovered.purged, recovered.last), (id(1, 125), id(1, 200)));
    assert_eq!(contents(&log.reader()).len(), 75);
}

#[test]
fn reader_keeps_a_purged_segment() {
    let dir = tempfile::tempdir().unwrap();
    let storage = Arc::new(RealStorage::open(dir.path()).unwrap());
    let (mut log, _) = Log::open(storage, tiny()).unwrap();
    log.prepare_spare().unwrap();
    fill(&mut log, 1, 1..=60, 300);
    let reader = log.reader();
    let mut seen = 0;
    reader
        .visit(1, 12, |meta, bytes| {
            if seen == 0 {
                log.purge_to(id(1, 60)).unwrap();
                fill(&mut log, 1, 61..=120, 300);
            }
            seen += 1;
            assert_eq!(bytes, payload(meta.index, 1, 300));
            std::ops::ControlFlow::Continue(())
        })
        .unwrap();
    assert_eq!(seen, 11);
}

#[test]
fn purges_beyond_the_last_entry() {
    let sim = SimStorage::new(1);
    let (mut log, _) = Log::open(shared(&sim), tiny()).unwrap();
    fill(&mut log, 1, 1..=10, 300);
    log.purge_to(id(5, 1000)).unwrap();
    assert_eq!(log.last_log_id(), id(5, 1000));
    fill(&mut log, 5, 1001..=1003, 300);
    log.sync().unwrap();
    drop(log);
    let (log, recovered) = Log::open(shared(&sim), tiny()).unwrap();
    assert_eq!((recovered.purged, recovered.last), (id(5, 1000), id(5, 1003)));
    assert_eq!(contents(&log.reader()).len(), 3);
}

#[test]
fn keeps_the_vote_of_a_term() {
    let sim = SimStorage::new(1);
    let (mut log, _) = Log::open(shared(&sim), tiny()).unwrap();
    let vote = HardState { term: 4, voted_for: Some(2), vote_committed: false, committed: 0 };
    log.save_hard_state(vote).unwrap();
    let second = HardState { voted_for: Some(3), ..vote };
    assert!(matches!(log.save_hard_state(second), Err(Error::Misuse { .. })));
    log.save_hard_state(HardState { vote_committed: true, ..second }).unwrap();
    fill(&mut log, 4, 1..=3, 10);
    log.sync().unwrap();
    let operations = sim.operations();
    log.save_hard_state(HardState { vote_committed: true, committed: 2, ..second }).unwrap();
    assert_eq!(sim.operations(), operations, "a new committed index alone is not written at once");
    assert!(matches!(log.truncate_from(2), Err(Error::Misuse { .. })), "2 is committed");
    log.seal().unwrap();
    drop(log);
    let (log, recovered) = Log::open(shared(&sim.crash(7)), tiny()).unwrap();
    assert_eq!(recovered.hard_state, HardState { vote_committed: true, committed: 2, ..second });
    assert_eq!(log.hard_state(), recovered.hard_state);
}

#[test]
fn rejects_gaps_and_oversized_entries() {
    let sim = SimStorage::new(1);
    let options = LogOptions { entry_bytes_max: 1000, ..tiny() };
    let (mut log, _) = Log::open(shared(&sim), options).unwrap();
    fill(&mut log, 2, 1..=2, 100);
    for (wrong, len) in [(id(2, 4), 10), (id(2, 2), 10), (id(1, 3), 10), (id(2, 3), 1001)] {
        let refused = append(&mut log, wrong, &payload(1, 1, len));
        assert!(matches!(refused, Err(Error::Misuse { .. })), "{wrong:?}");
    }
    log.begin().extend_from_slice(b"abandoned");
    fill(&mut log, 2, 3..=3, 1000);
    log.sync().unwrap();
    drop(log);
    let (log, _) = Log::open(shared(&sim), tiny()).unwrap();
    assert_eq!(contents(&log.reader()).len(), 3);
}

#[test]
fn stores_entries_larger_than_a_segment() {
    let sim = SimStorage::new(1);
    let (mut log, _) = Log::open(shared(&sim), tiny()).unwrap();
    fill(&mut log, 1, 1..=3, 100);
    fill(&mut log, 1, 4..=4, 100_000);
    fill(&mut log, 1, 5..=6, 100);
    log.sync().unwrap();
    let before = contents(&log.reader());
    drop(log);
    let (log, _) = Log::open(shared(&sim), tiny()).unwrap();
    assert_eq!(contents(&log.reader()), before);
    assert_eq!(before[3].1.len(), 100_000);
}

#[test]
fn restarts_add_no_segments() {
    let sim = SimStorage::new(1);
    for _ in 0..20 {
        let (mut log, _) = Log::open(shared(&sim), tiny()).unwrap();
        log.seal().unwrap();
        drop(log);
    }
    assert_eq!(sim.list().unwrap().iter().filter(|n| n.ends_with(".seg")).count(), 1);
}

#[test]
fn locks_the_directory() {
    let sim = SimStorage::new(1);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("data");
    let real = || Arc::new(RealStorage::open(&path).unwrap());
    let held = [Log::open(shared(&sim), tiny()).unwrap(), Log::open(real(), tiny()).unwrap()];
    assert!(matches!(Log::open(shared(&sim), tiny()), Err(Error::Locked { .. })));
    let refused = Log::open(real(), tiny()).unwrap_err();
    assert!(refused.to_string().contains("in use by another process"), "{refused}");
    drop(held);
    Log::open(real(), tiny()).unwrap();
    let mode =
        std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(&path).unwrap().permissions());
    assert_eq!(mode & 0o777, 0o700);
}

#[test]
fn rejects_an_unknown_version() {
    let sim = SimStorage::new(1);
    drop(Log::open(shared(&sim), tiny()).unwrap());
    let line = sim.contents("FORMAT").unwrap();
    assert_eq!(line, b"isthmus data directory, format 2\n");
    assert!(sim.overwrite("FORMAT", line.len() as u64 - 2, b"9"));
    let refused = Log::open(shared(&sim), tiny()).unwrap_err();
    assert!(matches!(&refused, Error::UnknownVersion { found, .. } if found == "9"), "{refused}");
    assert!(refused.to_string().contains("start the release that wrote it"), "{refused}");
}

#[test]
fn states_no_format_that_it_does_not_know() {
    let sim = SimStorage::new(1);
    drop(Log::open(shared(&sim), tiny()).unwrap());
    state_format(&sim, FORMAT_VERSION).unwrap();
    let line = sim.contents("FORMAT").unwrap();
    state_format(&sim, FORMAT_VERSION_OPENED).unwrap();
    let refused = state_format(&sim, FORMAT_VERSION + 1).unwrap_err();
    assert!(matches!(refused, Error::UnknownVersion { .. }), "{refused}");
    assert_eq!(sim.contents("FORMAT").unwrap(), line);
}

/// The upgrade is atomic: the directory opens after a power cut at any operation.
#[test]
fn upgrades_an_older_format() {
    let sim = SimStorage::new(1);
    let (mut log, _) = Log::open(shared(&sim), tiny()).unwrap();
    append(&mut log, LogId { term: 1, index: 1 }, b"kept").unwrap();
    log.close().unwrap();
    let line = sim.contents("FORMAT").unwrap();
    assert!(sim.overwrite("FORMAT", line.len() as u64 - 2, b"1"));
    let undisturbed = sim.fork();
    drop(Log::open(shared(&undisturbed), tiny()).unwrap());
    assert_eq!(undisturbed.contents("FORMAT").unwrap(), line);
    assert_eq!(
        undisturbed.crash(1).contents("FORMAT").unwrap(),
        line,
        "the upgrade is not durable"
    );
    for cut in 0..undisturbed.operations() {
        for seed in 0..8 {
            let disk = sim.fork();
            disk.inject(cut, Fault::PowerCut);
            drop(Log::open(shared(&disk), tiny()));
            let disk = disk.crash(seed);
            let (log, recovered) = Log::open(shared(&disk), tiny()).unwrap();
            assert_eq!(recovered.last.index, 1);
            drop(log);
            assert_eq!(disk.contents("FORMAT").unwrap(), line);
        }
    }
    // A damaged directory is refused and not upgraded.
    let segment = sim.list().unwrap().into_iter().find(|n| n.starts_with("log-")).unwrap();
    assert!(sim.flip_bit(&segment, 4096 + 65, 1));
    drop(Log::open(shared(&sim), tiny()).unwrap_err());
    assert!(sim.contents("FORMAT").unwrap().ends_with(b"1\n"));
}

#[test]
fn an_error_ends_the_log() {
    let sim = SimStorage::new(1);
    let (mut log, _) = Log::open(shared(&sim), tiny()).unwrap();
    fill(&mut log, 1, 1..=1, 100);
    sim.inject(sim.operations(), Fault::Eio);
    let failed = log.sync().unwrap_err();
    assert!(failed.to_string().starts_with("cannot sync log-"), "{failed}");
    let operations = sim.operations();
    let later = [
        log.sync().map(drop),
        log.flush(),
        log.seal(),
        log.purge_to(id(1, 1)),
        log.truncate_from(1),
        log.save_hard_state(HardState { term: 1, ..HardState::default() }),
        append(&mut log, id(1, 2), b"later"),
        log.close(),
    ];
    for result in later {
        assert_eq!(result.unwrap_err().to_string(), failed.to_string());
    }
    assert_eq!(sim.operations(), operations, "it tried again");
}

#[test]
fn rewrites_data_from_the_page_cache() {
    // After a failed sync, the data can be in the page cache but not on the disk. If only the
    // process restarts, recovery reads that data, and must write it again before it reports it.
    for seed in 0..200 {
        let sim = SimStorage::new(seed);
        let (mut log, _) = Log::open(shared(&sim), tiny()).unwrap();
        fill(&mut log, 1, 1..=4, 700);
        log.sync().unwrap();
        fill(&mut log, 1, 5..=8, 700);
        sim.inject(sim.operations(), Fault::Eio);
        log.sync().unwrap_err();
        drop(log);
        let (log, recovered) = Log::open(shared(&sim), tiny()).unwrap();
        assert_eq!(recovered.last.index, 8);
        drop(log);
        let (_, recovered) = Log::open(shared(&sim.crash(seed)), tiny()).unwrap();
        assert_eq!(recovered.last.index, 8, "seed {seed}");
    }
}
