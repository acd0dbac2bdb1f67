//! `isthmus storage` on an encrypted directory.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use isthmus_broker::storage::encryption::{Coverage, Mode, StoredKey, stored_keys, usage};
use isthmus_broker::storage::verify::{Finding, Severity};
use isthmus_broker::storage::{Error, SharedStorage, Storage};
use serde_json::{Value, json};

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
}

impl KeyArgs {
    /// The master keys that the options or the configuration name.
    pub(super) fn master(
        &self,
        config: impl FnOnce() -> Result<Config, String>,
    ) -> Result<Option<Arc<MasterKeys>>, String> {
        let master = match &self.key_file {
            Some(path) => MasterKeys::of_key_file(path).map(Some),
            None if self.no_key => Ok(None),
            None => MasterKeys::of(&config()?),
        };
        master.map_err(|error| error.to_string())
    }
}

/// The unlocked storage. If `KEYS` is damaged or not authentic, the storage stays locked, with a
/// finding unless the verification makes one itself.
pub(super) fn unlock(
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
        Keys { keys, plain: usage.plain, is_unlocked: storage.keyring().is_some() }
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
            "plain_files": self.plain.files,
            "plain_bytes": self.plain.bytes,
        })
    }
}
