//! Encryption at rest: the sources of master keys, unlocking the data directory, and rotation by
//! age. The storage crate does the encrypting.

mod key_file;
mod kms;
mod master;
mod monitor;
mod service;
mod vault;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use isthmus_backoff::backoff;
use isthmus_broker::storage::encryption::{
    self as stored, EncryptionOptions, KeyError, KeyId, Keyring, MasterKey, Mode, Randomness,
    Secret,
};
use isthmus_broker::storage::{Error, RealStorage, SharedStorage, Storage};
use isthmus_model::now_ms;
use rustix::process::{Resource, Rlimit, setrlimit};
use tokio::time::Instant;

pub use self::key_file::key_names;
pub(crate) use self::key_file::read_keys;
pub(crate) use self::master::MasterKeys;
pub(crate) use self::monitor::Monitor;
use crate::config::Config;

/// The pause after the first failed attempt to reach the key service. It doubles each time.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// How often the log repeats that the node is waiting.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// Why the data directory cannot be unlocked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EncryptionError {
    /// A setting, or a file that it names, cannot be used.
    #[error("{setting}: {what}")]
    Setting {
        /// The key of the configuration.
        setting: &'static str,
        /// What is wrong.
        what: String,
    },
    /// The key file cannot be read, or contains something else.
    #[error("{setting}: {what}")]
    KeyFile {
        /// The key of the configuration.
        setting: &'static str,
        /// What is wrong.
        what: String,
    },
    /// The data is encrypted, and there is no master key.
    #[error(
        "data directory {path} is encrypted with master key {needed}, but no master key is \
         configured. Nothing was changed. Set the key in the [encryption] section, with \
         `decrypt = true` if encryption is to be disabled"
    )]
    NoKey {
        /// The directory.
        path: String,
        /// The names of the master keys.
        needed: String,
    },
    /// The master key is wrong or unavailable, or `KEYS` cannot be read or written.
    #[error("data directory {path}: {source}{}", unchanged(source))]
    Storage {
        /// The directory.
        path: String,
        /// What is wrong.
        source: Error,
    },
}

fn unchanged(error: &Error) -> &'static str {
    if matches!(error, Error::Key(_)) { ". Nothing was changed" } else { "" }
}

fn failed(storage: &dyn Storage, source: Error) -> EncryptionError {
    EncryptionError::Storage { path: storage.location(), source }
}

/// A sentence to append to an error, if the directory has a recovery key.
fn recovery_advice(storage: &dyn Storage) -> String {
    stored::recovery_key_name(storage).map_or_else(String::new, |name| {
        let name = name.escape_debug();
        format!(". If the master key is lost, run `isthmus storage rekey` with recovery key {name}")
    })
}

/// The names of the master keys that the directory needs; `None` if it is not encrypted.
fn needed_keys(storage: &dyn Storage) -> Result<Option<String>, EncryptionError> {
    let keys = stored::stored_keys(storage).map_err(|error| failed(storage, error))?;
    Ok(keys.map(|keys| {
        let mut names: Vec<String> =
            keys.keys.iter().map(|key| key.wrapping.master.escape_debug().to_string()).collect();
        names.dedup();
        names.join(" and ")
    }))
}

/// The configured master keys for the directory in `storage`, if that exists.
///
/// # Errors
/// If a setting is unusable, or the directory needs a master key and none is configured.
pub(crate) fn master_keys(
    config: &Config,
    storage: Option<&dyn Storage>,
) -> Result<Option<Arc<MasterKeys>>, EncryptionError> {
    let needed = storage.map(needed_keys).transpose()?.flatten();
    match (MasterKeys::of(config), needed) {
        (Ok(None), Some(needed)) => {
            Err(EncryptionError::NoKey { path: config.data_dir().display().to_string(), needed })
        }
        (Err(EncryptionError::KeyFile { setting, what }), needed) => {
            let advice = match needed.filter(|needed| needed.contains("file:")) {
                Some(needed) => format!(
                    "The data needs master key {needed}, and no other key can decrypt it: fix the \
                     file, or restore it from your copy"
                ),
                None => "Create a key with `isthmus encryption generate-key FILE`".to_owned(),
            };
            let recovery = storage.map(recovery_advice).unwrap_or_default();
            Err(EncryptionError::KeyFile { setting, what: format!("{what}. {advice}{recovery}") })
        }
        (master, _) => master,
    }
}

/// Unwraps the data keys, once. Blocks.
///
/// # Errors
/// Those of [`stored::unlock`].
pub(crate) fn unlock(
    storage: &SharedStorage,
    master: &Arc<MasterKeys>,
    mode: Mode,
) -> Result<SharedStorage, Error> {
    let (master, randomness) = (Arc::clone(master), Randomness::system());
    let options = EncryptionOptions { master, mode, randomness, now_ms: now_ms() };
    stored::unlock(Arc::clone(storage), options)
}

/// As [`unlock`], but retries for as long as the key service is unavailable, and calls `on_wait`
/// before each pause. `lock` is held while an attempt may write, even if this future is dropped.
///
/// # Errors
/// If the key is refused, or `KEYS` cannot be read or written.
pub(crate) async fn unlock_when_available(
    storage: &SharedStorage,
    master: &Arc<MasterKeys>,
    mode: Mode,
    lock: impl Clone + Send + 'static,
    on_wait: impl Fn(),
) -> Result<SharedStorage, EncryptionError> {
    let (mut failures, mut logged) = (0, None::<Instant>);
    loop {
        let (locked, master, lock) = (Arc::clone(storage), Arc::clone(master), lock.clone());
        let attempt = tokio::task::spawn_blocking(move || {
            let _lock = lock;
            unlock(&locked, &master, mode)
        });
        let reason = match attempt.await.unwrap_or(Err(Error::Stopped)) {
            Err(Error::Key(KeyError::Unavailable(reason))) => reason,
            Err(Error::Key(KeyError::Refused(reason))) => {
                let reason = reason + &recovery_advice(&**storage);
                return Err(failed(&**storage, KeyError::Refused(reason).into()));
            }
            result => return result.map_err(|error| failed(&**storage, error)),
        };
        if logged.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            let reason = reason + &recovery_advice(&**storage);
            tracing::warn!(%reason, "waiting for the key service");
            logged = Some(Instant::now());
        }
        on_wait();
        tokio::time::sleep(backoff(RETRY_MIN, failures, RETRY_MAX)).await;
        failures += 1;
    }
}

/// Logs how an unlocked directory is encrypted.
pub(crate) fn log_state(storage: &dyn Storage) {
    let keys = storage.keyring().map(Keyring::stored);
    match keys.as_ref().map(|keys| keys.active()) {
        Some(Some(key)) => {
            let master_key = &key.wrapping.master;
            let recovery_key = stored::recovery_key_name(storage);
            tracing::info!(%master_key, data_key = %key.id, recovery_key, "encryption at rest is enabled");
        }
        Some(None) => tracing::warn!("encryption at rest is being disabled: new data is plain"),
        None => tracing::info!("all data is decrypted; remove the [encryption] section"),
    }
}

/// A core dump would contain the keys.
pub(crate) fn disable_core_dumps() {
    if let Err(error) = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) }) {
        tracing::warn!(%error, "cannot disable core dumps, which would contain the keys");
    }
}

/// For `isthmus check`: tries the master key, and describes the result. Changes nothing.
///
/// # Errors
/// What would stop a start.
pub(crate) fn check(config: &Config) -> Result<Option<String>, EncryptionError> {
    let storage = RealStorage::read_only(config.data_dir()).ok();
    let storage = storage.map(|storage| Arc::new(storage) as SharedStorage);
    let Some(master) = master_keys(config, storage.as_deref())? else { return Ok(None) };
    let result = match &storage {
        Some(storage) => try_on(storage, &master),
        None => try_unused(&master),
    };
    match result {
        Ok(found) => Ok(Some(found)),
        Err(Error::Key(KeyError::Unavailable(reason))) => {
            tracing::warn!("cannot check the master key: {reason}; the broker would wait for it");
            Ok(None)
        }
        Err(source) => {
            Err(EncryptionError::Storage { path: config.data_dir().display().to_string(), source })
        }
    }
}

fn try_on(storage: &SharedStorage, master: &Arc<MasterKeys>) -> Result<String, Error> {
    stored::check_keys(&**storage)?;
    let unlocked = unlock(storage, master, Mode::ReadOnly)?;
    let keys = unlocked.keyring().map(Keyring::stored).unwrap_or_default().keys;
    let Some(newest) = keys.last() else { return try_unused(master) };
    let found = format!("master key {} unlocks {}", newest.wrapping.master, storage.location());
    if keys.iter().all(|key| master.is_current(&key.wrapping)) {
        return Ok(found);
    }
    Ok(format!("{found}; {}, and the next start switches to it", try_unused(master)?))
}

/// Encrypts and decrypts a random key with the current master key.
fn try_unused(master: &MasterKeys) -> Result<String, Error> {
    let id = KeyId([0; 16]);
    let wrapping = master.wrap(id, &Secret::generate(&Randomness::system()))?;
    master.unwrap(id, &wrapping)?;
    Ok(format!("master key {} works", wrapping.master))
}

/// Refuses a secret that would be stolen along with the data.
fn require_outside(path: &Path, data_dir: &Path) -> Result<(), String> {
    match (path.canonicalize(), data_dir.canonicalize()) {
        (Ok(real), Ok(data_dir)) if real.starts_with(&data_dir) => Err(format!(
            "{} is inside the data directory, where it protects nothing; move it to another volume",
            real.display()
        )),
        _ => Ok(()),
    }
}
