//! Reads definitions from a file or a directory, with variables.

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::Args;
use isthmus_api::definitions::BYTES_MAX;
use isthmus_definitions::{Sources, Variables};

use super::access::failed;
use super::table::printable;
use super::{ManageError, complain, definitions, json_file};

/// The files that describe the desired state.
#[derive(Debug, Args)]
pub(super) struct DefinitionFiles {
    /// A file, a directory with .json files, or "-" for standard input
    path: PathBuf,
    /// The value of ${var.NAME} in the files; repeatable
    #[arg(long, value_name = "NAME=VALUE")]
    var: Vec<String>,
    /// A file with NAME=VALUE on each line; repeatable. Later files and --var take precedence
    #[arg(long, value_name = "FILE")]
    var_file: Vec<PathBuf>,
}

fn invalid(path: &Path, what: &str) -> ManageError {
    ManageError::File { path: path.display().to_string(), what: printable(what) }
}

impl DefinitionFiles {
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The JSON of one document with all definitions.
    pub(super) fn read(&self) -> Result<Vec<u8>, ManageError> {
        let (mut sources, path) = (Sources::new(self.variables()?), self.path());
        let read = |file| definitions::read(file).map_err(|error| failed(file, &error));
        let mut files = Vec::new();
        let document = if path.is_dir() {
            find_files(path, &mut files)?;
            if files.is_empty() {
                return Err(invalid(path, "the directory has no .json files"));
            }
            for file in &files {
                let name = file.display().to_string();
                let added = sources.add(&name, &read(file)?).map_err(|why| invalid(file, &why))?;
                for notice in added {
                    complain(&printable(&format!("note: {name} is converted: {notice}")));
                }
            }
            sources.merged()
        } else {
            let name = path.display().to_string();
            sources.only(&name, &read(path)?).map_err(|why| invalid(path, &why))?
        };
        let json = document.to_string().into_bytes();
        if json.len() > BYTES_MAX {
            let limit = BYTES_MAX >> 20;
            let why = format!("the definitions exceed {limit} MiB; import each virtual host alone");
            return Err(invalid(path, &why));
        }
        Ok(json)
    }

    fn variables(&self) -> Result<Variables, ManageError> {
        let mut variables = Variables::default();
        for file in &self.var_file {
            variables.set_all(&json_file::read_text(file)?).map_err(|why| invalid(file, &why))?;
        }
        for assignment in &self.var {
            variables.set(assignment).map_err(|why| invalid(Path::new("--var"), &why))?;
        }
        Ok(variables)
    }
}

/// Adds the `.json` files below `directory`, in order. Hidden entries belong to git, editors and
/// Kubernetes. Nothing else is skipped after an error, because pruning would delete its objects.
fn find_files(directory: &Path, found: &mut Vec<PathBuf>) -> Result<(), ManageError> {
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let mut entries = entries.map_err(|error| failed(directory, &error))?;
    entries.retain(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    entries.sort_by_key(fs::DirEntry::file_name);
    for path in entries.iter().map(fs::DirEntry::path) {
        // The system ends a cycle of links with an error.
        if fs::metadata(&path).map_err(|error| failed(&path, &error))?.is_dir() {
            find_files(&path, found)?;
        } else if path.extension().is_some_and(|it| it.eq_ignore_ascii_case("json")) {
            found.push(path);
        }
    }
    Ok(())
}
