//! JSON documents in files, as editors and shells save them.

use std::io::{self, Read};
use std::path::Path;

use isthmus_model::utf16_units;
use serde_json::Value;

use super::ManageError;

/// Larger files are refused unread: the management API would not take them.
const BYTES_MAX: u64 = 16 << 20;

/// Reads a file, or standard input if its name is `-`.
pub(super) fn read(file: &Path) -> Result<Value, ManageError> {
    let text = read_text(file)?;
    serde_json::from_str(&text).map_err(|error| failed(file, format!("not valid JSON: {error}")))
}

/// The same for any text.
pub(super) fn read_text(file: &Path) -> Result<String, ManageError> {
    let bytes = bytes_of(file).map_err(|error| failed(file, error.to_string()))?;
    decoded(&bytes).ok_or_else(|| failed(file, "neither UTF-8 nor UTF-16".to_owned()))
}

fn failed(file: &Path, what: String) -> ManageError {
    ManageError::File { path: file.display().to_string(), what }
}

fn bytes_of(file: &Path) -> io::Result<Vec<u8>> {
    let source: Box<dyn Read> = match file.as_os_str() == "-" {
        true => Box::new(io::stdin().lock()),
        false => Box::new(std::fs::File::open(file)?),
    };
    let mut bytes = Vec::new();
    if source.take(BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > BYTES_MAX {
        return Err(io::Error::other(format!("larger than {} MiB", BYTES_MAX >> 20)));
    }
    Ok(bytes)
}

/// Windows editors add a byte order mark, and PowerShell's `>` writes UTF-16.
fn decoded(bytes: &[u8]) -> Option<String> {
    match utf16_units(bytes) {
        Some(units) => String::from_utf16(&units).ok(),
        None => {
            String::from_utf8(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes).to_vec()).ok()
        }
    }
}
