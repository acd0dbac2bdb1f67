//! Verification reports every damaged location, agrees with recovery about what is damage, and
//! changes nothing.

use std::io::Read;

use crate::common::{append, oracle, payload, shared, tiny};
use isthmus_storage::{
    Error, Log, LogId, RealStorage, SimStorage, Storage, checkpoint,
    damage::{self, NOTE_NAME},
    fs::Rng,
    pages::{self, PageAddress, PageFile, PageOptions, PageWriter},
    verify::{Condition, Finding, Report, Severity, VerifyOptions, inspect, verify},
};
use isthmus_test_support::seeds::{Announce, seeds};

const CHECKPOINT: &str = "checkpoint-00000000000000000020.ckp";

fn page_file(number: u64) -> String {
    format!("pages-{number:020}.pag")
}

fn id(index: u64) -> LogId {
    LogId { term: 1, index }
}

/// Fills a directory with several segments, a checkpoint of three blocks at entry 20, and the page
/// files 3 and 4 with five pages each. Closes the log cleanly.
fn full(sim: &SimStorage) -> Vec<PageAddress> {
    let (mut log, _) = Log::open(shared(sim), tiny()).unwrap();
    log.prepare_spare().unwrap();
    fill(&mut log, 1..=60);
    let mut addresses = Vec::new();
    for number in [3, 4] {
        let mut writer = PageWriter::create(&shared(sim), number, PageOptions::default()).unwrap();
        for n in 0..5 {
            addresses.push(writer.append(&payload(n, number, 200)).unwrap());
        }
        writer.finish().unwrap();
    }
    checkpoint::write(sim, 20, 1, |out| out.write_all(&payload(20, 1, 600_000))).unwrap();
    log.purge_to(id(20)).unwrap();
    log.truncate_from(58).unwrap();
    append(&mut log, LogId { term: 3, index: 58 }, &payload(58, 1, 100)).unwrap();
    log.close().unwrap();
    addresses
}

fn fill(log: &mut Log, indexes: std::ops::RangeInclusive<u64>) {
    for index in indexes {
        append(log, id(index), &payload(index, 1, 500)).unwrap();
        log.sync().unwrap();
    }
}

/// Verifies a disk, and checks that this changes nothing.
fn run(sim: &SimStorage, options: &VerifyOptions) -> (Report, Vec<Finding>) {
    let before = sim.operations();
    let mut findings = Vec::new();
    let report = verify(sim, options, &mut |finding| findings.push(finding.clone())).unwrap();
    assert_eq!(sim.operations(), before, "verifying changed something");
    let count = |severity| findings.iter().filter(|f| f.severity == severity).count() as u64;
    assert_eq!(report.damage, count(Severity::Damage));
    assert_eq!(report.harmless, count(Severity::Harmless));
    (report, findings)
}

/// The locations of all findings of a severity.
fn locations(findings: &[Finding], severity: Severity) -> Vec<(String, u64)> {
    let of_it = findings.iter().filter(|finding| finding.severity == severity);
    let mut locations: Vec<_> = of_it.map(|f| (f.file.clone(), f.offset.unwrap())).collect();
    locations.sort();
    locations
}

fn segments(sim: &SimStorage) -> Vec<String> {
    sim.list().unwrap().into_iter().filter(|name| name.starts_with("log-")).collect()
}

#[test]
fn lists_a_clean_directory() {
    let sim = SimStorage::new(1);
    full(&sim);
    let (report, findings) = run(&sim, &VerifyOptions::default());
    assert_eq!(findings, []);
    assert_eq!(report.format, Some(2));
    assert_eq!(report.state.unwrap().purged, id(20));
    assert_eq!(report.last_index, Some(58));
    let names: Vec<_> = report.segments.iter().map(|segment| segment.file.clone()).collect();
    assert_eq!(names, segments(&sim));
    let (last, others) = report.segments.split_last().unwrap();
    assert!(others.len() >= 2);
    assert!(others.iter().all(|segment| segment.condition == Condition::Full));
    assert_eq!((last.condition, last.last_index), (Condition::Sealed, Some(58)));
    // Each segment continues where the previous one ended. The first has entries that were purged.
    assert!(report.segments[0].first_index.unwrap() <= 21);
    for pair in others.windows(2) {
        assert_eq!(pair[1].first_index, pair[0].last_index.map(|last| last + 1));
        let entries = pair[0].last_index.unwrap() - pair[0].first_index.unwrap() + 1;
        let bytes = sim.contents(&pair[0].file).unwrap().len() as u64;
        assert_eq!((pair[0].entries, pair[0].bytes), (entries, bytes));
    }
    let [found] = report.checkpoints.as_slice() else { panic!("{:?}", report.checkpoints) };
    assert_eq!((found.file.as_str(), found.index, found.term), (CHECKPOINT, 20, Some(1)));
    assert_eq!(found.bytes, sim.contents(CHECKPOINT).unwrap().len() as u64);
    let pages: Vec<_> = report.pages.iter().map(|file| (file.number, file.pages)).collect();
    assert_eq!(pages, [(3, 5), (4, 5)]);
    assert_eq!(report.spares.len(), 2);
    let listed =
        inspect(&sim, &VerifyOptions::default(), &mut |finding| panic!("{finding:?}")).unwrap();
    assert_eq!(listed, report);
}

#[test]
fn accepts_an_empty_directory() {
    let (report, findings) = run(&SimStorage::new(1), &VerifyOptions::default());
    assert_eq!((report.format, report.has_data, findings.len()), (None, false, 0));
    assert_eq!(report, Report { last_index: None, ..Report::default() });
}

/// The offset of record `n`. Each has a header of 64 bytes, 500 bytes of payload and 4 of padding.
fn record(n: u64) -> u64 {
    4096 + n * 568
}

#[test]
fn reports_every_damaged_location() {
    let sim = SimStorage::new(1);
    let addresses = full(&sim);
    let names = segments(&sim);
    let block = 32 + (256 << 10);
    let (three, four) = (page_file(3), page_file(4));
    let planted = [
        // Two payloads and a header in one segment, and a header in the next one.
        (names[0].clone(), record(1) + 70, record(1)),
        (names[0].clone(), record(3) + 10, record(3)),
        (names[0].clone(), record(5) + 563, record(5)),
        (names[1].clone(), record(0) + 30, record(0)),
        // Two blocks of the checkpoint.
        (CHECKPOINT.to_owned(), 40 + 100, 40),
        (CHECKPOINT.to_owned(), 40 + block + 4, 40 + block),
        // The content of a page and the header of another one; the end record of the other file.
        (three.clone(), addresses[1].offset + 41, addresses[1].offset),
        (three, addresses[3].offset + 9, addresses[3].offset),
        (four.clone(), addresses[9].offset + 240 + 5, addresses[9].offset + 240),
        (four, addresses[6].offset + 50, addresses[6].offset),
        // Both copies of the state (the first one below): the whole file is refused.
        ("state".to_owned(), 4096 + 24, 0),
    ];
    for (file, at, _) in &planted {
        assert!(sim.flip_bit(file, *at, 2), "{file} at {at}");
    }
    assert!(sim.flip_bit("state", 24, 2));
    assert!(sim.flip_bit("FORMAT", 3, 2));
    let (report, findings) = run(&sim, &VerifyOptions::default());
    let mut expected: Vec<_> = planted.iter().map(|(file, _, at)| (file.clone(), *at)).collect();
    expected.push(("FORMAT".to_owned(), 0));
    expected.sort();
    assert_eq!(locations(&findings, Severity::Damage), expected, "{findings:#?}");
    assert_eq!(locations(&findings, Severity::Harmless), []);
    assert!(findings.iter().all(|f| f.advice.contains("restore") && !f.what.is_empty()));
    let damaged =
        |segment: &&isthmus_storage::verify::SegmentReport| segment.condition == Condition::Damaged;
    assert_eq!(report.segments.iter().filter(damaged).count(), 2);
    assert!(report.checkpoints[0].damaged && report.pages.iter().all(|file| file.damaged));
    assert_eq!(report.pages.iter().map(|file| file.pages).collect::<Vec<_>>(), [3, 4]);
}

#[test]
fn reports_missing_files() {
    let sim = SimStorage::new(1);
    full(&sim);
    let names = segments(&sim);
    let gone = |name: &str| {
        let disk = sim.fork();
        disk.remove(name).unwrap();
        locations(&run(&disk, &VerifyOptions::default()).1, Severity::Damage)
    };
    let at = |file: &str, offset: u64| vec![(file.to_owned(), offset)];
    assert_eq!(gone("state"), at("state", 0));
    assert_eq!(gone("FORMAT"), at("FORMAT", 0));
    // The checkpoint was the only copy of purged entries.
    assert_eq!(gone(CHECKPOINT), at("state", 0));
    assert_eq!(gone(&names[0]), at(&names[1], 0));
    let before = gone(&names[1]);
    assert_eq!(before[0].0, names[0], "{before:?}");
    let disk = sim.fork();
    names.iter().for_each(|name| disk.remove(name).unwrap());
    let (_, findings) = run(&disk, &VerifyOptions::default());
    assert_eq!(locations(&findings, Severity::Damage), at("state", 0));
    // A damaged segment header is reported once, and not as damage in other segments.
    for name in &names {
        let disk = sim.fork();
        disk.flip_bit(name, 40, 0);
        let (report, findings) = run(&disk, &VerifyOptions::default());
        assert_eq!(locations(&findings, Severity::Damage), at(name, 0));
        assert_eq!(report.segments.len(), names.len());
    }
}

#[test]
fn distinguishes_torn_writes_from_damage() {
    let sim = SimStorage::new(1);
    let (mut log, _) = Log::open(shared(&sim), tiny()).unwrap();
    fill(&mut log, 1..=5);
    drop(log);
    let name = segments(&sim).pop().unwrap();
    let (report, findings) = run(&sim, &VerifyOptions::default());
    assert_eq!(locations(&findings, Severity::Harmless), [(name.clone(), record(5))]);
    assert_eq!(report.segments[0].condition, Condition::Open);
    // Nothing was written after the last record, so it is taken for a torn write, as in recovery.
    for at in [record(4) + 8, record(4) + 100] {
        let disk = sim.fork();
        disk.flip_bit(&name, at, 1);
        let (report, findings) = run(&disk, &VerifyOptions::default());
        assert_eq!(locations(&findings, Severity::Damage), []);
        assert_eq!(locations(&findings, Severity::Harmless), [(name.clone(), record(4))]);
        assert_eq!(report.last_index, Some(4));
        Log::open(shared(&disk), tiny()).unwrap();
    }
    let disk = sim.fork();
    disk.flip_bit(&name, record(2) + 100, 1);
    let (report, findings) = run(&disk, &VerifyOptions::default());
    assert_eq!(locations(&findings, Severity::Damage), [(name.clone(), record(2))]);
    assert_eq!((report.last_index, report.segments[0].entries), (None, 4));
    // A seal after the last record proves that it was durable.
    let (mut log, _) = Log::open(shared(&sim), tiny()).unwrap();
    fill(&mut log, 6..=7);
    log.seal().unwrap();
    drop(log);
    let (report, findings) = run(&sim, &VerifyOptions::default());
    assert_eq!(findings, [], "an idle log that is killed needs no repair");
    assert_eq!(report.segments.last().unwrap().condition, Condition::Sealed);
    let last = segments(&sim).pop().unwrap();
    sim.flip_bit(&last, record(1) + 100, 1);
    let (_, findings) = run(&sim, &VerifyOptions::default());
    assert_eq!(locations(&findings, Severity::Damage), [(last, record(1))]);
}

#[test]
fn inspect_reads_files_with_noted_damage() {
    let sim = SimStorage::new(1);
    full(&sim);
    let (file, offset) = (page_file(3), 32);
    let known = Error::Corrupt { file: file.clone(), offset, reason: "found before".to_owned() };
    assert!(damage::note(&sim, &known).unwrap());
    let (report, findings) = run(&sim, &VerifyOptions::default());
    assert_eq!(locations(&findings, Severity::Harmless), [(file.clone(), offset)]);
    assert_eq!((report.damage, report.noted[0].number), (0, 3));
    let damaged = sim.fork();
    for number in [3, 4] {
        damaged.flip_bit(&page_file(number), offset + 60, 0);
    }
    let mut findings = Vec::new();
    let options = VerifyOptions::default();
    inspect(&damaged, &options, &mut |finding| findings.push(finding.clone())).unwrap();
    assert_eq!(locations(&findings, Severity::Damage), [(file, offset)]);
    sim.flip_bit(NOTE_NAME, 0, 0);
    let (_, findings) = run(&sim, &options);
    assert_eq!(locations(&findings, Severity::Harmless), [(NOTE_NAME.to_owned(), 0)]);
}

#[test]
fn one_damaged_state_copy_is_harmless() {
    let sim = SimStorage::new(1);
    full(&sim);
    for (at, slot) in [(30, 0), (4096 + 30, 4096)] {
        let disk = sim.fork();
        disk.flip_bit("state", at, 0);
        let (report, findings) = run(&disk, &VerifyOptions::default());
        assert_eq!(locations(&findings, Severity::Damage), []);
        assert_eq!(locations(&findings, Severity::Harmless), [("state".to_owned(), slot)]);
        assert_eq!(report.state.unwrap().purged, id(20));
    }
}

#[test]
fn verifies_only_needed_page_files() {
    let sim = SimStorage::new(1);
    full(&sim);
    // A power cut left an incomplete page file.
    let mut writer = PageWriter::create(&shared(&sim), 9, PageOptions::default()).unwrap();
    writer.append(&vec![1; 100_000]).unwrap();
    std::mem::forget(writer);
    let nine = (page_file(9), sim.contents(&page_file(9)).unwrap().len() as u64 - 40);
    let (_, findings) = run(&sim, &VerifyOptions::default());
    assert_eq!(
        locations(&findings, Severity::Damage),
        [nine],
        "without a list, all files are needed"
    );
    let only =
        |numbers: &[u64]| VerifyOptions { pages_needed: Some(numbers.iter().copied().collect()) };
    let (report, findings) = run(&sim, &only(&[3, 4]));
    assert_eq!(locations(&findings, Severity::Damage), []);
    assert_eq!(locations(&findings, Severity::Harmless), [(page_file(9), 0)]);
    let needed: Vec<_> = report.pages.iter().map(|file| (file.number, file.needed)).collect();
    assert_eq!(needed, [(3, Some(true)), (4, Some(true)), (9, Some(false))]);
    let (_, findings) = run(&sim, &only(&[3, 4, 7]));
    assert_eq!(locations(&findings, Severity::Damage), [(page_file(7), 0)]);
}

/// Whether a broker would refuse the disk at its start or when it reads all data.
fn refuses(disk: &SimStorage) -> bool {
    let read = || -> Result<(), Error> {
        let (log, recovered) = Log::open(shared(disk), tiny())?;
        let first = recovered.purged.index + 1;
        log.reader().read(first, u64::MAX, usize::MAX)?;
        let newest = checkpoint::open_latest(disk)?;
        let index = newest.as_ref().map_or(0, |reader| reader.meta().index);
        if let Some(mut reader) = newest {
            reader.read_to_end(&mut Vec::new()).unwrap();
        }
        for number in pages::list(disk)? {
            PageFile::open(disk, number)?.verify()?;
        }
        if recovered.purged.index > index {
            return Err(Error::Misuse { reason: "the checkpoint is missing".to_owned() });
        }
        Ok(())
    };
    match read() {
        Ok(()) => false,
        Err(Error::Io { .. }) => panic!("a simulated disk without faults failed"),
        Err(_) => true,
    }
}

/// Damages up to three locations, or removes files.
fn plant(disk: &SimStorage, rng: &mut Rng) {
    let names = disk.list().unwrap();
    for _ in 0..=rng.below(3) {
        // Often in the last segment, where damage and torn writes are hard to distinguish.
        let last = names.iter().rfind(|name| name.starts_with("log-") && rng.chance(40));
        let name = last.unwrap_or_else(|| &names[rng.below(names.len() as u64) as usize]);
        let Some(size) = disk.contents(name).map(|bytes| bytes.len() as u64) else { continue };
        let at = rng.below(size);
        match rng.below(20) {
            0 => drop(disk.remove(name)),
            1..=4 => {
                let len = rng.below(2000) as usize;
                assert!(disk.overwrite(name, at, &vec![0; len]));
            }
            _ => assert!(disk.flip_bit(name, at, rng.below(8) as u8)),
        }
    }
}

#[test]
fn verify_and_recovery_agree() {
    let closed = SimStorage::new(1);
    full(&closed);
    // Killed while writing; the last three records were not synced.
    let killed = closed.fork();
    let (mut log, _) = Log::open(shared(&killed), tiny()).unwrap();
    for index in 59..=66 {
        append(&mut log, LogId { term: 3, index }, &payload(index, 1, 400)).unwrap();
        if index <= 63 {
            log.sync().unwrap();
        }
    }
    drop(log);
    let mut counts = [0; 2];
    for seed in seeds(2000) {
        let _announce = Announce(seed);
        let mut rng = Rng::new(seed);
        let disk = if rng.chance(50) { closed.fork() } else { killed.crash(seed) };
        plant(&disk, &mut rng);
        let mut findings = Vec::new();
        let verified = verify(&disk, &VerifyOptions::default(), &mut |finding| {
            findings.push(finding.clone());
        });
        let damaged = verified.map_or(true, |report| report.damage > 0);
        assert_eq!(damaged, refuses(&disk.fork()), "{findings:#?}");
        counts[usize::from(damaged)] += 1;
    }
    assert!(counts.iter().sum::<i32>() < 2000 || counts.iter().all(|n| *n > 100), "{counts:?}");
}

#[test]
fn power_cuts_leave_no_damage() {
    for seed in seeds(150) {
        let _announce = Announce(seed);
        // Called with each disk after a power cut, before recovery.
        let prepare = |sim: &SimStorage| {
            let (_, findings) = run(sim, &VerifyOptions::default());
            assert_eq!(locations(&findings, Severity::Damage), [], "{findings:#?}");
        };
        oracle::run_power_cuts(seed, &prepare).unwrap();
    }
}

#[test]
fn reports_unreadable_files_and_continues() {
    let sim = SimStorage::new(1);
    full(&sim);
    let reads = {
        let counted = sim.fork();
        run(&counted, &VerifyOptions::default());
        counted.reads()
    };
    let mut reported = 0;
    for number in 0..reads {
        let disk = sim.fork();
        disk.inject_read_error(number);
        let mut findings = Vec::new();
        let result = verify(&disk, &VerifyOptions::default(), &mut |f| findings.push(f.clone()));
        match result {
            // Without the list of files and their format it cannot continue.
            Err(error) => assert!(matches!(error, Error::Io { .. })),
            Ok(report) => {
                assert!(report.damage <= 1, "read {number}: {findings:#?}");
                reported += report.damage;
            }
        }
    }
    assert!(reported > reads / 2, "{reported} of {reads} errors were reported");
}

#[test]
fn verifies_an_older_format() {
    let fixture = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/v1");
    let storage = RealStorage::read_only(fixture).unwrap();
    let _lock = storage.lock().unwrap();
    let report = verify(&storage, &VerifyOptions::default(), &mut |f| panic!("{f:?}")).unwrap();
    assert_eq!((report.format, report.last_index), (Some(1), Some(39)));
    assert_eq!(report.segments.len(), 2);
}

#[test]
fn read_only_storage_refuses_changes() {
    let dir = tempfile::tempdir().unwrap();
    let missing = RealStorage::read_only(dir.path().join("missing")).unwrap_err();
    assert_eq!(missing.kind(), std::io::ErrorKind::NotFound);
    let writable = RealStorage::open(dir.path()).unwrap();
    writable.create("a").unwrap().write_at(b"content", 0).unwrap();
    let storage = RealStorage::read_only(dir.path()).unwrap();
    let file = storage.open("a").unwrap();
    let refused = [
        storage.create("b").map(drop),
        storage.rename("a", "b"),
        storage.remove("a"),
        storage.sync_dir(),
        file.preallocate(100),
    ];
    for result in refused {
        assert_eq!(result.unwrap_err().kind(), std::io::ErrorKind::ReadOnlyFilesystem);
    }
    file.write_at(b"x", 0).unwrap_err();
    assert_eq!(std::fs::read(dir.path().join("a")).unwrap(), b"content");
    // The lock file does not exist yet; afterwards it does.
    drop(storage.lock().unwrap());
    assert_eq!(storage.list().unwrap(), ["a"]);
    let held = writable.lock().unwrap();
    assert_eq!(storage.lock().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
    drop(held);
    let held = storage.lock().unwrap();
    assert_eq!(writable.lock().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
    drop(held);
    writable.lock().unwrap();
}
