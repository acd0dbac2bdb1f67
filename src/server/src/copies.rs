//! Recognizes a copy of a data directory, which must not act as the original (ADR 66).
//!
//! The file `DIRECTORY` records its own birth time and inode number. Renaming the directory or
//! mounting its volume elsewhere keeps them, and a copy of the file has others.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use isthmus_broker::{Broker, CopyFlag};
use serde::{Deserialize, Serialize};

use crate::cluster::Clients;
use crate::data_dir::{self, DataDirError, LOCK_FILE, io_error};

const FILE: &str = "DIRECTORY";
const TEMPORARY: &str = "DIRECTORY.tmp";

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The time of the last write is read in whole seconds, and some file systems round it further.
const TIME_PRECISION: Duration = Duration::from_secs(2);

/// What tells a file from its copies, as far as the file system provides it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct FileId {
    /// The birth time, since 1970.
    birth: Option<Duration>,
    inode: Option<u64>,
}

impl FileId {
    #[cfg(target_os = "linux")]
    fn of(file: &File) -> io::Result<FileId> {
        use rustix::fs::{AtFlags, StatxFlags, fstatfs, statx};

        /// Those of ext4, XFS, Btrfs, ZFS, F2FS, tmpfs, NFS and CephFS. Others, such as FUSE and
        /// overlayfs, may number their files anew at each mount.
        const STABLE_INODES: [u32; 8] = [
            0xef53,
            0x5846_5342,
            0x9123_683e,
            0x2fc1_2fc1,
            0xf2f5_2010,
            0x0102_1994,
            0x6969,
            0x00c3_6400,
        ];
        // `Metadata::created` is not available with musl.
        let stat = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::BTIME).ok();
        let stat = stat.filter(|stat| stat.stx_mask & StatxFlags::BTIME.bits() != 0);
        let birth = stat.map(|stat| stat.stx_btime).filter(|time| time.tv_sec > 0);
        let birth = birth.map(|time| Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec));
        let is_stable = STABLE_INODES.contains(&(fstatfs(file)?.f_type as u32));
        Ok(FileId { birth, inode: is_stable.then_some(file.metadata()?.ino()) })
    }

    /// Copies keep the birth time here.
    #[cfg(target_os = "macos")]
    fn of(file: &File) -> io::Result<FileId> {
        let name = rustix::fs::fstatfs(file)?.f_fstypename.map(|byte| byte as u8);
        let is_stable = name.starts_with(b"apfs\0") || name.starts_with(b"hfs\0");
        Ok(FileId { birth: None, inode: is_stable.then_some(file.metadata()?.ino()) })
    }

    /// The birth time decides if both have one, because a copy can get the same inode number by
    /// chance, and shrinking a file system can change it.
    fn is_same(self, other: FileId) -> bool {
        match (self.birth, other.birth) {
            (Some(own), Some(other)) => own == other,
            _ => self.inode == other.inode,
        }
    }
}

/// Finds out whether the locked directory is a copy. It remains one until [`adopt`] has finished.
///
/// # Errors
/// If the directory cannot be read or written.
pub(crate) fn detect(directory: &Path) -> Result<CopyFlag, DataDirError> {
    let detect = || -> io::Result<bool> {
        let has_data = data_dir::has_started(directory);
        if has_data && let Some(is_copy) = differs_from_record(directory)? {
            return Ok(is_copy);
        }
        let is_copy = has_data && is_lock_file_copied(directory)?;
        write_record(directory, is_copy)?;
        Ok(is_copy)
    };
    let flag = CopyFlag::default();
    flag.set(detect().map_err(io_error(directory, "checking whether it is a copy"))?);
    if flag.is_set() {
        tracing::warn!(
            "the data directory is a copy: outgoing deliveries will be paused, unless this node \
             follows a leader whose data is not a copy"
        );
    }
    Ok(flag)
}

/// `None` if there is no record.
fn differs_from_record(directory: &Path) -> io::Result<Option<bool>> {
    let file = match File::open(directory.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let (actual, recorded) = (FileId::of(&file)?, serde_json::from_reader::<_, FileId>(&file));
    Ok(Some(!recorded.is_ok_and(|recorded| recorded.is_same(actual))))
}

/// Earlier releases have no record, but they write the lock file at each start. If it was created
/// after it was last written, it has been copied with its times since then.
fn is_lock_file_copied(directory: &Path) -> io::Result<bool> {
    let file = File::open(directory.join(LOCK_FILE))?;
    let written = Duration::from_secs(rustix::fs::fstat(&file)?.st_mtime.unsigned_abs());
    Ok(FileId::of(&file)?.birth.is_some_and(|birth| birth > written + TIME_PRECISION))
}

/// Replaces the record, durably. That of a copy is empty, so that it matches no file.
fn write_record(directory: &Path, is_copy: bool) -> io::Result<()> {
    let write = || {
        let temporary = directory.join(TEMPORARY);
        let mut options = File::options();
        let mut file =
            options.write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        if !is_copy {
            let record = serde_json::to_vec(&FileId::of(&file)?)?;
            file.write_all(&record)?;
        }
        file.sync_all()?;
        fs::rename(&temporary, directory.join(FILE))?;
        File::open(directory)?.sync_all()
    };
    match write() {
        // A node must start on a full disk. Its next start tries again.
        Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
        written => written,
    }
}

/// Waits until a leader has either stored the pause or shown that the original cluster continues.
/// From then on, the directory is no longer a copy.
pub(crate) async fn adopt(flag: CopyFlag, directory: PathBuf, broker: Broker, clients: Clients) {
    // A replica leads only after a promotion, which pauses it anyway.
    while !(clients.is_replica()
        || broker.has_begun_term().await
        || clients.is_leader_serving().await)
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    flag.set(false);
    let written = tokio::task::spawn_blocking(move || write_record(&directory, false)).await;
    if let Ok(Err(error)) = written {
        tracing::warn!(%error, "cannot write the file {FILE} in the data directory, so the next start may pause outgoing \
             deliveries again; check the directory's permissions");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_property_that_both_sides_have_decides() {
        let id =
            |birth: Option<u64>, inode| FileId { birth: birth.map(Duration::from_secs), inode };
        for (recorded, actual, is_same, case) in [
            (id(Some(1), Some(5)), id(Some(2), Some(5)), false, "the inode number repeats"),
            (id(Some(1), Some(5)), id(Some(1), Some(6)), true, "the file system was shrunk"),
            (id(Some(1), Some(5)), id(None, Some(5)), true, "this host reads no birth times"),
            (id(None, Some(5)), id(None, Some(6)), false, "a copy without birth times"),
            (id(Some(1), Some(5)), id(None, None), false, "a copy on another file system"),
            (id(Some(1), None), id(Some(1), None), true, "inode numbers are not stable"),
            (id(None, None), id(None, None), true, "nothing is known"),
        ] {
            assert_eq!(recorded.is_same(actual), is_same, "{case}");
        }
    }
}
