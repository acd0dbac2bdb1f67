//! Encryption at rest.

mod crash;
mod files;
mod keys;
mod tampering;

use std::{collections::BTreeMap, io::Read, sync::Arc};

use crate::common::{append, contents, payload, shared, tiny};
use isthmus_storage::{
    Log, LogId, Result, SharedStorage, SimStorage, Storage, checkpoint,
    encryption::{
        EncryptionOptions, LocalMasterKey, MasterKey, Mode, Randomness, Secret, Usage, unlock,
        usage,
    },
    pages::{PageAddress, PageFile, PageOptions, PageWriter},
};

type Pages = Vec<(PageAddress, Vec<u8>)>;

fn secret(number: u8) -> Secret {
    Secret::from_bytes(&[number; 32]).unwrap()
}

/// A key file with these keys; the first is the current one.
fn master(numbers: &[u8], randomness: &Randomness) -> Arc<dyn MasterKey> {
    let previous = numbers[1..].iter().copied().map(secret).collect();
    Arc::new(LocalMasterKey::new(secret(numbers[0]), previous, randomness.clone()))
}

fn unlock_with(
    sim: &SimStorage,
    master: Arc<dyn MasterKey>,
    mode: Mode,
    randomness: &Randomness,
) -> Result<SharedStorage> {
    unlock(
        shared(sim),
        EncryptionOptions { master, mode, randomness: randomness.clone(), now_ms: 7 },
    )
}

/// Opens a disk with the master keys `numbers`.
fn open(sim: &SimStorage, numbers: &[u8], mode: Mode) -> Result<SharedStorage> {
    let randomness = Randomness::system();
    unlock_with(sim, master(numbers, &randomness), mode, &randomness)
}

fn encrypted(sim: &SimStorage) -> SharedStorage {
    open(sim, &[1], Mode::Encrypt).unwrap()
}

fn used(storage: &dyn Storage) -> Usage {
    usage(storage, &|_| None).unwrap()
}

fn files(sim: &SimStorage) -> BTreeMap<String, Vec<u8>> {
    let read = |name: String| (name.clone(), sim.contents(&name).unwrap());
    sim.list().unwrap().into_iter().map(read).collect()
}

fn write_pages(storage: &SharedStorage, number: u64, lens: &[usize]) -> Result<Pages> {
    let mut writer = PageWriter::create(storage, number, PageOptions::default())?;
    let mut pages = Pages::new();
    for (n, len) in (0..).zip(lens) {
        let content = payload(n, number + 1000, *len)[..*len].to_vec();
        pages.push((writer.append(&content)?, content));
    }
    writer.finish().map(|_| pages)
}

fn read_pages(file: &PageFile, pages: &Pages) -> Result<()> {
    for (at, content) in pages {
        assert!(file.read(*at)? == *content, "{at:?} has other content");
    }
    file.verify().map(|report| assert_eq!(report.pages, pages.len() as u64))
}

/// Writes a closed log of three entries, a checkpoint and page file 1.
fn fill(storage: &SharedStorage) -> Pages {
    let (mut log, _) = Log::open(Arc::clone(storage), tiny()).unwrap();
    for index in 1..=3 {
        append(&mut log, LogId { term: 1, index }, &payload(index, 0, 36)).unwrap();
    }
    log.close().unwrap();
    checkpoint::write(storage, 2, 1, |out| out.write_all(&payload(9, 9, 50))).unwrap();
    write_pages(storage, 1, &[40, 0, 40]).unwrap()
}

/// Reads all that [`fill`] wrote.
fn read_all(storage: &SharedStorage, pages: &Pages) -> Result<()> {
    let (log, _) = Log::open(Arc::clone(storage), tiny())?;
    let entries: Vec<_> = contents(&log.reader()).into_iter().map(|(_, entry)| entry).collect();
    assert_eq!(entries, [1, 2, 3].map(|index| payload(index, 0, 36)));
    let mut content = Vec::new();
    checkpoint::open_latest(storage)?.unwrap().read_to_end(&mut content).unwrap();
    assert_eq!(content, payload(9, 9, 50));
    read_pages(&*PageFile::open(storage, 1)?, pages)
}
