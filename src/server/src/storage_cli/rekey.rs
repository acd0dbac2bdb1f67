//! `isthmus storage rekey`

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use isthmus_broker::storage::encryption::rekey;
use isthmus_broker::storage::{RealStorage, SharedStorage};

use super::keys::{master_keys, recovery_keys};
use super::text::line;
use super::{StorageError, open_locked};
use crate::config::Config;

#[derive(Debug, Args)]
pub(crate) struct RekeyArgs {
    /// The data directory of a stopped broker, or a copy of a backup
    #[arg(value_name = "DATA_DIR")]
    dir: PathBuf,
    /// The file with the private recovery key
    #[arg(long, value_name = "FILE")]
    recovery_key_file: PathBuf,
    /// A file with the new master key. By default the key that the configuration names
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

pub(super) fn run(
    args: &RekeyArgs,
    config: impl Fn() -> Result<Config, String>,
) -> Result<(), StorageError> {
    let dir = args.dir.display().to_string();
    // Opening it for writing would create a mistyped directory.
    drop(open_locked(&args.dir)?);
    let private = recovery_keys(&args.recovery_key_file)?;
    let master = master_keys(args.key_file.as_deref(), config)?.ok_or_else(|| {
        StorageError::Key("name the new master key with --key-file or --config".to_owned())
    })?;
    let storage = RealStorage::open(&args.dir);
    let storage: SharedStorage =
        Arc::new(storage.map_err(|source| StorageError::Open { dir: dir.clone(), source })?);
    let name = rekey(&storage, &private, master)
        .map_err(|error| StorageError::Storage { dir: dir.clone(), error })?;
    line(&format_args!("the master key of {dir} is now {name}"));
    line(&"Remove the private recovery key from this machine, and start the broker.");
    Ok(())
}
