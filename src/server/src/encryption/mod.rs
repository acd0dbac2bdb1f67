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
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use isthmus_broker::storage::encryption::{
    self as stored, EncryptionOptions, KeyError, Keyring, MasterKey, Mode, Randomness,
};
use isthmus_broker::storage::{Error, RealStorage, SharedStorage, Storage};
use rustix::process::{Resource, Rlimit, setrlimit};
use tokio::time::Instant;

pub use self::key_file::key_names;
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
    /// The data is encrypted, and there is no master key.
    #[error(
        "data directory {path} is encrypted with master key {needed}, but no master key is \
         configured. Nothing was changed. Set the key in the [encryption] section"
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

/// Fails if the directory needs a master key.
///
/// # Errors
/// [`EncryptionError::NoKey`], or that `KEYS` cannot be read.
pub(crate) fn require_plain(storage: &dyn Storage) -> Result<(), EncryptionError> {
    let no_key = |needed| Err(EncryptionError::NoKey { path: storage.location(), needed });
    needed_keys(storage)?.map_or(Ok(()), no_key)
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
    let (mut pause, mut logged) = (RETRY_MIN, None::<Instant>);
    loop {
        let (locked, master, lock) = (Arc::clone(storage), Arc::clone(master), lock.clone());
        let attempt = tokio::task::spawn_blocking(move || {
            let _lock = lock;
            unlock(&locked, &master, mode)
        });
        let reason = match attempt.await.unwrap_or(Err(Error::Stopped)) {
            Err(Error::Key(KeyError::Unavailable(reason))) => reason,
            result => return result.map_err(|error| failed(&**storage, error)),
        };
        if logged.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            tracing::warn!(%reason, "waiting for the key service");
            logged = Some(Instant::now());
        }
        on_wait();
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(RETRY_MAX);
    }
}

/// Logs how an unlocked directory is encrypted.
pub(crate) fn log_state(storage: &dyn Storage) {
    let keys = storage.keyring().map(Keyring::stored);
    match keys.as_ref().map(|keys| keys.active()) {
        Some(Some(key)) => {
            let master_key = &key.wrapping.master;
            tracing::info!(%master_key, data_key = %key.id, "encryption at rest is enabled");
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

/// For `isthmus check`: tries the master key on an encrypted data directory, and describes the
/// result. Changes nothing.
///
/// # Errors
/// What would stop a start.
pub(crate) fn check(config: &Config) -> Result<Option<String>, EncryptionError> {
    let master = MasterKeys::of(config)?;
    let Ok(storage) = RealStorage::read_only(config.data_dir()) else { return Ok(None) };
    let Some(master) = master else { return require_plain(&storage).map(|()| None) };
    let Some(needed) = needed_keys(&storage)? else { return Ok(None) };
    let storage: SharedStorage = Arc::new(storage);
    let unlocked = match unlock(&storage, &master, Mode::ReadOnly) {
        Err(Error::Key(KeyError::Unavailable(reason))) => {
            tracing::warn!("cannot check the master key: {reason}; the broker would wait for it");
            return Ok(None);
        }
        result => result.map_err(|error| failed(&*storage, error))?,
    };
    let keys = unlocked.keyring().map(Keyring::stored).unwrap_or_default().keys;
    let change = if keys.iter().all(|key| master.is_current(&key.wrapping)) {
        ""
    } else {
        "; the next start switches to the new master key"
    };
    Ok(Some(format!("master key {needed} unlocks {}{change}", storage.location())))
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

fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}
