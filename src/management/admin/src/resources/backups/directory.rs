//! A directory of backups. Everything here blocks.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{Access, access, statvfs};

use super::names::{Names, Retention};
use crate::api::findings::words::bytes;

/// The suffix of a backup that is being written or deleted.
const PARTIAL: &str = ".partial";

fn failed(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("directory {}: {error}", path.display())
}

/// It is never created, because a missing mount would fill the wrong disk.
pub(super) fn check(directory: &Path) -> Result<(), String> {
    if directory.is_dir() && access(directory, Access::WRITE_OK).is_ok() {
        return Ok(());
    }
    Err(format!(
        "{} is not a directory that the broker can write to; create it on every node",
        directory.display()
    ))
}

fn is_same_volume(one: &Path, other: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|it| it.dev()).ok();
    device(one) == device(other)
}

/// Refuses a directory that would be lost with the data. A volume that is mounted there is not.
pub(super) fn check_outside(directory: &Path, data_dir: &Path) -> Result<(), String> {
    let (Ok(real), Ok(data)) = (directory.canonicalize(), data_dir.canonicalize()) else {
        return Ok(());
    };
    if !real.starts_with(&data) || !is_same_volume(&real, &data) {
        return Ok(());
    }
    Err(format!(
        "a backup in {} would be lost with the data directory {}; choose a directory outside it",
        directory.display(),
        data.display()
    ))
}

/// What a backup needs, and what it must leave free on the volume of the data.
pub(super) struct Space {
    pub(super) needed: u64,
    pub(super) alarm_limit: u64,
    pub(super) for_trash: u64,
}

/// Refuses a backup that would not fit, would cause a disk alarm, or would evict the trash.
pub(super) fn check_space(directory: &Path, data_dir: &Path, space: &Space) -> Result<(), String> {
    let stat = statvfs(directory).map_err(|error| failed(directory)(error.into()))?;
    let mut free = stat.f_bavail.saturating_mul(stat.f_frsize);
    let mut advice = "; free some space, or choose another volume";
    if is_same_volume(directory, data_dir) {
        free = free.saturating_sub(space.alarm_limit);
        advice = " before a disk alarm blocks publishers; choose another volume than the data's";
        if free > space.needed {
            free = free.saturating_sub(space.for_trash);
            advice = " before the trash is evicted; choose another volume than the data's, or \
                      empty the trash";
        }
    }
    if free > space.needed {
        return Ok(());
    }
    Err(format!(
        "the backup needs about {}, and {} has room for {}{advice}",
        bytes(space.needed),
        directory.display(),
        bytes(free)
    ))
}

/// The directories of this cluster's backups that end with `suffix`, by their names without it.
fn list(directory: &Path, names: &Names, suffix: &str) -> Result<BTreeSet<String>, String> {
    let mut directories = Vec::new();
    for entry in fs::read_dir(directory).map_err(failed(directory))? {
        let entry = entry.map_err(failed(directory))?;
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            directories.extend(entry.file_name().into_string().ok());
        }
    }
    let own = names.own(&directories).into_iter().filter(|(_, rest)| *rest == suffix);
    Ok(own.map(|(name, _)| name.to_owned()).collect())
}

fn partial(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!("{name}{PARTIAL}"))
}

/// Deletes what interrupted backups have left.
pub(super) fn remove_partial(directory: &Path, names: &Names) -> Result<(), String> {
    for name in list(directory, names, PARTIAL)? {
        let path = partial(directory, &name);
        fs::remove_dir_all(&path).map_err(failed(&path))?;
    }
    Ok(())
}

pub(super) fn apply_retention(
    directory: &Path,
    names: &Names,
    retention: &Retention,
) -> Result<(), String> {
    let complete = list(directory, names, "")?;
    let kept = retention.kept(&complete);
    for name in complete.iter().filter(|name| !kept.contains(name.as_str())) {
        // Renamed first, so that a half-deleted backup does not look complete.
        fs::rename(directory.join(name), partial(directory, name)).map_err(failed(directory))?;
    }
    remove_partial(directory, names)
}
