//! Recovery removes torn writes at the end of the log, and refuses damage with its file and offset.

use std::io::Read;

use crate::common::{append, contents, payload, shared, spoil, tiny};
use isthmus_storage::{
    Error, HardState, Log, LogId, LogOptions, Recovered, SalvagedLog, SimStorage, Storage,
    checkpoint,
    fs::{OpKind, Rng},
    reader,
    verify::{VerifyOptions, verify},
};
use isthmus_test_support::seeds::{Announce, seeds};

const FIRST_RECORD: usize = 4096;

fn id(index: u64) -> LogId {
    LogId { term: 1, index }
}

fn options() -> LogOptions {
    LogOptions { segment_bytes: 16 << 10, ..tiny() }
}

/// Where records with these payload lengths begin and end in a segment.
fn record_bounds(lens: &[usize]) -> Vec<(usize, usize)> {
    let mut at = FIRST_RECORD;
    lens.iter()
        .map(|len| {
            let bounds = (at, at + 64 + len);
            at = bounds.1.next_multiple_of(8);
            bounds
        })
        .collect()
}

fn last_segment(sim: &SimStorage) -> String {
    sim.list().unwrap().into_iter().rfind(|name| name.starts_with("log-")).unwrap()
}

/// A payload that does not end in zeros: otherwise, after a cut, zeros could complete it by chance.
fn body(index: u64, len: usize) -> Vec<u8> {
    let mut bytes = payload(index, 1, len);
    bytes[len - 1] |= 1;
    bytes
}

/// Payload lengths of 64 records, with every remainder modulo the alignment.
fn lens() -> Vec<usize> {
    (0..64).map(|n| 16 + (n * 7) % 31).collect()
}

/// A disk whose last segment was recycled and has 64 records, synced together or one by one.
/// Also returns what the segment contained before.
fn recycled(one_by_one: bool) -> (SimStorage, Log, String, Vec<u8>, u64) {
    let sim = SimStorage::new(5);
    let (mut log, _) = Log::open(shared(&sim), options()).unwrap();
    let mut index = 0;
    let mut fill = |log: &mut Log, len: usize| {
        index += 1;
        append(log, id(index), &body(index, len)).unwrap();
        index
    };
    // Fills segments with short records, which the purge turns into spares.
    for _ in 0..400 {
        fill(&mut log, 40);
    }
    let last = log.last_log_id();
    log.purge_to(last).unwrap();
    let spare = sim.list().unwrap().into_iter().find(|name| name.starts_with("spare-")).unwrap();
    let stale = sim.contents(&spare).unwrap();
    // A purge beyond the end begins a new segment in the recycled file.
    let base = last.index + 10;
    log.purge_to(id(base)).unwrap();
    let name = last_segment(&sim);
    assert_eq!(sim.contents(&name).unwrap()[8192..], stale[8192..], "the segment was not recycled");
    for (n, len) in (1..).zip(lens()) {
        append(&mut log, id(base + n), &body(base + n, len)).unwrap();
        if one_by_one {
            log.sync().unwrap();
        }
    }
    log.sync().unwrap();
    (sim, log, name, stale, base)
}

fn open(sim: &SimStorage) -> Result<(Log, Recovered), Error> {
    Log::open(shared(sim), options())
}

/// Opens a damaged disk: the log must refuse it and change nothing.
fn refused(sim: &SimStorage, what: &str) -> (String, u64) {
    let before = sim.operations();
    match open(sim) {
        Err(Error::Corrupt { file, offset, .. }) => {
            let changes = sim.trace().into_iter().skip(before as usize);
            assert!(
                changes.clone().all(|op| op.kind == OpKind::SyncDir),
                "{what}: the log changed something"
            );
            (file, offset)
        }
        other => panic!("{what}: not refused as damaged, but {:?}", other.map(|(_, r)| r)),
    }
}

#[test]
fn recovers_a_torn_write_at_every_byte() {
    let (sim, log, name, stale, base) = recycled(false);
    drop(log);
    let whole = sim.contents(&name).unwrap();
    let bounds = record_bounds(&lens());
    let end = bounds.last().unwrap().1;
    let mut rng = Rng::new(1);
    let garbage: Vec<u8> = (0..whole.len()).map(|_| rng.next_u64() as u8).collect();
    let zeros = vec![0; whole.len()];
    for cut in FIRST_RECORD..=end {
        // An old record exactly where the next one would begin.
        let next = cut.next_multiple_of(8);
        let record = FIRST_RECORD + 104 * (cut % 50);
        let mut shifted = stale.clone();
        let len = (whole.len() - next).min(stale.len() - record);
        shifted[next..next + len].copy_from_slice(&stale[record..record + len]);
        for (what, tail) in
            [("zeros", &zeros), ("garbage", &garbage), ("stale", &stale), ("shifted", &shifted)]
        {
            let disk = sim.fork();
            disk.overwrite(&name, cut as u64, &tail[cut..]);
            let (log, recovered) = open(&disk).unwrap();
            // The new tail may begin with the same bytes as the old one.
            let same = (cut..end).take_while(|&at| tail[at] == whole[at]).count();
            let expected = bounds.iter().filter(|(_, to)| *to <= cut + same).count() as u64;
            assert_eq!(recovered.last.index, base + expected, "cut at {cut}, tail of {what}");
            let found = contents(&log.reader());
            for (n, (at, bytes)) in found.iter().enumerate() {
                assert_eq!((at.index, bytes), (base + 1 + n as u64, &body(at.index, bytes.len())));
            }
        }
    }
}

#[test]
fn rejects_damaged_durable_records() {
    let (sim, log, name, _, base) = recycled(true);
    let bounds = record_bounds(&lens());
    let last = bounds.len() - 1;
    for (n, (from, to)) in bounds.iter().enumerate() {
        for at in [*from, from + 9, from + 30, from + 64, to - 1] {
            let disk = sim.fork();
            assert!(disk.flip_bit(&name, at as u64, 3));
            if n < last {
                let location = refused(&disk, &format!("record {n} at {at}"));
                assert_eq!(location, (name.clone(), *from as u64));
            } else {
                // Nothing was written after it, so recovery takes it for a torn write.
                let (_, recovered) = open(&disk).unwrap();
                assert_eq!(recovered.last.index, base + last as u64);
            }
        }
    }
    // A seal after the last record proves that it was durable.
    let mut log = log;
    log.seal().unwrap();
    drop(log);
    assert!(sim.flip_bit(&name, bounds[last].0 as u64 + 70, 1));
    assert_eq!(refused(&sim, "sealed"), (name, bounds[last].0 as u64));
}

#[test]
fn rejects_damaged_and_missing_segments() {
    let sim = SimStorage::new(5);
    let (mut log, _) = Log::open(shared(&sim), options()).unwrap();
    for index in 1..=300 {
        append(&mut log, id(index), &body(index, 100)).unwrap();
    }
    drop(log);
    let segments: Vec<_> =
        sim.list().unwrap().into_iter().filter(|name| name.starts_with("log-")).collect();
    assert!(segments.len() > 2);
    let disk = sim.fork();
    disk.flip_bit(&segments[0], 4096 + 168 * 5 + 80, 0);
    assert_eq!(refused(&disk, "record 5"), (segments[0].clone(), 4096 + 168 * 5));
    let disk = sim.fork();
    disk.flip_bit(&segments[1], 20, 0);
    assert_eq!(refused(&disk, "header"), (segments[1].clone(), 0));
    let disk = sim.fork();
    disk.remove(&segments[1]).unwrap();
    assert_eq!(refused(&disk, "missing in the middle").0, segments[0]);
    let disk = sim.fork();
    disk.remove(&segments[0]).unwrap();
    assert_eq!(refused(&disk, "missing at the beginning").0, segments[1]);
    let disk = sim.fork();
    disk.remove("state").unwrap();
    assert_eq!(refused(&disk, "state missing").0, "state");
    let disk = sim.fork();
    disk.remove("FORMAT").unwrap();
    assert_eq!(refused(&disk, "format missing").0, "FORMAT");
    for segment in &segments {
        sim.remove(segment).unwrap();
    }
    assert_eq!(refused(&sim, "all segments missing").0, "state");
}

#[test]
fn detects_a_deleted_or_truncated_newest_segment() {
    for has_spare in [false, true] {
        let sim = SimStorage::new(5);
        let (mut log, _) = open(&sim).unwrap();
        if has_spare {
            log.prepare_spare().unwrap();
        }
        let before = sim.trace().len();
        for index in 1..=100 {
            append(&mut log, id(index), &body(index, 100)).unwrap();
            log.sync().unwrap();
        }
        drop(log);
        let operations = sim.trace().into_iter().skip(before);
        let syncs = operations.filter(|op| op.kind == OpKind::Sync && op.file == "state");
        assert_eq!(syncs.count(), 1, "one for the second segment");
        let name = last_segment(&sim);
        let whole = sim.contents(&name).unwrap();
        for kept in [0, FIRST_RECORD, FIRST_RECORD + 168, whole.len() - 1] {
            // The size of a growing segment is not synced.
            let disk = if has_spare || kept == 0 { sim.crash(1) } else { sim.fork() };
            disk.remove(&name).unwrap();
            if kept > 0 {
                disk.create(&name).unwrap().write_at(&whole[..kept], 0).unwrap();
            }
            assert_eq!(refused(&disk, "the end is lost"), (name.clone(), kept as u64));
            assert_eq!(verify(&disk, &VerifyOptions::default(), &mut |_| {}).unwrap().damage, 1);
            assert!(SalvagedLog::read(&disk).unwrap().is_end_lost);
        }
    }
}

/// Fills a directory with files of every kind and closes the log cleanly.
fn full(sim: &SimStorage) -> u64 {
    let (mut log, _) = Log::open(shared(sim), tiny()).unwrap();
    for index in 1..=40 {
        append(&mut log, id(index), &body(index, 500)).unwrap();
    }
    log.sync().unwrap();
    checkpoint::write(sim, 20, 1, |out| out.write_all(&body(20, 5000))).unwrap();
    log.purge_to(id(20)).unwrap();
    log.truncate_from(38).unwrap();
    append(&mut log, LogId { term: 3, index: 38 }, &body(38, 100)).unwrap();
    let hard = HardState { term: 3, voted_for: Some(2), vote_committed: true, committed: 37 };
    log.save_hard_state(hard).unwrap();
    log.close().unwrap();
    38
}

#[test]
fn detects_flipped_bits() {
    let sim = SimStorage::new(9);
    full(&sim);
    let read = |disk: &SimStorage| -> Result<_, Error> {
        let (log, recovered) = Log::open(shared(disk), tiny())?;
        let mut content = Vec::new();
        if let Some(mut reader) = checkpoint::open_latest(disk)? {
            reader.read_to_end(&mut content).unwrap();
        }
        let first = recovered.purged.index + 1;
        let entries = log.reader().read(first, u64::MAX, usize::MAX)?;
        Ok((recovered.hard_state, recovered.last, recovered.purged, entries, content))
    };
    let expected = read(&sim.fork()).unwrap();
    let names = sim.list().unwrap();
    let mut detected = 0;
    let flips = seeds(10_000);
    for seed in flips.clone() {
        let _announce = Announce(seed);
        let mut rng = Rng::new(seed);
        let name = &names[rng.below(names.len() as u64) as usize];
        let size = sim.contents(name).unwrap().len() as u64;
        let (at, bit) = (rng.below(size), rng.below(8) as u8);
        let disk = sim.fork();
        assert!(disk.flip_bit(name, at, bit));
        match read(&disk) {
            Err(Error::Corrupt { .. } | Error::UnknownVersion { .. }) => detected += 1,
            Err(e) => panic!("bit {bit} of {name} at {at}: {e}"),
            Ok(found) => {
                assert!(found == expected, "bit {bit} of {name} at {at} changed something")
            }
        }
    }
    assert!(flips.end - flips.start < 1000 || detected > 1000, "{detected} detected");
}

#[test]
fn locates_damage_in_a_checkpoint() {
    let sim = SimStorage::new(9);
    let content = body(1, 600_000);
    checkpoint::write(&sim, 7, 2, |out| out.write_all(&content)).unwrap();
    let name = "checkpoint-00000000000000000007.ckp";
    let mut reader = checkpoint::open_latest(&sim).unwrap().unwrap();
    assert_eq!((reader.meta().index, reader.meta().term, reader.meta().bytes), (7, 2, 600_000));
    let mut found = Vec::new();
    reader.read_to_end(&mut found).unwrap();
    assert!(found == content);
    let block = 32 + (256 << 10);
    for (at, offset) in [
        (3, 0),
        (40, 40),
        (5000, 40),
        (40 + block, 40 + block),
        (40 + 2 * block + 99, 40 + 2 * block),
    ] {
        let disk = sim.fork();
        disk.flip_bit(name, at, 1);
        match checkpoint::open_latest(&disk) {
            Err(Error::Corrupt { file, offset: found, .. }) => {
                assert_eq!((file.as_str(), found), (name, offset));
            }
            other => panic!("bit flipped at {at}: {other:?}"),
        }
    }
    let older = checkpoint::write(&sim, 6, 2, |_| Ok(()));
    assert!(matches!(older, Err(Error::Misuse { .. })));
    checkpoint::write(&sim, 8, 2, |_| Ok(())).unwrap();
    assert_eq!(sim.list().unwrap(), ["checkpoint-00000000000000000008.ckp"]);
    let failed = checkpoint::write(&sim, 9, 2, |out| {
        out.write_all(&content)?;
        Err(std::io::Error::other("no more"))
    });
    assert!(failed.unwrap_err().to_string().contains("no more"));
    assert_eq!(sim.list().unwrap(), ["checkpoint-00000000000000000008.ckp"]);
}

#[test]
fn reader_accepts_any_bytes() {
    let (sim, log, name, stale, _) = recycled(false);
    drop(log);
    let whole = sim.contents(&name).unwrap();
    let summary = reader::scan(&whole).unwrap();
    assert_eq!((summary.entries, summary.beyond), (64, 0));
    assert!(summary.last_sequence >= summary.durable_sequence);
    for seed in seeds(4000) {
        let _announce = Announce(seed);
        let mut rng = Rng::new(seed);
        let mut bytes = if rng.chance(50) { whole.clone() } else { stale.clone() };
        spoil(&mut bytes, &mut rng);
        if let Ok(summary) = reader::scan(&bytes) {
            assert!(summary.payload_bytes <= bytes.len() as u64);
        }
    }
}
