//! Reads stored data without changing or locking it, so that its broker can keep running.

use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use isthmus_broker::StoredLedger;
use isthmus_broker::storage::encryption::{Mode, is_encrypted};
use isthmus_broker::storage::verify::has_data;
use isthmus_broker::storage::{RealStorage, SharedStorage};

use crate::config::Config;
use crate::encryption::{self, MasterKeys};

/// How often a directory is read while its broker keeps replacing files.
const ATTEMPTS: u32 = 20;
const PAUSE: Duration = Duration::from_millis(100);

/// Opens the data directory for reading, with the master key in `key_file` or the configured one.
///
/// # Errors
/// If it has no data, or cannot be read or decrypted.
pub(super) fn open(config: &Config, key_file: Option<&Path>) -> Result<SharedStorage, String> {
    let dir = config.data_dir().display();
    let failed = |error: &dyn std::fmt::Display| format!("data directory {dir}: {error}");
    let storage = RealStorage::read_only(config.data_dir()).map_err(|error| failed(&error))?;
    let storage: SharedStorage = Arc::new(storage);
    if !has_data(&*storage).map_err(|error| failed(&error))? {
        return Err(format!("{dir} is not an Isthmus data directory or backup"));
    }
    if !is_encrypted(&*storage).map_err(|error| failed(&error))? {
        return Ok(storage);
    }
    encryption::disable_core_dumps();
    let master = match key_file {
        Some(path) => MasterKeys::of_key_file(path).map(Some),
        None => MasterKeys::of(config),
    };
    let Some(master) = master.map_err(|error| error.to_string())? else {
        return Err(failed(&"it is encrypted; name its master key with --key-file or --config"));
    };
    encryption::unlock(&storage, &master, Mode::ReadOnly).map_err(|error| failed(&error))
}

/// Reads the ledger in `storage`, which is the directory `dir`. Blocks.
///
/// # Errors
/// If the data is damaged, or keeps changing.
pub(super) fn read(storage: &SharedStorage, dir: &Path) -> Result<StoredLedger, String> {
    let mut attempts = 1;
    loop {
        let before = versions(dir);
        let error = match StoredLedger::read(Arc::clone(storage)) {
            Ok(stored) => return Ok(stored),
            Err(error) => format!("data directory {}: {error}", dir.display()),
        };
        std::thread::sleep(PAUSE);
        if versions(dir) == before {
            return Err(error);
        }
        if attempts == ATTEMPTS {
            return Err(format!(
                "{error}. A running broker keeps changing the data; check a backup instead"
            ));
        }
        attempts += 1;
    }
}

/// The name and modification time of each file.
fn versions(dir: &Path) -> Vec<(OsString, Option<SystemTime>)> {
    let files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut all = Vec::from_iter(
        files.map(|file| (file.file_name(), file.metadata().and_then(|it| it.modified()).ok())),
    );
    all.sort_unstable();
    all
}
