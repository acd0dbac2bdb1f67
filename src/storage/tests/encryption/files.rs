//! Encrypted segments, page files and checkpoints.

use std::{
    io::{Read, Write},
    sync::Arc,
};

use super::{encrypted, files, master, open, read_pages, unlock_with, used, write_pages};
use crate::common::{append, contents, payload, shared, tiny};
use isthmus_storage::{
    Error, Log, LogId, Result, SharedStorage, SimStorage, Storage, checkpoint,
    encryption::{Mode, Randomness, active_key},
    fs::Pace,
    pages::{self, PageFile, PageReceiver},
};

const LENS: [usize; 4] = [700, 0, 24, 300_000];

fn sent(file: &PageFile) -> Vec<u8> {
    let mut bytes = Vec::new();
    file.send(&mut |piece| bytes.write_all(piece)).unwrap();
    assert!(bytes.len() as u64 == file.sent_bytes() && bytes.starts_with(&file.sent_header()));
    bytes
}

fn receive(storage: &SharedStorage, bytes: &[u8], piece: usize) -> Result<Arc<PageFile>> {
    let mut receiver = PageReceiver::create(storage, 1, Pace::default())?;
    bytes.chunks(piece).try_for_each(|piece| receiver.append(piece))?;
    receiver.finish()
}

fn has(sim: &SimStorage, text: &[u8]) -> bool {
    files(sim).values().any(|bytes| bytes.windows(24).any(|window| *window == text[..24]))
}

#[test]
fn page_files_travel_between_nodes_with_different_keys() {
    let plain = SimStorage::new(1);
    let pages = write_pages(&shared(&plain), 1, &LENS).unwrap();
    let original = plain.contents(&pages::file_name(1)).unwrap();
    assert!(has(&plain, &pages[0].1));
    for (key, piece) in [(1, 7), (2, 333), (3, original.len())] {
        let sim = SimStorage::new(2);
        let storage = open(&sim, &[key], Mode::Encrypt).unwrap();
        let file = receive(&storage, &original, piece).unwrap();
        assert_eq!(file.key(), active_key(&storage));
        read_pages(&PageFile::open(&storage, 1).unwrap(), &pages).unwrap();
        assert!(!has(&sim, &pages[0].1));
        assert!(sent(&file) == original, "a plain node gets the file back");
    }
}

#[test]
fn an_encrypting_receiver_refuses_damage() {
    let source = encrypted(&SimStorage::new(1));
    write_pages(&source, 1, &[40, 1]).unwrap();
    let bytes = sent(&PageFile::open(&source, 1).unwrap());
    let storage = encrypted(&SimStorage::new(2));
    let must_refuse = |bytes: &[u8]| {
        assert!(matches!(receive(&storage, bytes, 50), Err(Error::Corrupt { .. })));
        assert_eq!(pages::list(&storage).unwrap(), [0; 0]);
    };
    for at in 0..bytes.len() {
        must_refuse(&bytes[..at]);
        let mut flipped = bytes.clone();
        flipped[at] ^= 4;
        must_refuse(&flipped);
    }
    must_refuse(&[&bytes[..], &[0]].concat());
}

#[test]
fn a_copy_has_the_key_of_its_directory() {
    let sim = SimStorage::new(1);
    let pages = write_pages(&shared(&sim), 1, &LENS).unwrap();
    let storage = encrypted(&sim);
    let plain = PageFile::open(&storage, 1).unwrap();
    assert!(matches!(plain.rewrite(&storage, Pace::default(), &|| true), Err(Error::Stopped)));
    drop(plain.rewrite(&storage, Pace::default(), &|| false).unwrap());
    assert_eq!(sim.list().unwrap(), ["KEYS", "KEYS.copy", &pages::file_name(1)]);
    let rewritten = plain.rewrite(&storage, Pace::default(), &|| false).unwrap().install().unwrap();
    for file in [plain, rewritten] {
        read_pages(&file, &pages).unwrap();
        let backup = SimStorage::new(2);
        let target = storage.keyring().unwrap().share_with(shared(&backup)).unwrap();
        file.copy_to(&target, Pace::default()).unwrap();
        read_pages(&PageFile::open(&encrypted(&backup), 1).unwrap(), &pages).unwrap();
        assert!(!has(&backup, &pages[0].1) && !has(&sim, &pages[0].1));
    }
}

#[test]
fn checkpoints_of_several_blocks_read_back() {
    let sim = SimStorage::new(1);
    let storage = encrypted(&sim);
    for len in [0, 24, 256 << 10, 600_000] {
        let content = &payload(1, 1, len)[..len];
        checkpoint::write(&storage, 5, 1, |out| out.write_all(content)).unwrap();
        let mut reader = checkpoint::open_latest(&storage).unwrap().unwrap();
        let mut read = Vec::new();
        reader.read_to_end(&mut read).unwrap();
        assert!(read == content && reader.meta().bytes == len as u64);
        assert!(len == 0 || !has(&sim, content));
        assert!(matches!(checkpoint::open_latest(&sim), Err(Error::Encrypted { .. })));
    }
}

#[test]
fn a_truncated_idle_log_still_gets_rid_of_plain_segments() {
    let sim = SimStorage::new(1);
    let id = |index| LogId { term: 1, index };
    let (mut log, _) = Log::open(shared(&sim), tiny()).unwrap();
    (1..=5).for_each(|index| append(&mut log, id(index), &payload(index, 0, 100)).unwrap());
    log.close().unwrap();
    let storage = encrypted(&sim);
    let (mut log, _) = Log::open(Arc::clone(&storage), tiny()).unwrap();
    assert_eq!(used(&sim).purge_needed(active_key(&storage)), Some(5));
    log.truncate_from(4).unwrap();
    log.follow_key().unwrap();
    assert_eq!(used(&sim).purge_needed(active_key(&storage)), Some(3));
    log.purge_to(id(3)).unwrap();
    assert_eq!(used(&sim).plain.files, 0);
}

/// Continues the segment of a cleanly closed log in two copies of its directory.
fn continue_two_copies(between: impl Fn(&Randomness)) {
    let (sim, randomness) = (SimStorage::new(1), Randomness::simulated(1));
    let open = |sim: &SimStorage| {
        let storage = unlock_with(sim, master(&[1], &randomness), Mode::Encrypt, &randomness);
        Log::open(storage.unwrap(), tiny()).unwrap().0
    };
    open(&sim).close().unwrap();
    for (mark, copy) in [(1, sim.fork()), (2, sim.fork())] {
        let mut log = open(&copy);
        between(&randomness);
        append(&mut log, LogId { term: 1, index: 1 }, &payload(1, mark, 100)).unwrap();
        assert_eq!(contents(&log.reader())[0].1, payload(1, mark, 100));
        assert_eq!(used(&copy).keys.values().map(|coverage| coverage.files).sum::<u64>(), 1);
    }
}

#[test]
fn copies_of_a_directory_use_different_nonces() {
    continue_two_copies(|_| {});
}

#[test]
#[should_panic(expected = "one key and nonce cover two texts")]
fn the_simulation_notices_a_repeated_nonce() {
    continue_two_copies(|randomness| randomness.reseed(2));
}
