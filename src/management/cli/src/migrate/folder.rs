//! The folder that `plan --out` writes and `apply` reads.

use std::fs::{self, DirBuilder};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use isthmus_definitions::Document;
use isthmus_migrate::Plan;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::access::failed;
use crate::table::printable;
use crate::{ManageError, definitions};

pub(super) const SETTINGS: &str = "isthmus.toml";
pub(super) const DEFINITIONS: &str = "definitions.json";

const HEADER: &str = "# Written by `isthmus migrate plan`. If you move this folder, update \
                      definitions.file and data_dir.\n\n";

/// Returns its absolute path.
pub(super) fn create(folder: &Path) -> Result<PathBuf, ManageError> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
    created.and_then(|()| folder.canonicalize()).map_err(|error| failed(folder, &error))
}

pub(super) fn write(folder: &Path, plan: &Plan, is_forced: bool) -> Result<(), ManageError> {
    let absolute = create(folder)?;
    let absolute = absolute.to_str().ok_or_else(|| invalid(folder, "the path must be UTF-8"))?;
    // Relative paths would depend on the broker's working directory.
    let mut located = Plan { settings: plan.settings.clone(), ..Plan::default() };
    located.set("definitions.file", format!("{absolute}/{DEFINITIONS}"));
    located.settings.entry("data_dir").or_insert_with(|| format!("{absolute}/data").into());
    let files = [
        (folder.join(DEFINITIONS), format!("{:#}\n", json!(plan.definitions))),
        (folder.join(SETTINGS), format!("{HEADER}{}", located.settings)),
    ];
    write_files(folder, &files, is_forced)
}

/// Writes all files, or none if one exists with other content.
pub(super) fn write_files(
    folder: &Path,
    files: &[(PathBuf, String)],
    is_forced: bool,
) -> Result<(), ManageError> {
    for (path, text) in files.iter().filter(|_| !is_forced) {
        if path.symlink_metadata().is_ok()
            && !fs::read(path).is_ok_and(|old| old == text.as_bytes())
        {
            return Err(invalid(path, "exists with other content; use another --out, or --force"));
        }
    }
    for (path, text) in files {
        replace(folder, path, text).map_err(|error| failed(path, &error))?;
    }
    Ok(())
}

/// The file gets the mode 0600, whatever was there: it may have password hashes and secrets.
fn replace(folder: &Path, path: &Path, text: &str) -> io::Result<()> {
    let mut file = NamedTempFile::new_in(folder)?;
    file.write_all(text.as_bytes())?;
    file.persist(path)?;
    Ok(())
}

pub(super) fn is_plan(path: &Path) -> bool {
    path.join(SETTINGS).exists()
}

/// The settings and definitions, as the operator may have edited them.
pub(super) fn read(folder: &Path) -> Result<Plan, ManageError> {
    let path = folder.join(SETTINGS);
    let text = isthmus_text::read_text(&path).map_err(|error| failed(&path, &error))?;
    // The parser's error would quote the line, which may have a secret.
    let mut settings: toml::Table =
        text.parse().map_err(|_| invalid(&path, "not valid TOML; `isthmus check` shows where"))?;
    settings.remove("definitions");
    settings.remove("data_dir");
    let path = folder.join(DEFINITIONS);
    let bytes = definitions::read(&path).map_err(|error| failed(&path, &error))?;
    let document = Document::parse(&bytes).map_err(|error| invalid(&path, &error.to_string()))?;
    let definitions = match json!(document) {
        Value::Object(sections) => sections,
        _ => Default::default(),
    };
    Ok(Plan { settings, definitions, ..Plan::default() })
}

fn invalid(path: &Path, what: &str) -> ManageError {
    ManageError::File { path: printable(&path.display().to_string()), what: what.to_owned() }
}
