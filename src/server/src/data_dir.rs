//! The data directory: private to the broker's user, and locked by one process at a time.

use std::fs::{File, OpenOptions, Permissions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use isthmus_broker::storage::RealStorage;
use isthmus_broker::storage::fs::create_directory;
use isthmus_broker::storage::verify::has_data;
use rustix::process::{Pid, geteuid, test_kill_process};

/// The lock file. It contains the id of the process that holds the lock.
pub(crate) const LOCK_FILE: &str = "isthmus.lock";

/// Why the data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DataDirError {
    /// The file system refuses.
    #[error("data directory {path}: {doing} failed: {source}{}", advice(.source))]
    Io {
        /// The directory.
        path: PathBuf,
        /// What was tried.
        doing: &'static str,
        /// What the system says.
        source: io::Error,
    },
    /// It has no data, which `storage.require_data` forbids.
    #[error(
        "data directory {path} has no data, and storage.require_data is set: check that its volume \
         is mounted. For a first start or a replaced disk, run `isthmus storage init {path}` as \
         the broker's user"
    )]
    Empty {
        /// The directory.
        path: PathBuf,
    },
    /// It cannot be initialised.
    #[error("data directory {path} already has data; nothing was changed")]
    NotEmpty {
        /// The directory.
        path: PathBuf,
    },
    /// Its data was created without test mode.
    #[error(
        "data directory {path} was created without aws.test_mode, which would open its data to \
         anyone. For tests, use a new data directory or --ephemeral"
    )]
    NotOfTestMode {
        /// The directory.
        path: PathBuf,
    },
    /// Its data was created in test mode.
    #[error(
        "data directory {path} was created with aws.test_mode, so anyone may have changed its \
         data. Set aws.test_mode, or use a new data directory and import the definitions that you \
         need"
    )]
    OfTestMode {
        /// The directory.
        path: PathBuf,
    },
    /// Another process holds it.
    #[error("data directory {path} is in use by another isthmus{holder}")]
    Locked {
        /// The directory.
        path: PathBuf,
        /// The process that holds it, if it says.
        holder: String,
    },
}

fn advice(error: &io::Error) -> String {
    if error.kind() != io::ErrorKind::PermissionDenied {
        return String::new();
    }
    let user = geteuid().as_raw();
    format!(". Run as the directory's owner, or give it to user {user} with `chown -R`")
}

/// The data directory, locked until this is dropped.
#[derive(Debug)]
pub(crate) struct DataDir {
    /// The system releases it when the process ends, however that happens.
    lock: File,
    path: PathBuf,
}

/// Creates the directory and its missing parents with mode 0700, and checks that it is readable.
///
/// # Errors
///
/// [`DataDirError::Io`]
pub(crate) fn create(path: &Path) -> Result<(), DataDirError> {
    create_directory(path).map_err(io_error(path, "creating it"))?;
    std::fs::read_dir(path).map(drop).map_err(io_error(path, "reading it"))
}

impl DataDir {
    /// Creates the directory if it is missing, makes it private if it can, and locks it.
    ///
    /// # Errors
    ///
    /// If it cannot be created or written to, or another process has locked it.
    pub(crate) fn open(path: &Path) -> Result<Self, DataDirError> {
        create(path)?;
        let metadata = std::fs::metadata(path).map_err(io_error(path, "reading its mode"))?;
        let mode = metadata.permissions().mode() & 0o777;
        let is_open = mode & 0o077 != 0;
        if is_open && std::fs::set_permissions(path, Permissions::from_mode(0o700)).is_err() {
            // The volume belongs to another user, and the broker may use it by its group.
            let path = path.display();
            tracing::warn!(%path, "data directory can be read by other users (mode {mode:o}); 0700 is safer");
        }
        let mut lock = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path.join(LOCK_FILE))
            .map_err(io_error(path, "opening its lock"))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let holder = holder(&mut lock);
                return Err(DataDirError::Locked { path: path.to_owned(), holder });
            }
            Err(TryLockError::Error(error)) => return Err(io_error(path, "locking it")(error)),
        }
        Ok(Self { lock, path: path.to_owned() })
    }

    /// Names this process in the lock file. It is a step of its own, because a start with a wrong
    /// master key must not change the directory.
    ///
    /// # Errors
    ///
    /// [`DataDirError::Io`]
    pub(crate) fn write_process_id(&self) -> Result<(), DataDirError> {
        let mut lock = &self.lock;
        let written = lock.set_len(0).and_then(|()| writeln!(lock, "{}", std::process::id()));
        match written {
            // The id is only for messages, and a node must start on a full disk.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
            written => written.map_err(io_error(&self.path, "writing to it")),
        }
    }
}

/// Whether the directory can be locked without creating a file in it.
pub(crate) fn has_lock_file(path: &Path) -> bool {
    path.join(LOCK_FILE).exists()
}

/// Whether a node has started on this directory before. If that is not known, it has not.
pub(crate) fn has_started(path: &Path) -> bool {
    RealStorage::read_only(path).is_ok_and(|storage| has_data(&storage).unwrap_or(false))
}

/// The process that has locked the directory, for a message; empty if it is not known.
pub(crate) fn holder_of(path: &Path) -> String {
    File::open(path.join(LOCK_FILE)).map(|mut lock| holder(&mut lock)).unwrap_or_default()
}

/// The process named in a lock file, for a message.
fn holder(lock: &mut File) -> String {
    let mut text = String::new();
    // The id is for people only. A longer file does not contain one.
    match lock.take(16).read_to_string(&mut text).map(|_| text.trim().parse::<i32>()) {
        Ok(Ok(pid)) if is_running(pid) => format!(" (process {pid})"),
        Ok(_) | Err(_) => String::new(),
    }
}

/// While a node waits for its key service, the lock file still names the process before it.
fn is_running(pid: i32) -> bool {
    let pid = Pid::from_raw(pid.max(0));
    pid.is_some_and(|pid| test_kill_process(pid) != Err(rustix::io::Errno::SRCH))
}

pub(crate) fn io_error(path: &Path, doing: &'static str) -> impl FnOnce(io::Error) -> DataDirError {
    move |source| DataDirError::Io { path: path.to_owned(), doing, source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_is_private_and_locked() {
        let temp = tempfile::tempdir().expect("directory");
        let path = temp.path().join("a/b");
        let held = DataDir::open(&path).expect("opened");
        held.write_process_id().expect("written");
        let mode = std::fs::metadata(&path).expect("metadata").permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
        let message = DataDir::open(&path).expect_err("held").to_string();
        let holder = format!("in use by another isthmus (process {})", std::process::id());
        assert!(message.ends_with(&holder), "{message}");
        drop(held);
        DataDir::open(&path).expect("free again");
    }

    #[test]
    fn open_directory_is_made_private() {
        let temp = tempfile::tempdir().expect("directory");
        let mode = |path| std::fs::metadata(path).expect("metadata").permissions().mode() & 0o777;
        let open = Permissions::from_mode(0o755);
        std::fs::set_permissions(temp.path(), open).expect("its owner's");
        DataDir::open(temp.path()).expect("opened");
        assert_eq!(mode(temp.path()), 0o700);
    }

    #[test]
    fn file_in_place_of_the_directory_is_an_error() {
        let file = tempfile::NamedTempFile::new().expect("file");
        let message = DataDir::open(file.path()).expect_err("not a directory").to_string();
        assert!(message.contains(&file.path().display().to_string()), "{message}");
    }
}
