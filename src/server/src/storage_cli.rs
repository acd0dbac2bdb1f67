//! `isthmus storage`: commands for the data directory of a stopped broker.

mod keys;
mod rekey;
mod salvage;
mod text;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use clap::{Args, Subcommand};
use isthmus_broker::offline::{BadPage, Offline, QueueContent};
use isthmus_broker::storage::encryption::is_encrypted;
use isthmus_broker::storage::fs::Lock;
use isthmus_broker::storage::verify::{
    self, Finding, Report, Severity, StateReport, VerifyOptions,
};
use isthmus_broker::storage::{self, RealStorage, SharedStorage};
use isthmus_broker::{RecoveryError, storage::verify::PageReport};
use serde_json::{Value, json};

use self::keys::{KeyArgs, Keys};
use crate::config::Config;
use crate::data_dir;
use isthmus_cli::complain;

/// The exit code if something is damaged.
const EXIT_DAMAGE: u8 = 1;
/// The exit code if the directory cannot be read.
const EXIT_UNREADABLE: u8 = 2;

#[derive(Debug, Subcommand)]
pub(crate) enum StorageCommand {
    /// Allow one start with an empty data directory, although storage.require_data is set
    Init {
        /// The data directory; it is created if it is missing. By default the one that --data-dir or
        /// the configuration names
        #[arg(value_name = "DATA_DIR")]
        dir: Option<PathBuf>,
    },
    /// Read and verify all data; exits with 0 if nothing is damaged, 1 if something is, and 2 if
    /// the directory cannot be read
    Verify(DirArgs),
    /// List the log, checkpoints, page files and queues
    Inspect(DirArgs),
    /// Copy what is readable of a damaged single broker to a new directory, and report each queue's
    /// loss; exits with 0 if no loss was found, 1 if the copy may be incomplete, 2 if there is none
    Salvage(salvage::SalvageArgs),
    /// Replace a lost master key, using the recovery key
    Rekey(rekey::RekeyArgs),
}

#[derive(Debug, Args)]
pub(crate) struct DirArgs {
    /// The data directory of a stopped broker; it is not changed. By default the one that --data-dir
    /// or the configuration names
    #[arg(value_name = "DATA_DIR")]
    dir: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    key: KeyArgs,
}

/// Why a directory cannot be read.
#[derive(Debug, thiserror::Error)]
enum StorageError {
    #[error("data directory {dir}: {source}")]
    Open { dir: String, source: io::Error },
    #[error("data directory {dir} is in use by another isthmus{holder}: stop it first")]
    Locked { dir: String, holder: String },
    #[error("{dir} is not an Isthmus data directory")]
    Nothing { dir: String },
    #[error("data directory {dir}: {error}")]
    Storage { dir: String, error: storage::Error },
    #[error("{0}")]
    Key(String),
    #[error("{0}")]
    Config(String),
    #[error("nothing was salvaged: {0}")]
    Salvage(String),
}

/// Runs the command, on the configured directory if none is named.
pub(crate) fn run(
    command: &StorageCommand,
    config: impl Fn() -> Result<Config, String>,
) -> ExitCode {
    let is_intact = |args: &DirArgs, content| -> Result<bool, StorageError> {
        let configured = || config().map(|config| config.data_dir().to_owned());
        let dir = args.dir.clone().map_or_else(configured, Ok).map_err(StorageError::Config)?;
        Ok(look(&dir, args, content, &config)?.damage == 0)
    };
    let result = match command {
        StorageCommand::Init { dir } => return init(dir.clone(), config),
        StorageCommand::Verify(args) => is_intact(args, true),
        StorageCommand::Inspect(args) => is_intact(args, false),
        StorageCommand::Salvage(args) => salvage::run(args, &config),
        StorageCommand::Rekey(args) => rekey::run(args, &config).map(|()| true),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(EXIT_DAMAGE),
        Err(error) => {
            complain(&format_args!("isthmus: {error}"));
            ExitCode::from(EXIT_UNREADABLE)
        }
    }
}

fn init(dir: Option<PathBuf>, config: impl Fn() -> Result<Config, String>) -> ExitCode {
    let dir = dir.map_or_else(|| config().map(|config| config.data_dir().to_owned()), Ok);
    crate::cli::exit_code(dir.and_then(|dir| {
        crate::empty_dir::allow(&dir).map_err(|error| error.to_string())?;
        writeln!(io::stdout(), "{}: the broker may start once without data", dir.display()).ok();
        Ok(())
    }))
}

/// Reads the directory and prints a report.
fn look(
    path: &Path,
    args: &DirArgs,
    content: bool,
    config: impl Fn() -> Result<Config, String>,
) -> Result<Report, StorageError> {
    let is_json = args.json;
    let dir = path.display().to_string();
    // The lock is held until everything is read.
    let (storage, _lock) = open_locked(path)?;
    let failed = |error| StorageError::Storage { dir: dir.clone(), error };
    let is_encrypted = is_encrypted(&*storage).map_err(failed)?;
    let (storage, bad_keys) = args.key.unlock(storage, config)?;
    let mut findings = Vec::new();
    let mut tell = |finding: &Finding| {
        // Printed at once, since verifying a large directory takes a while.
        if !is_json {
            text::finding(finding);
        }
        findings.push(finding.clone());
    };
    // A trial start over a copy in memory finds missing files, and files that do not match.
    let offline = Offline::read(Arc::clone(&storage));
    let options = VerifyOptions { pages_needed: offline.as_ref().ok().map(Offline::page_files) };
    let read = if content {
        verify::verify(&*storage, &options, &mut tell)
    } else {
        verify::inspect(&*storage, &options, &mut tell)
    };
    let mut report = read.map_err(failed)?;
    if report.format.is_none() && !report.has_data {
        return Err(StorageError::Nothing { dir });
    }
    let mut damage: Vec<Finding> = bad_keys.into_iter().chain(missing_log(&report)).collect();
    match &offline {
        Ok(offline) if content => {
            offline.check_pages(&storage, &mut |bad| damage.push(bad_page(&report.pages, &bad)));
        }
        Ok(_) | Err(RecoveryError::Storage(storage::Error::Encrypted { .. })) => {}
        Err(error) => damage.extend(refused(&report, &damage, error)),
    }
    report.damage += damage.len() as u64;
    damage.iter().for_each(&mut tell);
    let queues = offline.map(|offline| offline.queues()).ok();
    let keys = is_encrypted.then(|| Keys::of(&*storage));
    if is_json {
        let mut json = json(&dir, &report, &findings, queues.as_deref());
        json["encryption"] = keys.as_ref().map(Keys::json).into();
        text::line(&format_args!("{json:#}"));
    } else if content {
        text::verified(&dir, &report, keys.as_ref());
    } else {
        text::listing(&dir, &report, keys.as_ref(), queues.as_deref());
    }
    Ok(report)
}

/// Why a start would refuse the directory, unless a finding says so already.
fn refused(report: &Report, found: &[Finding], error: &RecoveryError) -> Option<Finding> {
    (report.damage == 0 && found.is_empty()).then(|| Finding {
        severity: Severity::Damage,
        file: String::new(),
        offset: None,
        what: format!("the broker would not start: {error}"),
        advice: "restore the whole data directory from a backup",
    })
}

/// A page that is undamaged, but does not match the checkpoint and the log.
fn bad_page(files: &[PageReport], bad: &BadPage) -> Finding {
    let file = files.iter().find(|file| file.number == bad.file);
    Finding {
        severity: Severity::Damage,
        file: file.map_or_else(|| format!("page file {}", bad.file), |file| file.file.clone()),
        offset: Some(bad.offset),
        what: format!("the page does not belong to the checkpoint: {}", bad.what),
        advice: "restore the whole data directory from a backup",
    }
}

/// Opens the directory for reading, and locks it.
fn open_locked(path: &Path) -> Result<(SharedStorage, Box<dyn Lock>), StorageError> {
    let failed = |source: io::Error| {
        let dir = path.display().to_string();
        match source.kind() {
            io::ErrorKind::WouldBlock => {
                StorageError::Locked { dir, holder: data_dir::holder_of(path) }
            }
            _ => StorageError::Open { dir, source },
        }
    };
    let storage: SharedStorage = Arc::new(RealStorage::read_only(path).map_err(failed)?);
    let lock = storage.lock().map_err(failed)?;
    Ok((storage, lock))
}

/// The log must reach as far as the checkpoint: a broker writes a checkpoint only of durable
/// entries.
fn missing_log(report: &Report) -> Option<Finding> {
    let newest = report.checkpoints.last()?;
    let last = report.last_index.filter(|last| *last < newest.index)?;
    Some(Finding {
        severity: Severity::Damage,
        file: newest.file.clone(),
        offset: None,
        what: format!(
            "the checkpoint holds entries up to {}, but the log ends at entry {last}: files of the \
             log are missing",
            newest.index
        ),
        advice: "restore the whole data directory from a backup",
    })
}

/// The report in JSON, with sizes in bytes.
fn json(
    dir: &str,
    report: &Report,
    findings: &[Finding],
    queues: Option<&[QueueContent]>,
) -> Value {
    let findings = findings.iter().map(|finding| {
        json!({
            "severity": text::severity(finding.severity),
            "file": finding.file,
            "offset": finding.offset,
            "what": finding.what,
            "advice": finding.advice,
        })
    });
    let segments = report.segments.iter().map(|segment| {
        json!({
            "file": segment.file,
            "bytes": segment.bytes,
            "condition": segment.condition.as_str(),
            "entries": segment.entries,
            "first_index": segment.first_index,
            "last_index": segment.last_index,
            "end_offset": segment.end_offset,
        })
    });
    let checkpoints = report.checkpoints.iter().map(|checkpoint| {
        json!({
            "file": checkpoint.file,
            "bytes": checkpoint.bytes,
            "index": checkpoint.index,
            "term": checkpoint.term,
            "newest": checkpoint.newest,
            "damaged": checkpoint.damaged,
        })
    });
    let pages = report.pages.iter().map(|pages| {
        json!({
            "file": pages.file,
            "bytes": pages.bytes,
            "number": pages.number,
            "pages": pages.pages,
            "needed": pages.needed,
            "damaged": pages.damaged,
        })
    });
    let noted = report
        .noted
        .iter()
        .map(|place| json!({ "file": place.file, "offset": place.offset, "reason": place.reason }));
    let queues = queues.map(|queues| queues.iter().map(queue).collect::<Vec<Value>>());
    let others = |files: &[verify::FileReport]| -> Vec<Value> {
        files.iter().map(|file| json!({ "file": file.file, "bytes": file.bytes })).collect()
    };
    json!({
        "data_dir": dir,
        "format": report.format,
        "damage": report.damage,
        "harmless": report.harmless,
        "findings": findings.collect::<Vec<_>>(),
        "state": report.state.as_ref().map(state),
        "log": { "last_index": report.last_index, "segments": segments.collect::<Vec<_>>() },
        "checkpoints": checkpoints.collect::<Vec<_>>(),
        "pages": pages.collect::<Vec<_>>(),
        "noted": noted.collect::<Vec<_>>(),
        "spares": others(&report.spares),
        "leftovers": others(&report.leftovers),
        "queues": queues,
    })
}

fn queue(queue: &QueueContent) -> Value {
    json!({
        "vhost": &*queue.vhost,
        "name": &*queue.name,
        "messages": queue.messages,
        "body_bytes": queue.body_bytes,
        "messages_in_pages": queue.in_pages,
        "messages_in_log": queue.in_log,
        "next_sequence": queue.next,
        "stream_segments": queue.segments,
    })
}

fn state(state: &StateReport) -> Value {
    json!({
        "term": state.hard.term,
        "voted_for": state.hard.voted_for,
        "vote_committed": state.hard.vote_committed,
        "committed_index": state.hard.committed,
        "purged_index": state.purged.index,
        "purged_term": state.purged.term,
    })
}
