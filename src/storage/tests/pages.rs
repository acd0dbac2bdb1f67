//! Page files: a finished file survives power cuts and disk errors, and an incomplete or damaged
//! one is never accepted.

use std::{collections::BTreeMap, sync::Arc};

use crate::common::{payload, shared, spoil};
use isthmus_storage::{
    Error, RealStorage, RecordingStorage, Result, SharedStorage, SimStorage, Storage,
    fs::{Fault, Op, OpKind, Pace, Recording, Rng, SyncSite},
    pages::{self, PageAddress, PageFile, PageOptions, PageWriter},
};
use isthmus_test_support::{
    planted::must_be_noticed,
    seeds::{Announce, seeds},
};

const HEADER: u64 = 32;
const RECORD: u64 = 40;

/// Options that sync every `sync_bytes`, so that even a short file is synced several times.
fn options(sync_bytes: u64) -> PageOptions {
    PageOptions { pace: Pace { sync_bytes, rest_percent: 0 } }
}

fn name(number: u64) -> String {
    format!("pages-{number:020}.pag")
}

/// The content of page `n` of a file.
fn content(file: u64, n: u64, len: usize) -> Vec<u8> {
    payload(n, file, len)
}

type Written = Vec<(PageAddress, Vec<u8>)>;

fn write(storage: &SharedStorage, number: u64, lens: &[usize]) -> Result<Written> {
    // Many syncs for a short file, few for a long one.
    let sync_bytes = if lens.iter().sum::<usize>() < 100_000 { 1000 } else { 1 << 20 };
    let mut writer = PageWriter::create(storage, number, options(sync_bytes))?;
    let mut written = Vec::new();
    for (n, len) in (0..).zip(lens) {
        let content = content(number, n, *len);
        written.push((writer.append(&content)?, content));
    }
    let bytes = writer.bytes();
    let file = writer.finish()?;
    assert_eq!(file.bytes(), bytes + RECORD);
    Ok(written)
}

/// Opens a file and checks every page: backwards by address, then all of them in order.
fn read(storage: &dyn Storage, number: u64, written: &Written) -> Result<()> {
    let file = PageFile::open(storage, number)?;
    assert_eq!(file.number(), number);
    for (at, content) in written.iter().rev() {
        assert!(file.read(*at)? == *content, "{at:?}: wrong content");
    }
    let report = file.verify()?;
    let content_bytes: usize = written.iter().map(|(_, content)| content.len()).sum();
    assert_eq!(report.pages, written.len() as u64);
    assert_eq!(report.pages, file.pages());
    assert_eq!(report.content_bytes, content_bytes as u64);
    assert_eq!(report.bytes, HEADER + RECORD * (report.pages + 1) + report.content_bytes);
    assert_eq!(report.bytes, file.bytes());
    Ok(())
}

/// The file and offset in an error, which must report damage.
fn damage_location<T: std::fmt::Debug>(result: Result<T>) -> (String, u64) {
    match result {
        Err(Error::Corrupt { file, offset, .. }) => (file, offset),
        other => panic!("not refused as damaged, but {other:?}"),
    }
}

#[test]
fn reads_pages_back() {
    let dir = tempfile::tempdir().unwrap();
    let real: SharedStorage = Arc::new(RealStorage::open(dir.path()).unwrap());
    for storage in [shared(&SimStorage::new(1)), real] {
        // 3 MiB is larger than the buffer for verifying, and than what is written between syncs.
        let lens = [300_000, 16, 999, 1000, 1001, 3 << 20, 262_144];
        let first = write(&storage, 7, &lens).unwrap();
        let second = write(&storage, 12, &[]).unwrap();
        read(&*storage, 7, &first).unwrap();
        read(&*storage, 12, &second).unwrap();
        assert_eq!(pages::list(&*storage).unwrap(), [7, 12]);
        // An existing file is not overwritten.
        let taken = PageWriter::create(&storage, 7, PageOptions::default()).unwrap_err();
        assert!(matches!(taken, Error::Io { action: "create", .. }), "{taken}");
        read(&*storage, 7, &first).unwrap();
        // An open file can be read even after it was removed.
        let open = PageFile::open(&*storage, 7).unwrap();
        pages::remove(&*storage, [7, 8]).unwrap();
        assert_eq!(pages::list(&*storage).unwrap(), [12]);
        assert!(open.read(first[0].0).unwrap() == first[0].1);
        let gone = PageFile::open(&*storage, 7).unwrap_err();
        assert!(matches!(gone, Error::Io { action: "open", .. }), "{gone}");
    }
}

#[test]
fn stores_an_empty_page() {
    let storage = shared(&SimStorage::new(1));
    let mut writer = PageWriter::create(&storage, 1, PageOptions::default()).unwrap();
    let at = [writer.append(b"").unwrap(), writer.append(b"x").unwrap()];
    let file = writer.finish().unwrap();
    assert_eq!((file.read(at[0]).unwrap(), file.read(at[1]).unwrap()), (vec![], b"x".to_vec()));
    assert_eq!(file.verify().unwrap().pages, 2);
}

#[test]
fn removes_an_abandoned_file() {
    let sim = SimStorage::new(1);
    let storage = shared(&sim);
    let mut writer = PageWriter::create(&storage, 1, PageOptions::default()).unwrap();
    writer.append(&[1; 5000]).unwrap();
    drop(writer);
    drop(PageWriter::create(&storage, 2, PageOptions::default()).unwrap());
    assert_eq!(sim.list().unwrap(), [""; 0]);
}

#[test]
fn small_pages_share_writes() {
    let sim = SimStorage::new(1);
    let mut lens = [30; 5000];
    lens[2500] = 200_000;
    let written = write(&shared(&sim), 1, &lens).unwrap();
    let writes = sim.trace().iter().filter(|op| op.kind == OpKind::Write).count();
    assert!(writes <= 10, "{writes} writes");
    read(&sim.crash(1), 1, &written).unwrap();
}

#[test]
fn syncs_after_the_configured_bytes() {
    let sim = SimStorage::new(1);
    let storage = shared(&sim);
    let mut writer = PageWriter::create(&storage, 1, options(1000)).unwrap();
    for _ in 0..10 {
        writer.append(&[1; 460]).unwrap();
    }
    // 5,032 bytes so far. The next page is larger than the distance between syncs.
    writer.append(&[2; 5000]).unwrap();
    let syncs = || sim.trace().iter().filter(|op| op.kind == OpKind::Sync).count();
    assert_eq!(syncs(), 10);
    writer.finish().unwrap();
    assert_eq!(syncs(), 12, "one sync before the end record and one after it");
}

#[test]
fn locates_every_flipped_bit() {
    let sim = SimStorage::new(3);
    let written = write(&shared(&sim), 5, &[16, 1, 70, 33]).unwrap();
    let size = sim.contents(&name(5)).unwrap().len() as u64;
    // The offset of the header, page or end record that contains a byte.
    let begins = |at: u64| {
        let end = size - RECORD;
        let pages = written.iter().map(|(page, _)| page.offset);
        pages.chain([0, end]).filter(|&begin| begin <= at).max().unwrap()
    };
    for at in 0..size {
        for bit in 0..8 {
            let disk = sim.fork();
            assert!(disk.flip_bit(&name(5), at, bit));
            let opened = PageFile::open(&disk, 5);
            if at < HEADER || at >= size - RECORD {
                assert_eq!(damage_location(opened), (name(5), begins(at)), "bit {bit} at {at}");
                continue;
            }
            let file = opened.unwrap();
            assert_eq!(damage_location(file.verify()), (name(5), begins(at)), "bit {bit} at {at}");
            for (page, content) in &written {
                if page.offset == begins(at) {
                    assert_eq!(damage_location(file.read(*page)), (name(5), page.offset));
                } else {
                    assert!(file.read(*page).unwrap() == *content);
                }
            }
            // The other pages are still found intact.
            let mut damages = Vec::new();
            let report = file.check(|error| {
                damages.push(damage_location::<()>(Err(error)));
                std::ops::ControlFlow::Continue(())
            });
            assert_eq!((report.pages, damages), (3, vec![(name(5), begins(at))]));
        }
    }
}

#[test]
fn rejects_another_length() {
    let sim = SimStorage::new(3);
    write(&shared(&sim), 5, &[16, 1, 70, 33]).unwrap();
    let whole = sim.contents(&name(5)).unwrap();
    let put = |bytes: &[u8]| {
        let disk = SimStorage::new(1);
        let file = disk.create(&name(5)).unwrap();
        if !bytes.is_empty() {
            file.write_at(bytes, 0).unwrap();
        }
        disk
    };
    for cut in 0..whole.len() {
        let (file, offset) = damage_location(PageFile::open(&put(&whole[..cut]), 5));
        assert_eq!(file, name(5));
        assert!(offset <= cut as u64);
    }
    PageFile::open(&put(&whole), 5).unwrap();
    let end = &whole[whole.len() - RECORD as usize..];
    for more in [&[0][..], &[0; 4096], end, &whole] {
        let longer = [&whole, more].concat();
        let expected = (name(5), (longer.len() as u64) - RECORD);
        assert_eq!(damage_location(PageFile::open(&put(&longer), 5)), expected);
    }
}

#[test]
fn rejects_pages_of_other_files() {
    let sim = SimStorage::new(3);
    let storage = shared(&sim);
    // All pages have the same content.
    let mut addresses = Vec::new();
    for number in [1, 2] {
        let mut writer = PageWriter::create(&storage, number, PageOptions::default()).unwrap();
        let pages = [(); 3].map(|()| writer.append(&[9; 100]).unwrap());
        writer.finish().unwrap();
        addresses.push(pages);
    }
    let first = sim.contents(&name(1)).unwrap();
    let page = |n: usize| {
        let from = addresses[0][n].offset as usize;
        first[from..from + 140].to_vec()
    };
    // A page replaced by another page of the same file, or by the page at the same offset of
    // another file.
    for (file, from, to) in [(1, 0, 1), (1, 2, 0), (2, 1, 1)] {
        let disk = sim.fork();
        let at = addresses[file as usize - 1][to];
        assert!(disk.overwrite(&name(file), at.offset, &page(from)));
        let open = PageFile::open(&disk, file).unwrap();
        assert_eq!(damage_location(open.read(at)), (name(file), at.offset));
        assert_eq!(damage_location(open.verify()), (name(file), at.offset));
    }
    // Equal content under the right header is accepted.
    let disk = sim.fork();
    let at = addresses[1][1];
    assert!(disk.overwrite(&name(2), at.offset + RECORD, &page(1)[RECORD as usize..]));
    PageFile::open(&disk, 2).unwrap().read(at).unwrap();
    // A whole file under another name.
    let disk = sim.fork();
    disk.rename(&name(1), &name(3)).unwrap();
    assert_eq!(damage_location(PageFile::open(&disk, 3)), (name(3), 16));
}

#[test]
fn rejects_invalid_addresses() {
    let sim = SimStorage::new(3);
    let written = write(&shared(&sim), 5, &[100, 50]).unwrap();
    let file = PageFile::open(&sim, 5).unwrap();
    let at = written[0].0;
    let reads = sim.reads();
    for (offset, len) in [
        (at.offset, u32::MAX),
        (u64::MAX, 10),
        (u64::MAX - RECORD, 10),
        (file.bytes(), 0),
        (file.bytes() - RECORD, 0),
        (at.offset, (file.bytes() - at.offset - 2 * RECORD + 1) as u32),
    ] {
        let refused = file.read(PageAddress { offset, len, ..at });
        assert_eq!(damage_location(refused), (name(5), offset));
    }
    assert_eq!(sim.reads(), reads, "an impossible address must not cause a read");
    for (offset, len) in [(at.offset, 99), (at.offset, 101), (0, 8), (at.offset + 1, 100)] {
        let refused = file.read(PageAddress { offset, len, ..at });
        assert_eq!(damage_location(refused), (name(5), offset));
    }
    let other = file.read(PageAddress { file: 6, ..at }).unwrap_err();
    assert!(matches!(other, Error::Misuse { .. }), "{other}");
}

/// What the storage has reported about each file.
#[derive(Default)]
struct Rounds {
    /// Files reported as finished, by number.
    finished: BTreeMap<u64, Written>,
    /// Removed files. The removal may not be durable yet.
    removed: Vec<u64>,
}

fn rounds(storage: &SharedStorage, known: &mut Rounds) -> Result<()> {
    for (number, lens) in [(1, &[700, 20, 1300][..]), (2, &[16; 40]), (3, &[2500])] {
        let written = write(storage, number, lens)?;
        known.finished.insert(number, written);
        if number == 2 {
            known.removed.push(1);
            known.finished.remove(&1);
            pages::remove(&**storage, [1])?;
        }
    }
    Ok(())
}

/// Checks that all finished files are intact, and that no incomplete file is accepted.
fn check(disk: &SimStorage, known: &Rounds) -> Result<(), String> {
    for (number, written) in &known.finished {
        read(disk, *number, written).map_err(|e| format!("finished file {number}: {e}"))?;
    }
    for number in pages::list(disk).map_err(|e| e.to_string())? {
        if known.finished.contains_key(&number) {
            continue;
        }
        // A file with an end record must be complete, even if it was never reported as finished.
        if let Ok(file) = PageFile::open(disk, number) {
            file.verify()
                .map_err(|e| format!("file {number} is accepted although it is incomplete: {e}"))?;
        }
    }
    Ok(())
}

fn cut_power(seed: u64, prepare: &dyn Fn(&SimStorage)) -> Result<(), String> {
    let count = {
        let sim = SimStorage::new(seed);
        rounds(&shared(&sim), &mut Rounds::default()).unwrap();
        sim.operations()
    };
    for cut in 0..=count {
        let sim = SimStorage::new(seed);
        prepare(&sim);
        sim.inject(cut, Fault::PowerCut);
        let mut known = Rounds::default();
        let result = rounds(&shared(&sim), &mut known);
        assert_eq!(result.is_ok(), cut == count);
        for crash in 0..4 {
            check(&sim.crash(seed * 4 + crash), &known).map_err(|e| format!("cut {cut}: {e}"))?;
        }
    }
    Ok(())
}

#[test]
fn finished_files_survive_power_cuts() {
    for seed in seeds(25) {
        let _announce = Announce(seed);
        cut_power(seed, &|_| {}).unwrap();
    }
}

#[test]
fn recorded_files_survive_power_cuts() {
    let dir = tempfile::tempdir().unwrap();
    let recorder = Arc::new(RecordingStorage::new(RealStorage::open(dir.path()).unwrap()));
    let recording = recorder.recording();
    let storage: SharedStorage = recorder;
    let mut finished = Vec::new();
    for number in 1..=3 {
        finished.push(write(&storage, number, &[700, 20, 1300]).unwrap());
        recording.note(number);
    }
    let ops = recording.ops();
    for cut in 0..=ops.len() {
        let sim = SimStorage::new(1);
        Recording::replay(&ops[..cut], &sim).unwrap();
        let noted = ops[..cut].iter().filter(|op| matches!(op, Op::Note(_))).count();
        let known = Rounds {
            finished: (1..).zip(finished.iter().take(noted).cloned()).collect(),
            removed: Vec::new(),
        };
        for seed in 0..8 {
            check(&sim.crash(seed), &known).unwrap();
        }
    }
}

#[test]
fn removes_the_file_after_any_error() {
    let count = {
        let sim = SimStorage::new(1);
        rounds(&shared(&sim), &mut Rounds::default()).unwrap();
        sim.trace()
    };
    for op in count {
        for fault in [Fault::Eio, Fault::Enospc, Fault::ShortWrite, Fault::ShortWriteThenFull] {
            let what = format!("{fault:?} at {op:?}");
            let sim = SimStorage::new(1);
            sim.inject(op.number, fault);
            let mut known = Rounds::default();
            let result = rounds(&shared(&sim), &mut known);
            let full = matches!(fault, Fault::Enospc | Fault::ShortWriteThenFull);
            match &result {
                Ok(()) => {
                    // The writer continues a short write. Other operations ignore these faults.
                    assert!(
                        matches!(fault, Fault::ShortWrite | Fault::ShortWriteThenFull),
                        "{what}"
                    );
                }
                Err(e) => {
                    assert_eq!(e.is_disk_full(), full, "{what}: {e}");
                    let action = match op.kind {
                        OpKind::Create => "create",
                        OpKind::Write => "write",
                        OpKind::Sync => "sync",
                        OpKind::SyncDir => "sync directory",
                        OpKind::Remove => "remove",
                        other => panic!("unexpected operation {other:?}"),
                    };
                    assert!(
                        matches!(e, Error::Io { action: a, .. } if *a == action),
                        "{what}: {e}"
                    );
                }
            }
            // Nothing is left of the file that failed, not even after a power cut.
            let left = pages::list(&sim).unwrap();
            let left: Vec<_> = left.into_iter().filter(|n| !known.removed.contains(n)).collect();
            assert_eq!(left, known.finished.keys().copied().collect::<Vec<_>>(), "{what}");
            check(&sim, &known).unwrap();
            check(&sim.crash(op.number), &known).unwrap();
        }
    }
}

#[test]
fn a_failed_sync_ends_the_writer() {
    let sim = SimStorage::new(1);
    let storage = shared(&sim);
    let mut writer = PageWriter::create(&storage, 1, options(1000)).unwrap();
    writer.append(&[1; 500]).unwrap();
    sim.inject(sim.operations() + 1, Fault::Eio);
    let failed = writer.append(&[1; 500]).unwrap_err().to_string();
    assert!(failed.contains("cannot sync"), "{failed}");
    let operations = sim.operations();
    assert_eq!(writer.append(b"x").unwrap_err().to_string(), failed);
    assert_eq!(sim.operations(), operations, "it tried again");
    assert_eq!(writer.finish().unwrap_err().to_string(), failed);
    assert_eq!(sim.list().unwrap(), [""; 0]);
}

#[test]
fn a_read_error_does_not_affect_other_reads() {
    let sim = SimStorage::new(1);
    let written = write(&shared(&sim), 1, &[100, 200]).unwrap();
    let disk = sim.fork();
    read(&disk, 1, &written).unwrap();
    for number in 0..disk.reads() {
        let disk = sim.fork();
        disk.inject_read_error(number);
        let failed = read(&disk, 1, &written).unwrap_err();
        assert!(matches!(failed, Error::Io { .. }), "read {number}: {failed}");
        read(&disk, 1, &written).unwrap();
    }
}

type Lie = (&'static str, fn(&SyncSite<'_>) -> bool);

#[test]
fn missing_syncs_are_noticed() {
    let lies: [Lie; 2] = [
        ("page files", |site| matches!(site, SyncSite::File(name) if name.starts_with("pages-"))),
        ("their names", |site| matches!(site, SyncSite::Directory(_))),
    ];
    for (what, lie) in lies {
        let prepare = |sim: &SimStorage| sim.ignore_syncs(lie);
        must_be_noticed(&format!("no syncs of {what}"), 0, |seed| cut_power(seed, &prepare));
    }
}

#[test]
fn reader_accepts_any_bytes() {
    let sim = SimStorage::new(3);
    let written = write(&shared(&sim), 5, &[16, 1, 700, 33]).unwrap();
    let whole = sim.contents(&name(5)).unwrap();
    for seed in seeds(2000) {
        let _announce = Announce(seed);
        let mut rng = Rng::new(seed);
        let mut bytes = whole.clone();
        spoil(&mut bytes, &mut rng);
        let disk = SimStorage::new(1);
        disk.create(&name(5)).unwrap().write_at(&bytes, 0).unwrap();
        let Ok(file) = PageFile::open(&disk, 5) else { continue };
        for (at, content) in &written {
            if let Ok(found) = file.read(*at) {
                assert!(found == *content);
            }
        }
        let report = file.check(|_| std::ops::ControlFlow::Continue(()));
        assert!(report.content_bytes <= bytes.len() as u64);
        assert_eq!(file.verify().is_ok(), bytes == whole);
    }
}
