//! Backups, and resuming after a restore.

use std::io::{self, IsTerminal};
use std::path::PathBuf;

use clap::Args;
use serde_json::json;

use super::{Broker, ManageError, Target, password, say};
use crate::Host;
use crate::api_client::password_from_input;

#[derive(Debug, Args)]
pub struct BackupArgs {
    #[command(flatten)]
    target: Target,
    /// The directory for the backup on the broker's machine: an absolute path, new or empty
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

pub(super) fn back_up(args: &BackupArgs, host: &dyn Host) -> Result<(), ManageError> {
    let BackupArgs { target, dir } = args;
    // Scripts pipe the password of a named user into this command.
    let may_be_piped =
        target.user.is_some() && target.password_file.is_none() && !io::stdin().is_terminal();
    let piped = may_be_piped.then(password_from_input).and_then(Result::ok);
    let password = piped.map_or_else(|| password(target), Ok)?;
    let broker = Broker::with_password(target, host, &password)?;
    let dir = dir.to_string_lossy();
    let answer =
        broker.api.ask("backup", "POST", "/api/backup", Some(&json!({ "directory": dir })))?;
    if broker.json {
        say(&format!("{answer:#}"));
    } else {
        let [index, files, bytes] = ["index", "page_files", "bytes"].map(|field| &answer[field]);
        say(&format!(
            "backup in {dir}: up to log entry {index}, {files} page files, {bytes} bytes"
        ));
        if let Some(key) = answer["master_key"].as_str() {
            say(&format!("the backup is encrypted: a restore needs master key {key}"));
        }
    }
    Ok(())
}

pub(super) fn resume(broker: &Broker) -> Result<(), ManageError> {
    let answer = broker.old_post("/api/restore/resume", &json!({}))?;
    if broker.json {
        say(&format!("{answer:#}"));
    } else if answer["resumed"] == true {
        say("resumed bridges and outgoing deliveries");
    } else {
        say("nothing is paused by a restore");
    }
    Ok(())
}
