//! Page files sent to another node: a file is accepted only if it arrived complete and unchanged,
//! and a failed transfer leaves nothing behind.

use std::{io::Write, sync::Arc};

use crate::common::{payload, shared};
use isthmus_storage::{
    Error, Result, SharedStorage, SimStorage, Storage,
    fs::{Fault, Pace},
    pages::{self, PageAddress, PageFile, PageOptions, PageReceiver, PageWriter},
};

const NUMBER: u64 = 5;

type Written = Vec<(PageAddress, Vec<u8>)>;

fn pace() -> Pace {
    Pace { sync_bytes: 500, rest_percent: 0 }
}

/// Writes a page file; returns its pages and its bytes as they are sent to another node.
fn sent(lens: &[usize]) -> (Written, Vec<u8>) {
    let storage = shared(&SimStorage::new(7));
    let options = PageOptions { pace: pace() };
    let mut writer = PageWriter::create(&storage, NUMBER, options).unwrap();
    let mut written = Vec::new();
    for (n, len) in (0..).zip(lens) {
        let content = payload(n, NUMBER, *len);
        written.push((writer.append(&content).unwrap(), content));
    }
    let file = writer.finish().unwrap();
    let mut bytes = Vec::new();
    file.send(&mut |piece| bytes.write_all(piece)).unwrap();
    assert_eq!(bytes.len() as u64, file.sent_bytes());
    (written, bytes)
}

fn receive(
    storage: &SharedStorage,
    number: u64,
    bytes: &[u8],
    piece: usize,
) -> Result<Arc<PageFile>> {
    let mut receiver = PageReceiver::create(storage, number, pace())?;
    for piece in bytes.chunks(piece) {
        receiver.append(piece)?;
    }
    receiver.finish()
}

fn read(file: &PageFile, written: &Written) {
    for (at, content) in written {
        assert!(file.read(*at).unwrap() == *content, "{at:?}: wrong content");
    }
    assert_eq!(file.verify().unwrap().pages, written.len() as u64);
}

#[test]
fn received_file_survives_a_power_cut() {
    let (written, bytes) = sent(&[700, 0, 16, 2000]);
    for piece in [1, 7, 333, bytes.len()] {
        let sim = SimStorage::new(piece as u64);
        let storage = shared(&sim);
        let file = receive(&storage, NUMBER, &bytes, piece).unwrap();
        assert_eq!((file.number(), file.bytes()), (NUMBER, bytes.len() as u64));
        read(&file, &written);
        assert_eq!(sim.contents(&pages::file_name(NUMBER)).unwrap(), bytes);
        // The checkpoint that names the file syncs the directory.
        sim.sync_dir().unwrap();
        for seed in 0..8 {
            read(&PageFile::open(&sim.crash(seed), NUMBER).unwrap(), &written);
        }
    }
}

#[test]
fn replaces_a_file_of_an_aborted_transfer() {
    let (written, bytes) = sent(&[700, 16]);
    let sim = SimStorage::new(1);
    let storage = shared(&sim);
    // The process was killed during an earlier transfer, which left a longer file.
    let left = sim.create(&pages::file_name(NUMBER)).unwrap();
    left.write_at(&[9; 4096], 0).unwrap();
    read(&receive(&storage, NUMBER, &bytes, 100).unwrap(), &written);
    // A complete file is replaced too; whoever has it open can still read it.
    let open = PageFile::open(&*storage, NUMBER).unwrap();
    read(&receive(&storage, NUMBER, &bytes, 100).unwrap(), &written);
    read(&open, &written);
    assert_eq!(pages::list(&*storage).unwrap(), [NUMBER]);
}

/// Receives bytes that are no complete page file: they must be refused and removed.
fn must_refuse(what: &str, number: u64, bytes: &[u8]) {
    let sim = SimStorage::new(1);
    let refused = receive(&shared(&sim), number, bytes, 200).map(drop);
    let name = pages::file_name(number);
    match refused {
        Err(Error::Corrupt { file, .. }) => assert_eq!(file, name, "{what}"),
        other => panic!("{what}: not refused as damaged, but {other:?}"),
    }
    assert_eq!(sim.list().unwrap(), [""; 0], "{what}: a file is left");
}

#[test]
fn rejects_every_flipped_bit() {
    let (_, bytes) = sent(&[40, 1, 70]);
    for at in 0..bytes.len() {
        for bit in 0..8 {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1 << bit;
            must_refuse(&format!("bit {bit} at {at}"), NUMBER, &damaged);
        }
    }
}

#[test]
fn rejects_another_length_or_number() {
    let (_, bytes) = sent(&[40, 1, 70]);
    for len in 0..bytes.len() {
        must_refuse(&format!("{len} bytes"), NUMBER, &bytes[..len]);
    }
    let more = [&bytes[..], &[0; 100]].concat();
    must_refuse("more bytes", NUMBER, &more);
    must_refuse("another number", NUMBER + 1, &bytes);
}

#[test]
fn removes_the_file_of_an_aborted_transfer() {
    let (_, bytes) = sent(&[700, 16]);
    let sim = SimStorage::new(1);
    let mut receiver = PageReceiver::create(&shared(&sim), NUMBER, pace()).unwrap();
    receiver.append(&bytes[..600]).unwrap();
    assert_eq!(sim.list().unwrap(), [pages::file_name(NUMBER)]);
    drop(receiver);
    assert_eq!(sim.list().unwrap(), [""; 0]);
}

#[test]
fn removes_the_file_after_any_disk_error() {
    let (written, bytes) = sent(&[700, 16, 900]);
    let sim = SimStorage::new(1);
    receive(&shared(&sim), NUMBER, &bytes, 200).unwrap();
    let operations = sim.operations();
    assert!(operations > 5);
    for number in 0..operations {
        for fault in [Fault::Eio, Fault::Enospc] {
            let sim = SimStorage::new(1);
            sim.inject(number, fault);
            match receive(&shared(&sim), NUMBER, &bytes, 200) {
                // Some operations cannot fail this way: a full disk can still sync.
                Ok(file) => read(&file, &written),
                Err(error) => {
                    assert!(matches!(error, Error::Io { .. }), "{error}");
                    assert_eq!(sim.list().unwrap(), [""; 0], "{fault:?} at {number}");
                }
            }
        }
    }
    // The receiver reads the file again to check it. If that fails, it must refuse the file.
    let reads = sim.reads();
    assert!(reads > 0);
    for number in 0..reads {
        let sim = SimStorage::new(1);
        sim.inject_read_error(number);
        let refused = receive(&shared(&sim), NUMBER, &bytes, 200).map(drop).unwrap_err();
        assert!(matches!(refused, Error::Io { .. }), "{refused}");
        assert_eq!(sim.list().unwrap(), [""; 0]);
    }
}
