//! Values in files, as Docker and Kubernetes mount secrets.

use std::path::Path;

/// The suffix of a variable that names a file with the value.
pub(crate) const SUFFIX: &str = "_FILE";

/// The value in the file, which must not be empty.
///
/// # Errors
/// What is wrong with the file. The message never has its content.
pub(crate) fn read(path: &Path) -> Result<String, String> {
    let name = path.display();
    let text =
        isthmus_text::read_secret(path).map_err(|error| format!("cannot read {name}: {error}"))?;
    // A repeated mark is not part of `cluster.token`, from which stored keys are derived.
    match text.trim_start_matches('\u{feff}') {
        "" => Err(format!("{name} is empty")),
        value => Ok(value.to_owned()),
    }
}
