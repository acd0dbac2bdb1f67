//! Opens a data directory with its master key.

use std::{io, sync::Arc};

use super::{
    Keyring, MasterKey, Randomness, StoredKey,
    key::DataKey,
    key_file::{self, KeyFile},
    keyring::Keys,
};
use crate::{
    error::{Error, Result},
    fs::{self, File, Lock, SharedStorage, Storage},
    verify::has_data,
};

/// What the directory is opened for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// New files are encrypted. Existing plain files can be read until they are replaced.
    Encrypt,
    /// New files are plain. Existing encrypted files can be read until they are replaced.
    Decrypt,
    /// Nothing is written, and the caller holds the lock.
    ReadOnly,
}

/// How to open a directory.
pub struct EncryptionOptions {
    /// Unwraps the data keys, and wraps new ones.
    pub master: Arc<dyn MasterKey>,
    /// What it is opened for.
    pub mode: Mode,
    /// For keys, salts and nonces.
    pub randomness: Randomness,
    /// The creation time of the first data key, in milliseconds since 1970.
    pub now_ms: u64,
}

/// Unwraps the data keys of `storage`, or creates the first one. Returns the storage to use from
/// then on, which must not be wrapped in another one. Call it before the log is opened. Blocks.
///
/// # Errors
/// [`Error::Key`] if the master key is wrong or unavailable, and [`Error::Corrupt`] if `KEYS` is
/// missing, damaged or not authentic; nothing was changed then. [`Error::UnknownKey`], and errors of the operating system.
pub fn unlock(storage: SharedStorage, options: EncryptionOptions) -> Result<SharedStorage> {
    let EncryptionOptions { master, mode, randomness, now_ms } = options;
    let read = key_file::read(&*storage)?;
    let (generation, found, is_whole) = match &read {
        Some((file, is_whole)) => {
            (file.generation, unwrap(file, &*master, &randomness)?, *is_whole)
        }
        None if mode == Mode::ReadOnly => return Ok(storage),
        None if mode == Mode::Decrypt => return key_file::check_keys(&*storage).map(|()| storage),
        None => (0, Keys::default(), false),
    };
    let keyring =
        Keyring::new(storage, Arc::clone(&master), randomness, (generation, found.clone()));
    if mode != Mode::ReadOnly {
        let mut keys = found.clone();
        keyring.wrap_again(&mut keys, |wrapping| !master.is_current(wrapping))?;
        if keys.unwrapped.is_empty() {
            keyring.add_key(&mut keys, now_ms)?;
            keys.stored.accepts_plain = has_data(&*keyring.storage)?;
        }
        keys.stored.writes_plain = mode == Mode::Decrypt;
        keys.stored.accepts_plain |= keys.stored.writes_plain;
        let is_changed = keys.stored != found.stored;
        let _lock = fs::lock(&*keyring.storage)?;
        // Another process may have had the directory while this one waited for the key service.
        if key_file::read(&*keyring.storage)? != read {
            return Err(Error::Locked { dir: keyring.storage.location() });
        }
        let is_written = is_changed || !is_whole;
        if is_written {
            // Otherwise the wrong keys could replace what is left of the right ones.
            key_file::check_keys(&*keyring.storage)?;
        }
        clean_up(&*keyring.storage)?;
        if !is_changed {
            super::recovery::update(&*keyring.storage, master.recovery_key(), &keys)?;
        }
        if is_written {
            match keyring.replace(keys) {
                // A node must start on a full disk too; the next start repairs the other copy.
                Err(error) if error.is_disk_full() && !is_changed => {}
                result => result?,
            }
        }
    }
    Ok(Arc::new(EncryptedStorage(keyring)))
}

pub(super) fn unwrap(
    file: &KeyFile,
    master: &dyn MasterKey,
    randomness: &Randomness,
) -> Result<Keys> {
    let unwrap = |StoredKey { id, wrapping, .. }: &StoredKey| {
        let secret = master.unwrap(*id, wrapping)?;
        Ok(Arc::new(DataKey { id: *id, secret, randomness: randomness.clone() }))
    };
    let unwrapped: Vec<_> = file.stored.keys.iter().map(unwrap).collect::<Result<_>>()?;
    file.authenticate(&unwrapped)?;
    Ok(Keys { stored: file.stored.clone(), unwrapped })
}

/// Whether it is one of the broker's temporary files that hold messages. Operators may have their own.
fn is_leftover(name: &str) -> bool {
    let kinds = [("checkpoint-", ".ckp.tmp"), ("pages-", ".pag.tmp"), ("spare-", ".seg.tmp")];
    name == "snapshot.tmp"
        || kinds.iter().any(|(prefix, suffix)| name.starts_with(prefix) && name.ends_with(suffix))
}

/// Removes temporary files, which a crash may have left with plain content.
fn clean_up(storage: &dyn Storage) -> Result<()> {
    let names = storage.list().map_err(|e| Error::io("list", &storage.location(), e))?;
    for name in names.iter().filter(|name| is_leftover(name)) {
        storage.remove(name).map_err(|e| Error::io("remove", name, e))?;
    }
    // An earlier process may have left the name of `KEYS` in the page cache only.
    fs::sync_dir(storage)
}

/// A storage with its keys. The log, page files and checkpoints do the encrypting.
pub(super) struct EncryptedStorage(pub(super) Keyring);

impl Storage for EncryptedStorage {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.0.storage.create(name)
    }
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.0.storage.open(name)
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.storage.rename(from, to)
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.storage.remove(name)
    }
    fn list(&self) -> io::Result<Vec<String>> {
        self.0.storage.list()
    }
    fn sync_dir(&self) -> io::Result<()> {
        self.0.storage.sync_dir()
    }
    fn lock(&self) -> io::Result<Box<dyn Lock>> {
        self.0.storage.lock()
    }
    fn entropy(&self) -> u64 {
        self.0.storage.entropy()
    }
    fn location(&self) -> String {
        self.0.storage.location()
    }
    fn reserve(&self) -> Option<&Arc<fs::Reserve>> {
        self.0.storage.reserve()
    }
    fn keyring(&self) -> Option<&Keyring> {
        Some(&self.0)
    }
}
