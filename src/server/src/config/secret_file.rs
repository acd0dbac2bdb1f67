//! Values in files, as Docker and Kubernetes mount secrets.

use std::fs::File;
use std::io::Read;
use std::path::Path;

/// The suffix of a variable that names a file with the value.
pub(crate) const SUFFIX: &str = "_FILE";

const BYTES_MAX: u64 = 64 << 10;

/// The text in the file, without a byte order mark and final line breaks.
///
/// # Errors
/// What is wrong with the file. The message never has its content.
pub(crate) fn read(path: &Path) -> Result<String, String> {
    let name = path.display();
    let mut text = String::new();
    File::open(path)
        .and_then(|file| file.take(BYTES_MAX + 1).read_to_string(&mut text))
        .map_err(|error| format!("cannot read {name}: {error}"))?;
    if text.len() as u64 > BYTES_MAX {
        return Err(format!("{name} is larger than {} KiB", BYTES_MAX >> 10));
    }
    match text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']) {
        "" => Err(format!("{name} is empty")),
        value => Ok(value.to_owned()),
    }
}
