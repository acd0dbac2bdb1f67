//! `isthmus storage` on an encrypted directory.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use isthmus_broker::storage::encryption::{
    Coverage, Mode, Secret, StoredKey, is_encrypted, recovery_key_name, stored_keys,
    unlock_for_recovery, usage,
};
use isthmus_broker::storage::verify::{Finding, Severity};
use isthmus_broker::storage::{Error, SharedStorage, Storage};
use serde_json::{Value, json};

use super::StorageError;
use super::text::line;
use crate::config::{ByteSize, Config};
use crate::encryption::{self, MasterKeys};

#[derive(Debug, Args)]
pub(super) struct KeyArgs {
    /// A file with the master key of encrypted data. By default the key that the configuration names
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Do not use the configured master key; only checksums of encrypted data are verified
    #[arg(long, conflicts_with = "key_file")]
    no_key: bool,
    /// A file with the private recovery key, to use instead of the master key
    #[arg(long, value_name = "FILE", conflicts_with_all = ["key_file", "no_key"])]
    recovery_key_file: Option<PathBuf>,
}

impl KeyArgs {
    /// As [`unlock`], with the key that the options or the configuration name, if any.
    pub(super) fn unlock(
        &self,
        storage: SharedStorage,
        config: impl FnOnce() -> Result<Config, String>,
    ) -> Result<(SharedStorage, Option<Finding>), StorageError> {
        let dir = storage.location();
        let failed = |error| StorageError::Storage { dir: dir.clone(), error };
        if let Some(path) = &self.recovery_key_file {
            return Ok((
                unlock_for_recovery(storage, &recovery_keys(path)?).map_err(failed)?,
                None,
            ));
        }
        if !self.no_key
            && is_encrypted(&*storage).map_err(failed)?
            && let Some(master) = master_keys(self.key_file.as_deref(), config)?
        {
            return unlock(storage, &master).map_err(failed);
        }
        Ok((storage, None))
    }
}

/// The master keys in `key_file`, or else those of the configuration.
pub(super) fn master_keys(
    key_file: Option<&Path>,
    config: impl FnOnce() -> Result<Config, String>,
) -> Result<Option<Arc<MasterKeys>>, StorageError> {
    let master = match key_file {
        Some(path) => MasterKeys::of_key_file(path).map(Some),
        None => MasterKeys::of(&config().map_err(StorageError::Config)?),
    };
    master.map_err(|error| StorageError::Key(error.to_string()))
}

pub(super) fn recovery_keys(path: &Path) -> Result<Vec<Secret>, StorageError> {
    encryption::disable_core_dumps();
    encryption::read_keys(path)
        .map_err(|what| StorageError::Key(format!("--recovery-key-file: {what}")))
}

/// The unlocked storage. If `KEYS` is damaged or not authentic, the storage stays locked, with a
/// finding unless the verification makes one itself.
fn unlock(
    storage: SharedStorage,
    master: &Arc<MasterKeys>,
) -> Result<(SharedStorage, Option<Finding>), Error> {
    encryption::disable_core_dumps();
    match encryption::unlock(&storage, master, Mode::ReadOnly) {
        Ok(unlocked) => Ok((unlocked, None)),
        Err(Error::Corrupt { file, offset, reason }) => {
            let finding = stored_keys(&*storage).is_ok().then_some(Finding {
                severity: Severity::Damage,
                file,
                offset: Some(offset),
                what: reason,
                advice: "restore the whole data directory from a backup",
            });
            Ok((storage, finding))
        }
        Err(error) => Err(error),
    }
}

/// Which key covers how much of an encrypted directory.
pub(super) struct Keys {
    /// Each key, whether it is the active one, and its files.
    keys: Vec<(StoredKey, bool, Coverage)>,
    plain: Coverage,
    recovery_key: Option<String>,
    is_unlocked: bool,
}

impl Keys {
    /// Files that cannot be read are left out: the verification reports them.
    pub(super) fn of(storage: &dyn Storage) -> Keys {
        let stored = stored_keys(storage).ok().flatten().unwrap_or_default();
        let usage = usage(storage, &|_| None).unwrap_or_default();
        let active = stored.active().map(|key| key.id);
        let covered = |key: StoredKey| {
            let (is_active, files) = (Some(key.id) == active, usage.keys.get(&key.id));
            (key, is_active, files.copied().unwrap_or_default())
        };
        let keys = stored.keys.into_iter().map(covered).collect();
        Keys {
            keys,
            plain: usage.plain,
            recovery_key: recovery_key_name(storage),
            is_unlocked: storage.keyring().is_some(),
        }
    }

    pub(super) fn print(&self) {
        let size =
            |all: &Coverage| format!("{} files, {}", all.files, ByteSize::rounded(all.bytes));
        line(&format_args!("data keys   {}", self.keys.len()));
        for (key, is_active, files) in &self.keys {
            let (id, master) = (key.id, key.wrapping.master.escape_debug());
            let active = if *is_active { ", active" } else { "" };
            line(&format_args!("  {id}  {}{active}, master key {master}", size(files)));
        }
        if let Some(name) = &self.recovery_key {
            line(&format_args!("  recovery key {}", name.escape_debug()));
        }
        line(&format_args!("plain       {}", size(&self.plain)));
        if !self.is_unlocked {
            line(
                &"The content was NOT checked, only checksums: the data is encrypted. Name the master \
                  key with --key-file or --config.",
            );
        }
    }

    pub(super) fn json(&self) -> Value {
        let keys = self.keys.iter().map(|(key, is_active, files)| {
            json!({
                "id": key.id.to_string(),
                "created_at": key.created_ms,
                "master_key": key.wrapping.master,
                "active": is_active,
                "files": files.files,
                "bytes": files.bytes,
            })
        });
        json!({
            "unlocked": self.is_unlocked,
            "keys": keys.collect::<Vec<_>>(),
            "recovery_key": self.recovery_key,
            "plain_files": self.plain.files,
            "plain_bytes": self.plain.bytes,
        })
    }
}
