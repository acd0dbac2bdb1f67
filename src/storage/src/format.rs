//! The format version of a data directory: a file that says which release may open it.

use std::io;

use crate::{
    error::{Error, Result},
    fs::{self, Storage},
};

/// The newest version of the data directory that this build reads and writes.
pub const FORMAT_VERSION: u32 = 7;
/// The version that every directory has at least once this build has opened it. Later ones begin
/// with [`state_format`]: the members of a cluster go over to them together, and until then the
/// release before can still open the directory.
pub const FORMAT_VERSION_OPENED: u32 = 2;
/// The oldest version this build reads. Version 2 added page files.
const FORMAT_VERSION_MIN: u32 = 1;
/// The file that states the version.
pub(crate) const FORMAT_NAME: &str = "FORMAT";

const PREFIX: &str = "isthmus data directory, format ";
/// Largest size of the file, which is one short line, in bytes.
const SIZE_MAX: u64 = 128;

/// What the format file says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stated {
    /// The file does not exist, and there is no data either.
    Nothing,
    /// A version this build reads.
    Version(u32),
}

/// Checks that this build knows the directory's format, and changes nothing.
///
/// # Errors
/// [`Error::UnknownVersion`] for a directory of another release, [`Error::Corrupt`] if the file is
/// unreadable or missing although there is data, and what the operating system says.
pub(crate) fn check(storage: &dyn Storage, has_data: bool) -> Result<Stated> {
    let file = match storage.open(FORMAT_NAME) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            if has_data {
                let reason = "the file is missing, but there is data";
                return Err(Error::corrupt(FORMAT_NAME, 0, reason));
            }
            return Ok(Stated::Nothing);
        }
        Err(e) => return Err(Error::io("open", FORMAT_NAME, e)),
    };
    let size = file.size().map_err(|e| Error::io("measure", FORMAT_NAME, e))?;
    if size > SIZE_MAX {
        return Err(Error::corrupt(FORMAT_NAME, 0, "the file is too long for a format line"));
    }
    let bytes = fs::read_whole(&*file, FORMAT_NAME)?;
    let version = std::str::from_utf8(&bytes)
        .ok()
        .and_then(|line| line.strip_prefix(PREFIX)?.strip_suffix('\n')?.parse::<u32>().ok());
    match version {
        Some(found @ FORMAT_VERSION_MIN..=FORMAT_VERSION) => Ok(Stated::Version(found)),
        Some(found) => Err(Error::UnknownVersion {
            file: FORMAT_NAME.to_owned(),
            found: found.to_string(),
            supported: FORMAT_VERSION,
        }),
        None => Err(Error::corrupt(FORMAT_NAME, 0, "the file does not contain a format line")),
    }
}

/// Makes the format file state `version` at least. It is durable when this returns, before anything
/// is written in the new format: so an older release never opens a directory that it cannot read.
///
/// # Errors
/// What the operating system says.
pub(crate) fn state(storage: &dyn Storage, stated: Stated, version: u32) -> Result<()> {
    if matches!(stated, Stated::Version(stated) if stated >= version) {
        return Ok(());
    }
    let line = format!("{PREFIX}{version}\n");
    fs::replace(storage, FORMAT_NAME, line.as_bytes())
}

/// The version in the format file, if that is readable.
pub fn stated_format(storage: &dyn Storage) -> Option<u32> {
    match check(storage, true) {
        Ok(Stated::Version(version)) => Some(version),
        _ => None,
    }
}

/// Rewrites the format file if it is damaged or missing, and returns whether it was. The caller then
/// states the format of its data with [`state_format`].
///
/// # Errors
/// [`Error::UnknownVersion`], and errors of the operating system.
pub fn repair_format(storage: &dyn Storage) -> Result<bool> {
    match check(storage, true) {
        Err(Error::Corrupt { .. }) => {
            state(storage, Stated::Nothing, FORMAT_VERSION_OPENED).map(|()| true)
        }
        checked => checked.map(|_| false),
    }
}

/// Makes the format file of a directory that is in use state `version` at least. To be called before
/// a checkpoint has anything that older versions do not know.
///
/// # Errors
/// [`Error::UnknownVersion`] if this build does not know the version, which the log of a newer
/// release may be in; [`Error::Corrupt`] if the file is unreadable or missing; and what the
/// operating system says.
pub fn state_format(storage: &dyn Storage, version: u32) -> Result<()> {
    if version > FORMAT_VERSION {
        return Err(Error::UnknownVersion {
            file: "the log".to_owned(),
            found: version.to_string(),
            supported: FORMAT_VERSION,
        });
    }
    state(storage, check(storage, true)?, version)
}
