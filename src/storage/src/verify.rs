//! Verifies a data directory without changing it: lists its files, reports damage and gives advice.
//!
//! Recovery stops at the first damage; verification continues and reports every location. Both use
//! the same rules. A torn write is harmless, because recovery removes it. Damage is what recovery
//! refuses, or what fails later when it is read.
//!
//! Without the keys of an encrypted directory, only checksums are verified.
//!
//! The caller must hold the lock of the directory. In a log that is being written, incomplete
//! records would look like torn writes.

mod parts;
mod report;

use std::{cmp::Ordering, collections::BTreeSet};

pub use self::report::{
    CheckpointReport, Condition, FileReport, Finding, PageReport, Report, SegmentReport, Severity,
    StateReport,
};
use crate::{
    encryption,
    error::{Error, Result},
    format::{self, Stated},
    fs::Storage,
    log::{self, STATE_NAME},
};

/// What to verify.
#[derive(Debug, Clone, Default)]
pub struct VerifyOptions {
    /// The page files that the newest checkpoint names. Others are leftovers of a crash, which the
    /// next start removes, and are not verified. `None` if this is unknown; then all are verified.
    pub pages_needed: Option<BTreeSet<u64>>,
}

/// How many damaged locations of one file are reported; an unreadable disk would have endless ones.
const LOCATIONS_MAX: u64 = 100;

/// Reports findings and counts them.
pub(crate) struct Findings<'a> {
    tell: &'a mut dyn FnMut(&Finding),
    damage: u64,
    harmless: u64,
    /// The file of the last damage, and how many damaged locations it has so far.
    locations: (String, u64),
}

/// Whether there is any data, damaged or not.
///
/// # Errors
/// If the directory cannot be listed.
pub fn has_data(storage: &dyn Storage) -> Result<bool> {
    Ok(is_any_data(&list(storage)?))
}

fn list(storage: &dyn Storage) -> Result<Vec<String>> {
    storage.list().map_err(|e| Error::io("list", &storage.location(), e))
}

fn is_any_data(names: &[String]) -> bool {
    names.iter().any(|name| parts::is_data(name))
}

/// Reads and verifies everything, and calls `on_finding` for each finding.
///
/// # Errors
/// If the directory cannot be listed, or this build does not know its format. Unreadable files are
/// findings, not errors.
pub fn verify(
    storage: &dyn Storage,
    options: &VerifyOptions,
    on_finding: &mut dyn FnMut(&Finding),
) -> Result<Report> {
    read(storage, options, true, on_finding)
}

/// Lists the content of the directory. Reads the log as [`verify`] does, but only the headers of
/// checkpoints and page files; calls `on_finding` for damage that it finds in them.
///
/// # Errors
/// As [`verify`].
pub fn inspect(
    storage: &dyn Storage,
    options: &VerifyOptions,
    on_finding: &mut dyn FnMut(&Finding),
) -> Result<Report> {
    read(storage, options, false, on_finding)
}

fn read(
    storage: &dyn Storage,
    options: &VerifyOptions,
    content: bool,
    tell: &mut dyn FnMut(&Finding),
) -> Result<Report> {
    let mut findings = Findings { tell, damage: 0, harmless: 0, locations: (String::new(), 0) };
    let names = list(storage)?;
    let has_data = is_any_data(&names);
    let format = match format::check(storage, has_data) {
        Ok(Stated::Version(version)) => Some(version),
        Ok(Stated::Nothing) => None,
        // The other files are read in the format of this build.
        Err(error @ Error::Corrupt { .. }) => {
            findings.error(&error);
            None
        }
        Err(error) => return Err(error),
    };
    encryption::examine(storage, &mut findings);
    let log = log::examine(storage, &mut findings)?;
    let checkpoints = parts::checkpoints(storage, content, &mut findings)?;
    let purged = log.state.map_or(0, |state| state.purged.index);
    let newest = checkpoints.last().map_or(0, |checkpoint| checkpoint.index);
    if purged > newest {
        let what = format!(
            "a checkpoint is missing: entries up to {purged} were purged, but the newest checkpoint \
             ends at entry {newest}"
        );
        findings.damage(STATE_NAME, 0, what);
    }
    let noted = parts::noted(storage, &mut findings)?;
    let pages = parts::pages(storage, options, content, &noted, &mut findings)?;
    let (spares, leftovers) = parts::others(storage, &names);
    let Findings { damage, harmless, .. } = findings;
    Ok(Report {
        format,
        has_data,
        state: log.state,
        segments: log.segments,
        last_index: log.last,
        checkpoints,
        pages,
        noted,
        spares,
        leftovers,
        damage,
        harmless,
    })
}

impl Findings<'_> {
    /// Reports durable data that is missing or does not read back.
    pub(crate) fn damage(&mut self, file: &str, offset: u64, what: impl Into<String>) {
        let advice = "restore the data directory from a backup; in a cluster, start the node \
                      instead, so that it repairs itself from the others";
        self.push(Severity::Damage, file, Some(offset), what.into(), advice);
    }

    /// Reports something that the next start repairs.
    pub(crate) fn harmless(
        &mut self,
        file: &str,
        offset: u64,
        what: impl Into<String>,
        advice: &'static str,
    ) {
        self.push(Severity::Harmless, file, Some(offset), what.into(), advice);
    }

    /// Reports an error as damage.
    pub(crate) fn error(&mut self, error: &Error) {
        match error {
            Error::Corrupt { file, offset, reason } => self.damage(file, *offset, reason.clone()),
            Error::UnknownVersion { file, found, supported } => {
                let what =
                    format!("the file has format version {found}, this build knows {supported}");
                let advice = "verify with the release that wrote it, or a newer one";
                self.push(Severity::Damage, file, Some(0), what, advice);
            }
            Error::Io { action, file, offset, source } => {
                let what = format!("cannot {action} the file: {source}");
                let advice = "check the permissions of the file and the system log for disk errors; \
                              copy the directory to a healthy disk and verify the copy";
                self.push(Severity::Damage, file, *offset, what, advice);
            }
            Error::UnknownKey { file, key } => {
                let what =
                    format!("the file is encrypted with data key {key}, which is not in KEYS");
                self.damage(file, 0, what);
            }
            other => {
                self.push(Severity::Damage, "", None, other.to_string(), "see the error message");
            }
        }
    }

    fn push(
        &mut self,
        severity: Severity,
        file: &str,
        offset: Option<u64>,
        mut what: String,
        advice: &'static str,
    ) {
        *match severity {
            Severity::Damage => &mut self.damage,
            Severity::Harmless => &mut self.harmless,
        } += 1;
        let file = file.to_owned();
        if severity == Severity::Damage {
            if self.locations.0 != file {
                self.locations = (file.clone(), 0);
            }
            self.locations.1 += 1;
            match self.locations.1.cmp(&LOCATIONS_MAX) {
                Ordering::Less => {}
                Ordering::Equal => what.push_str("; further damage in this file is only counted"),
                Ordering::Greater => return,
            }
        }
        (self.tell)(&Finding { severity, file, offset, what, advice });
    }
}
