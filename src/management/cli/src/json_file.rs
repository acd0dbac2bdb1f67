//! JSON documents and other text, in files or on standard input.

use std::fs::File;
use std::io;
use std::path::Path;

use isthmus_text::read_from;
use serde_json::Value;

use super::ManageError;

/// Larger files are refused unread: the management API would not take them.
const MIB_MAX: u64 = 16;

/// Reads a file, or standard input if its name is `-`.
pub(super) fn read(file: &Path) -> Result<Value, ManageError> {
    let text = read_text(file)?;
    serde_json::from_str(&text).map_err(|error| failed(file, format!("not valid JSON: {error}")))
}

/// The same for any text.
pub(super) fn read_text(file: &Path) -> Result<String, ManageError> {
    let text = match file.as_os_str() == "-" {
        true => read_from(&mut io::stdin(), MIB_MAX),
        false => File::open(file).and_then(|mut file| read_from(&mut file, MIB_MAX)),
    };
    text.map_err(|error| failed(file, error.to_string()))
}

fn failed(file: &Path, what: String) -> ManageError {
    ManageError::File { path: file.display().to_string(), what }
}
