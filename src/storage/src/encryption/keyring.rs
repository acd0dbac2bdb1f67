//! The unwrapped data keys of a directory, and their rotation.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use parking_lot::{Mutex, RwLock};

use super::{
    KeyError, KeyId, MasterKey, Randomness, Secret, StoredKey, StoredKeys, Wrapping, key::DataKey,
    key_file, recovery, unlock::EncryptedStorage, usage,
};
use crate::{
    error::{Error, Result},
    fs::{self, SharedStorage},
};

/// The most data keys at a time. With the largest wrappings they still fit into a small file.
const KEYS_MAX: usize = 8;

/// The data keys of a directory. Every change is durable before it takes effect.
pub struct Keyring {
    pub(super) storage: SharedStorage,
    master: Arc<dyn MasterKey>,
    randomness: Randomness,
    keys: RwLock<Keys>,
    /// The generation of `KEYS`. It is locked during a change, so readers never wait for the disk
    /// or the key service.
    generation: Mutex<u64>,
    is_closed: AtomicBool,
}

#[derive(Clone, Default)]
pub(super) struct Keys {
    pub(super) stored: StoredKeys,
    /// In the order of `stored`.
    pub(super) unwrapped: Vec<Arc<DataKey>>,
}

impl std::fmt::Debug for Keyring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keyring").field("keys", &self.stored()).finish_non_exhaustive()
    }
}

impl Keyring {
    pub(super) fn new(
        storage: SharedStorage,
        master: Arc<dyn MasterKey>,
        randomness: Randomness,
        (generation, keys): (u64, Keys),
    ) -> Keyring {
        let (keys, generation) = (RwLock::new(keys), Mutex::new(generation));
        Keyring { storage, master, randomness, keys, generation, is_closed: false.into() }
    }

    /// The keys, without their secrets. There are none once encryption is disabled.
    #[must_use]
    pub fn stored(&self) -> StoredKeys {
        self.keys.read().stored.clone()
    }

    /// Refuses further changes. A rotation that waits for the key service would otherwise write
    /// `KEYS` after the directory was unlocked.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    pub(super) fn accepts_plain(&self) -> bool {
        self.keys.read().stored.accepts_plain
    }

    pub(super) fn active(&self) -> Option<Arc<DataKey>> {
        let keys = self.keys.read();
        keys.unwrapped.last().filter(|_| !keys.stored.writes_plain).cloned()
    }

    pub(super) fn find(&self, id: KeyId) -> Option<Arc<DataKey>> {
        self.keys.read().unwrapped.iter().find(|key| key.id == id).cloned()
    }

    /// Creates a data key for all new files. If the master key has changed, all data keys are
    /// wrapped with the new one, as at a start. Blocks.
    ///
    /// # Errors
    /// [`Error::Key`], and errors of the operating system. The active key stays then.
    pub fn rotate_data_key(&self, now_ms: u64) -> Result<KeyId> {
        let mut generation = self.generation.lock();
        let mut keys = self.keys.read().clone();
        if keys.stored.writes_plain {
            return Err(KeyError::Refused("encryption is disabled on this node".into()).into());
        }
        if keys.unwrapped.len() >= KEYS_MAX {
            return Err(KeyError::Refused(format!(
                "{KEYS_MAX} data keys are in use, which is the limit; wait until the files of the \
                 earlier keys are re-encrypted"
            ))
            .into());
        }
        self.wrap_again(&mut keys, |wrapping| !self.master.is_current(wrapping))?;
        let id = self.add_key(&mut keys, now_ms)?;
        self.save(&mut generation, keys)?;
        Ok(id)
    }

    /// Wraps all data keys with the current master key, and returns its name. Previous master keys
    /// are not needed for that. Blocks.
    ///
    /// # Errors
    /// As [`Keyring::rotate_data_key`].
    pub fn rotate_master_key(&self) -> Result<String> {
        let mut generation = self.generation.lock();
        let mut keys = self.keys.read().clone();
        self.wrap_again(&mut keys, |_| true)?;
        let Some(master) = keys.stored.keys.last().map(|key| key.wrapping.master.clone()) else {
            return Err(KeyError::Refused("encryption is disabled on this node".into()).into());
        };
        self.save(&mut generation, keys)?;
        Ok(master)
    }

    /// Unwraps every data key with the master key, as the next start will. Blocks.
    ///
    /// # Errors
    /// Why that start would fail or wait.
    pub fn test_master_key(&self) -> Result<(), KeyError> {
        let keys = self.keys.read().clone();
        let mut keys = keys.stored.keys.iter().zip(&keys.unwrapped);
        keys.try_for_each(|(stored, key)| self.check(key, &stored.wrapping))
    }

    /// If no file is outdated, drops all keys but the active one and refuses plain files from then
    /// on. Returns whether that is done. Blocks, and does not need the master key.
    ///
    /// # Errors
    /// Errors of the operating system.
    pub fn retire(&self) -> Result<bool> {
        let mut generation = self.generation.lock();
        let (mut keys, active) = {
            let keys = self.keys.read();
            let active = keys.stored.active().map(|key| key.id);
            // Before the files are listed: a writer that holds a key may not have created its file.
            let is_held = |key: &Arc<DataKey>| Some(key.id) != active && Arc::strong_count(key) > 1;
            if keys.unwrapped.iter().any(is_held) {
                return Ok(false);
            }
            (keys.clone(), active)
        };
        if keys.stored.is_settled() {
            return Ok(true);
        }
        if usage(&*self.storage, &|_| None)?.outside(active).files > 0 {
            return Ok(false);
        }
        // A power cut must not bring back a removed file.
        fs::sync_dir(&*self.storage)?;
        keys.stored.keys.retain(|key| Some(key.id) == active);
        keys.unwrapped.retain(|key| Some(key.id) == active);
        keys.stored.accepts_plain = active.is_none();
        self.save(&mut generation, keys)?;
        Ok(true)
    }

    /// Makes `target`, an empty directory, encrypt its files with the active key, if there is one.
    /// The master key is not needed for that.
    ///
    /// # Errors
    /// Errors of the operating system.
    pub fn share_with(&self, target: SharedStorage) -> Result<SharedStorage> {
        let keys = {
            let keys = self.keys.read();
            let Some((stored, key)) = keys.stored.active().zip(keys.unwrapped.last()) else {
                return Ok(target);
            };
            let stored = StoredKeys { keys: vec![stored.clone()], ..StoredKeys::default() };
            Keys { stored, unwrapped: vec![Arc::clone(key)] }
        };
        let (master, randomness) = (Arc::clone(&self.master), self.randomness.clone());
        let shared = Keyring::new(target, master, randomness, (0, Keys::default()));
        shared.replace(keys)?;
        Ok(Arc::new(EncryptedStorage(shared)))
    }

    pub(super) fn add_key(&self, keys: &mut Keys, created_ms: u64) -> Result<KeyId> {
        let (id, secret) = (KeyId(self.randomness.bytes()), Secret::generate(&self.randomness));
        let key = DataKey { id, secret, randomness: self.randomness.clone() };
        keys.stored.keys.push(StoredKey { id, created_ms, wrapping: self.wrap(&key)? });
        keys.unwrapped.push(Arc::new(key));
        Ok(id)
    }

    pub(super) fn wrap_again(
        &self,
        keys: &mut Keys,
        is_wanted: impl Fn(&Wrapping) -> bool,
    ) -> Result<()> {
        for (stored, key) in keys.stored.keys.iter_mut().zip(&keys.unwrapped) {
            if is_wanted(&stored.wrapping) {
                stored.wrapping = self.wrap(key)?;
            }
        }
        Ok(())
    }

    /// Wraps a key and unwraps it again. Permission to encrypt but not to decrypt would otherwise
    /// show only at the next start.
    fn wrap(&self, key: &DataKey) -> Result<Wrapping> {
        let wrapping = self.master.wrap(key.id, &key.secret)?;
        self.check(key, &wrapping)?;
        Ok(wrapping)
    }

    fn check(&self, key: &DataKey, wrapping: &Wrapping) -> Result<(), KeyError> {
        if self.master.unwrap(key.id, wrapping)?.expose() != key.secret.expose() {
            let reason = format!("{} does not decrypt what it has encrypted", wrapping.master);
            return Err(KeyError::Refused(reason));
        }
        Ok(())
    }

    pub(super) fn replace(&self, keys: Keys) -> Result<()> {
        self.save(&mut self.generation.lock(), keys)
    }

    fn save(&self, generation: &mut u64, keys: Keys) -> Result<()> {
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(Error::Stopped);
        }
        // Also after a failure, which may have left one copy with this number.
        *generation = generation.saturating_add(1);
        key_file::write(&*self.storage, *generation, &keys.stored, &keys.unwrapped)?;
        recovery::update(&*self.storage, self.master.recovery_key(), &keys)?;
        *self.keys.write() = keys;
        Ok(())
    }
}
