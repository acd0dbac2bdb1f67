//! The file with which a data directory remembers its source.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// Its name in the data directory, and in backups.
pub(crate) const FILE: &str = "SOURCE";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// Absolute.
    pub(crate) path: PathBuf,
    /// Whether the image has found it, and looks for it at later starts too.
    pub(crate) is_automatic: bool,
}

impl Record {
    pub(super) fn read(data_dir: &Path) -> Result<Option<Record>, String> {
        let path = data_dir.join(FILE);
        // An unreadable directory gets its error when it is opened.
        if !path.exists() {
            return Ok(None);
        }
        let record = fs::read(&path).and_then(|json| Ok(serde_json::from_slice(&json)?));
        record.map(Some).map_err(|error| {
            format!("{}: {error}; name the source with --from, or use --from none", path.display())
        })
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        // The path comes from a setting, which is text.
        serde_json::to_vec(self).unwrap_or_default()
    }

    pub(super) fn store(record: Option<&Record>, data_dir: &Path) -> io::Result<()> {
        replace(data_dir, FILE, record.map(Record::to_bytes))
    }
}

/// Replaces or removes a file, unless it is up to date: a node must start on a full disk.
pub(super) fn replace(data_dir: &Path, name: &str, content: Option<Vec<u8>>) -> io::Result<()> {
    let path = data_dir.join(name);
    match content {
        _ if fs::read(&path).ok() == content => return Ok(()),
        None => fs::remove_file(&path)?,
        Some(content) => {
            let mut file = tempfile::Builder::new().suffix(".tmp").tempfile_in(data_dir)?;
            file.write_all(&content)?;
            file.as_file().sync_all()?;
            file.persist(&path)?;
        }
    }
    File::open(data_dir)?.sync_all()
}
