//! The file of data keys, and the readers of encrypted files, over any bytes: no panic, and nothing
//! but what was written is ever read.
//!
//! The input is laid over a directory that was really written. Key files get a valid checksum.
#![no_main]

use std::{
    io::{Read, Write},
    sync::{Arc, OnceLock},
};

use isthmus_storage::{
    AppendEntry, EntryMeta, Log, LogOptions, Result, SalvagedLog, SharedStorage, SimStorage,
    Storage, checkpoint,
    encryption::{
        EncryptionOptions, KeyError, KeyId, LocalMasterKey, MasterKey, Mode, Randomness,
        RecoveryKey, Secret, Wrapping, unlock, unlock_for_recovery, usage,
    },
    fs::Pace,
    pages::{PageAddress, PageFile, PageOptions, PageReceiver, PageWriter},
    small,
    verify::{VerifyOptions, verify},
};
use libfuzzer_sys::fuzz_target;

const TEXT: [u8; 30] = [7; 30];
const PAGE: PageAddress = PageAddress { file: 1, offset: 32, len: 30 };
const KEYS: [&str; 2] = ["KEYS", "KEYS.copy"];
const RECOVERY_KEYS: [&str; 1] = ["KEYS.recovery"];

fn private_key() -> Secret {
    Secret::from_bytes(&[2; 32]).expect("32 bytes")
}

struct WithRecoveryKey(LocalMasterKey);

impl MasterKey for WithRecoveryKey {
    fn wrap(&self, id: KeyId, secret: &Secret) -> Result<Wrapping, KeyError> {
        self.0.wrap(id, secret)
    }

    fn unwrap(&self, id: KeyId, wrapping: &Wrapping) -> Result<Secret, KeyError> {
        self.0.unwrap(id, wrapping)
    }

    fn is_current(&self, wrapping: &Wrapping) -> bool {
        self.0.is_current(wrapping)
    }

    fn recovery_key(&self) -> Option<RecoveryKey> {
        Some(RecoveryKey::of(&private_key()))
    }
}

fn open(disk: &SimStorage) -> Result<SharedStorage> {
    let randomness = Randomness::simulated(1);
    let secret = Secret::from_bytes(&[1; 32]).expect("32 bytes");
    let master =
        Arc::new(WithRecoveryKey(LocalMasterKey::new(secret, Vec::new(), randomness.clone())));
    let options = EncryptionOptions { master, mode: Mode::Encrypt, randomness, now_ms: 0 };
    unlock(Arc::new(disk.clone()), options)
}

fn log_options() -> LogOptions {
    LogOptions { segment_bytes: 8 << 10, spares: 0, ..LogOptions::default() }
}

/// Writes a directory. Also returns its page file as it is sent to another node.
fn write() -> Result<(SimStorage, Vec<u8>)> {
    let disk = SimStorage::new(1);
    let storage = open(&disk)?;
    let (mut log, _) = Log::open(Arc::clone(&storage), log_options())?;
    let meta = EntryMeta { group: 0, term: 1, index: 1, kind: 0 };
    log.append(&[AppendEntry { meta, payload: &[&TEXT] }])?;
    log.close()?;
    checkpoint::write(&storage, 1, 1, |out| out.write_all(&TEXT))?;
    let mut writer = PageWriter::create(&storage, PAGE.file, PageOptions::default())?;
    writer.append(&TEXT)?;
    let mut sent = Vec::new();
    writer.finish()?.send(&mut |piece| sent.write_all(piece)).expect("it was just written");
    Ok((disk, sent))
}

fn read(disk: &SimStorage) -> Result<()> {
    drop(usage(disk, &|_| None));
    drop(verify(disk, &VerifyOptions::default(), &mut |_| {}));
    let storage = open(disk)?;
    drop(verify(&storage, &VerifyOptions::default(), &mut |_| {}));
    assert!(SalvagedLog::read(&storage)?.entries().all(|entry| entry.payload == TEXT));
    assert!(TEXT.starts_with(&checkpoint::remains(&storage)?.content));
    if let Some(file) = PageFile::open_damaged(&storage, PAGE.file) {
        let mut pages = file.find_pages().into_iter().filter_map(|(_, at)| file.read(at).ok());
        assert!(pages.all(|page| page == TEXT));
    }
    assert_eq!(PageFile::open(&storage, PAGE.file)?.read(PAGE)?, TEXT);
    let mut content = Vec::new();
    let mut reader = checkpoint::open_latest(&storage)?.expect("there is one");
    reader.read_to_end(&mut content).expect("it was verified");
    assert_eq!(content, TEXT);
    let entries = Log::open(storage, log_options())?.0.reader().read(1, 2, usize::MAX)?;
    assert!(entries.len() == 1 && entries[0].payload == TEXT);
    Ok(())
}

fn recover(disk: &SimStorage) -> Result<()> {
    let storage = unlock_for_recovery(Arc::new(disk.clone()), &[private_key()])?;
    assert_eq!(PageFile::open(&storage, PAGE.file)?.read(PAGE)?, TEXT);
    Ok(())
}

fn receive(disk: &SimStorage, bytes: &[u8], piece: usize) -> Result<()> {
    let mut receiver = PageReceiver::create(&open(disk)?, PAGE.file, Pace::default())?;
    bytes.chunks(piece).try_for_each(|piece| receiver.append(piece))?;
    assert_eq!(receiver.finish()?.read(PAGE)?, TEXT);
    Ok(())
}

fuzz_target!(|input: &[u8]| {
    static WRITTEN: OnceLock<(SimStorage, Vec<u8>)> = OnceLock::new();
    let (disk, sent) = WRITTEN.get_or_init(|| write().expect("the disk has no faults"));
    assert!(RecoveryKey::from_checked_bytes(input).is_none() || input.len() == 36);
    let Some((&[which, low, high], overlay)) = input.split_first_chunk() else { return };
    let laid_over = |mut bytes: Vec<u8>| {
        let at = usize::from(u16::from_le_bytes([low, high])) % bytes.len();
        bytes.splice(at..bytes.len().min(at + overlay.len()), overlay.iter().copied());
        bytes
    };
    let disk = disk.fork();
    match which % 4 {
        0 => return drop(receive(&disk, &laid_over(sent.clone()), usize::from(which) + 1)),
        1 => {
            let names = if which & 4 == 0 { &KEYS[..] } else { &RECOVERY_KEYS[..] };
            let keys = small::read(&disk, names[0]).ok().flatten().expect("it was written");
            let keys = if which > 127 { overlay.to_vec() } else { laid_over(keys) };
            names.iter().for_each(|name| drop(small::write(&disk, name, &keys)));
        }
        _ => {
            let names = disk.list().expect("the disk has no faults");
            let name = &names[usize::from(which / 4) % names.len()];
            disk.overwrite(name, 0, &laid_over(disk.contents(name).expect("it was listed")));
        }
    }
    drop(recover(&disk));
    drop(read(&disk));
});
