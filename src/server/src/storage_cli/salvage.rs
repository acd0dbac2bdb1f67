//! `isthmus storage salvage`

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use clap::Args;
use isthmus_broker::salvage::{LOST_AND_FOUND, Salvaged, SalvagedQueue, salvage};
use isthmus_broker::storage::encryption::{check_keys, is_encrypted};
use isthmus_broker::storage::fs::StagedDirectory;
use isthmus_broker::storage::verify::{self, Finding, Severity, VerifyOptions};
use isthmus_broker::storage::{Error, RealStorage, SharedStorage, quarantine};
use isthmus_model::stream::offset_of;
use serde_json::{Value, json};

use super::keys::KeyArgs;
use super::text::line;
use super::{StorageError, open_locked};
use crate::config::Config;
use crate::protocols::Protocols;
use crate::ring_secret::OWN_FILE;
use crate::source::{ITEMS_FILE, RECORD_FILE};
use crate::test_mode::marker;

#[derive(Debug, Args)]
pub(crate) struct SalvageArgs {
    /// The damaged data directory of a stopped broker; it is not changed
    #[arg(value_name = "DATA_DIR")]
    dir: PathBuf,
    /// The directory to write; it must be new or empty
    #[arg(value_name = "NEW_DIR")]
    new_dir: PathBuf,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    key: KeyArgs,
}

/// Returns whether no loss was found.
pub(super) fn run(
    args: &SalvageArgs,
    config: impl Fn() -> Result<Config, String>,
) -> Result<bool, StorageError> {
    let dir = args.dir.display().to_string();
    let failed = |error| StorageError::Storage { dir: dir.clone(), error };
    let (source, _lock) = open_locked(&args.dir)?;
    if !verify::has_data(&*source).map_err(failed)? {
        return Err(StorageError::Nothing { dir });
    }
    check_access(&source).map_err(|source| StorageError::Open { dir: dir.clone(), source })?;
    let source = quarantine::original(source).map_err(failed)?;
    let (source, bad_keys) = args.key.unlock(source, config)?;
    if let Some(Finding { file, what, .. }) = bad_keys {
        return Err(StorageError::Key(format!("{file}: {what}")));
    }
    if source.keyring().is_none() {
        if let Err(error @ Error::Corrupt { .. }) = check_keys(&*source) {
            return Err(failed(error));
        }
        if is_encrypted(&*source).map_err(failed)? {
            return Err(StorageError::Key(format!(
                "{dir} is encrypted: name its key with --key-file, --config or --recovery-key-file"
            )));
        }
    }
    let staged = stage(args).map_err(|error| StorageError::Salvage(error.to_string()))?;
    let mut damage = Vec::new();
    let mut collect = |finding: &Finding| damage.push(finding.clone());
    verify::verify(&*source, &VerifyOptions::default(), &mut collect).map_err(failed)?;
    damage.retain(|finding| finding.severity == Severity::Damage);
    let salvaged = write(&source, &args.dir, staged)
        .map_err(|error| StorageError::Salvage(format!("{}: {error}", args.new_dir.display())))?;
    if args.json {
        line(&format_args!("{:#}", to_json(args, &damage, &salvaged)));
    } else {
        print(args, &damage, &salvaged);
    }
    Ok(salvaged.is_complete())
}

/// A file that only this user cannot open must not count as lost.
fn check_access(source: &SharedStorage) -> io::Result<()> {
    source.list()?.iter().try_for_each(|name| match source.open(name) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            Err(io::Error::other(format!("{name}: {error}; run this as the broker's user")))
        }
        _ => Ok(()),
    })
}

fn stage(args: &SalvageArgs) -> io::Result<StagedDirectory> {
    let (source, target) = (args.dir.canonicalize()?, std::path::absolute(&args.new_dir)?);
    let parent = target.parent().and_then(|parent| parent.canonicalize().ok());
    if parent.is_some_and(|parent| parent.starts_with(&source)) {
        return Err(io::Error::other("the new directory must be outside of the damaged one"));
    }
    StagedDirectory::create(&target)
}

fn write(source: &SharedStorage, dir: &Path, staged: StagedDirectory) -> io::Result<Salvaged> {
    for name in [OWN_FILE, RECORD_FILE, ITEMS_FILE, marker::FILE]
        .into_iter()
        .filter(|name| dir.join(name).exists())
    {
        let copy = staged.path().join(name);
        fs::copy(dir.join(name), &copy)
            .and_then(|_| fs::File::open(&copy)?.sync_all())
            .map_err(|error| io::Error::other(format!("cannot copy {name}: {error}")))?;
    }
    let target = Arc::new(RealStorage::open(staged.path())?);
    let salvaged = salvage(&**source, target, Protocols::default().encodings());
    let salvaged = salvaged.map_err(io::Error::other)?;
    staged.complete()?;
    Ok(salvaged)
}

/// The first and last offset of each gap in a stream.
fn missing_offsets(queue: &SalvagedQueue) -> Vec<[u64; 2]> {
    queue.gaps.iter().map(|gap| [gap.start, gap.end - 1].map(offset_of)).collect()
}

fn warnings(salvaged: &Salvaged) -> Vec<String> {
    let entries = salvaged.lost_entries.iter();
    let entries =
        entries.map(|lost| format!("log entries {} to {} are lost", lost.start(), lost.end()));
    let pages = format!("{} pages of unknown queues are lost", salvaged.unattributed_pages);
    let orphans =
        format!("messages without a queue definition are in virtual host {LOST_AND_FOUND}");
    let others = [
        (salvaged.is_log_end_lost, "entries at the end of the log may be lost"),
        (
            salvaged.is_log_end_unverified,
            "the log ends abruptly. That is normal after a crash, but if its newest segment was \
             truncated or deleted, later changes are lost and not counted",
        ),
        (salvaged.is_checkpoint_lost, "the checkpoint is damaged or missing"),
        (salvaged.unattributed_pages > 0, pages.as_str()),
        (
            salvaged.may_lack_changes(),
            "whole queues and other definitions may be missing, and consumed messages, deleted users \
             and revoked permissions may be back; check the definitions before clients connect",
        ),
        (salvaged.queues.iter().any(|queue| &*queue.vhost == LOST_AND_FOUND), orphans.as_str()),
    ];
    let others = others.into_iter().filter(|(applies, _)| *applies);
    entries.chain(others.map(|(_, text)| text.to_owned())).collect()
}

fn print(args: &SalvageArgs, damage: &[Finding], salvaged: &Salvaged) {
    for Finding { file, what, .. } in damage {
        line(&format_args!("damage: {file}: {what}"));
    }
    line(&format_args!("queues      {}", salvaged.queues.len()));
    for queue in &salvaged.queues {
        let (name, vhost) = (queue.name.escape_debug(), queue.vhost.escape_debug());
        let lost = queue.lost.map_or_else(|| "loss unknown".to_owned(), |n| format!("{n} lost"));
        line(&format_args!("  {name} in {vhost}: {} kept, {lost}", queue.kept));
        for [first, last] in missing_offsets(queue) {
            line(&format_args!("    offsets {first} to {last} are missing"));
        }
    }
    for warning in warnings(salvaged) {
        line(&format_args!("warning: {warning}"));
    }
    let result =
        if salvaged.is_complete() { "no loss was found" } else { "it is or may be INCOMPLETE" };
    line(&format_args!("wrote and verified {}: {result}", args.new_dir.display()));
    line(&"Start a standalone broker on it, check it, then run `isthmus resume-outgoing`.");
}

fn to_json(args: &SalvageArgs, damage: &[Finding], salvaged: &Salvaged) -> Value {
    let damage = damage
        .iter()
        .map(|one| json!({ "file": one.file, "offset": one.offset, "what": one.what }));
    let queues = salvaged.queues.iter().map(|queue| {
        json!({
            "vhost": &*queue.vhost,
            "name": &*queue.name,
            "kept": queue.kept,
            "lost": queue.lost,
            "missing_offsets": missing_offsets(queue),
        })
    });
    json!({
        "data_dir": args.dir.display().to_string(),
        "new_dir": args.new_dir.display().to_string(),
        "complete": salvaged.is_complete(),
        "definitions_complete": !salvaged.may_lack_changes(),
        "damage": damage.collect::<Vec<_>>(),
        "queues": queues.collect::<Vec<_>>(),
        "warnings": warnings(salvaged),
    })
}
