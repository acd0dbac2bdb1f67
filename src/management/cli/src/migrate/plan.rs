//! `isthmus migrate plan`.

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;

use super::folder::{self, DEFINITIONS, SETTINGS};
use super::report;
use super::source::SourceArgs;
use crate::Host;
use crate::table::shell_word;
use crate::{ManageError, say};

#[derive(Debug, Args)]
pub(super) struct PlanArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Write isthmus.toml and definitions.json to this folder
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Overwrite these files if they exist with other content
    #[arg(long, requires = "out")]
    force: bool,
    /// List every item, also vendor defaults and those that stay the same
    #[arg(long, short)]
    verbose: bool,
}

pub(super) fn run(args: &PlanArgs, is_json: bool, host: &dyn Host) -> Result<(), ManageError> {
    let plan = args.source.plan(host)?;
    if let Some(out) = &args.out {
        folder::write(out, &plan, args.force)?;
    }
    let source = args.source.name();
    if is_json {
        let mut report = report::json(&plan, &source);
        report["out"] = json!(args.out.as_ref().map(|out| out.to_string_lossy()));
        say(&report::json_text(&report));
    } else {
        say(&report::text(&plan, &source, args.verbose));
        say(&next_step(args.out.as_deref()));
    }
    if report::open_items(&plan) > 0 { Err(ManageError::Manual) } else { Ok(()) }
}

fn next_step(out: Option<&Path>) -> String {
    let Some(out) = out else {
        return format!(
            "Nothing was changed. Add --out DIR to write {SETTINGS} and {DEFINITIONS}."
        );
    };
    let [folder, settings] = [out, &out.join(SETTINGS)].map(quoted);
    format!(
        "Wrote {SETTINGS} and {DEFINITIONS} to {folder}. Next:\n  \
         start a new broker:       isthmus --config {settings}\n  \
         or add to a running one:  isthmus migrate apply {folder}"
    )
}

/// A path as one word for a shell.
pub(super) fn quoted(path: &Path) -> String {
    shell_word(&path.display().to_string())
}
