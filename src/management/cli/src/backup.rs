//! Backups, and resuming after a restore.

use std::io::{self, IsTerminal};
use std::path::PathBuf;

use clap::Args;
use isthmus_api::backup::{BackupSummary, CreateBackup, RestoreResumed};
use isthmus_api::common::Object;
use serde_json::json;

use super::{Broker, ManageError, Target, password};
use crate::Host;
use crate::api_client::{ApiError, Reply, password_from_input};

#[derive(Debug, Args)]
pub struct BackupArgs {
    #[command(flatten)]
    target: Target,
    /// The directory for the backup on the broker's machine, new or empty. Absolute for a remote broker
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Back up a node that is cut off from its cluster or behind; confirmed messages may be missing
    #[arg(long)]
    allow_stale: bool,
    /// Do not test the master key, as during an outage of the key service
    #[arg(long)]
    skip_key_check: bool,
}

pub(super) fn back_up(args: &BackupArgs, host: &dyn Host) -> Result<(), ManageError> {
    let BackupArgs { ref target, ref dir, allow_stale, skip_key_check } = *args;
    // Scripts pipe the password of a named user into this command.
    let may_be_piped =
        target.user.is_some() && target.password_file.is_none() && !io::stdin().is_terminal();
    let password = match may_be_piped.then(password_from_input) {
        Some(Ok(piped)) => piped,
        Some(Err(ApiError::Password(error))) if error.kind() == io::ErrorKind::InvalidData => {
            return Err(ApiError::Password(error).into());
        }
        _ => password(target)?,
    };
    let broker = Broker::with_password(target, host, &password)?;
    // The working directory means nothing on another machine, whose broker rejects a relative path.
    let is_local = host.local_credential(target.address.url(host).as_deref()).is_some();
    let dir = std::path::absolute(dir).ok().filter(|_| is_local).unwrap_or_else(|| dir.clone());
    let dir = dir.to_string_lossy();
    let request = CreateBackup { directory: PathBuf::from(&*dir), allow_stale, skip_key_check };
    let (path, body) = ("/api/backup", json!(request));
    let backup = Reply::decode(path, broker.api.ask("backup", "POST", path, Some(&body))?)?;
    let BackupSummary { index, page_files, bytes, master_key, recovery_key, .. } = &backup.body;
    let mut text =
        format!("backup in {dir}: up to log entry {index}, {page_files} page files, {bytes} bytes");
    if let Some(key) = master_key {
        text += &format!("\nthe backup is encrypted: a restore needs master key {key}");
    }
    if let Some(key) = recovery_key {
        text += &format!(" or recovery key {key}");
    }
    if allow_stale {
        text += "\nthe node was not compared with its cluster: confirmed messages may be missing";
    }
    broker.show(&backup, &text);
    Ok(())
}

pub(super) fn resume(broker: &Broker) -> Result<(), ManageError> {
    let response = broker.post_for::<RestoreResumed>("/api/restore/resume", &Object::new())?;
    let text = match response.resumed {
        true => "resumed bridges and outgoing deliveries",
        false => "nothing is paused by a restore",
    };
    broker.show(&response, text);
    Ok(())
}
