//! Errors of the storage layer: which file, at which offset, and what to do about it.

use std::{fmt, io, sync::Arc};

use crate::encryption::{KeyError, KeyId};

/// The result of a storage operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error of the storage layer. Cheap to clone: a failed log hands the same error to everybody.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The operating system refused an operation. After a failed write or sync nobody knows what
    /// the kernel still holds, so the log ends, and the process must stop and recover from disk.
    #[error("cannot {action} {file}{}: {source}", At(*.offset))]
    Io {
        /// What was attempted, as a verb: "write", "sync".
        action: &'static str,
        /// Name of the file within the data directory.
        file: String,
        /// Byte offset within the file, where there is one.
        offset: Option<u64>,
        /// What the operating system said.
        source: Arc<io::Error>,
    },
    /// Durable data is missing or does not read back. Nothing is removed or repaired.
    #[error(
        "{file} is damaged at offset {offset}: {reason}. Nothing was changed. Restore the data \
         directory from a backup. For a cluster node, keep the directory and see \"Recovering from \
         damage\" in docs/reference/storage.md"
    )]
    Corrupt {
        /// Name of the file within the data directory.
        file: String,
        /// Byte offset of the damage within the file.
        offset: u64,
        /// What was found there.
        reason: String,
    },
    /// The file was written by a release this build does not know.
    #[error(
        "{file} has format version {found}, this build knows version {supported}: start the \
         release that wrote it, or a newer one"
    )]
    UnknownVersion {
        /// Name of the file within the data directory.
        file: String,
        /// The version it states.
        found: String,
        /// The version this build reads and writes.
        supported: u32,
    },
    /// The data is encrypted, and the directory was opened without a master key.
    #[error(
        "the data is encrypted (see {file}), but no master key is configured. Nothing was changed. \
         Set the key in the section [encryption] of the configuration"
    )]
    Encrypted {
        /// Name of a file that shows it.
        file: String,
    },
    /// A file needs a data key that the directory does not have.
    #[error(
        "{file} is encrypted with data key {key}, which is not in KEYS: one of the two files is from \
         another directory or an earlier backup, or was tampered with. Nothing was changed. Restore \
         the whole data directory from one backup"
    )]
    UnknownKey {
        /// Name of the file within the data directory.
        file: String,
        /// The key that it names.
        key: KeyId,
    },
    /// The master key is wrong or unavailable; nothing was written.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// Another process has the data directory open.
    #[error("data directory {dir} is in use by another process: stop it first")]
    Locked {
        /// The directory.
        dir: String,
    },
    /// The requested entry was purged: only a checkpoint has its effects.
    #[error("entry {asked} was purged; the log begins after entry {purged}: read the checkpoint")]
    Purged {
        /// The index asked for.
        asked: u64,
        /// The last index that was purged.
        purged: u64,
    },
    /// The caller passed something invalid; nothing was written.
    #[error("invalid request to the storage layer: {reason}")]
    Misuse {
        /// What is invalid.
        reason: String,
    },
    /// The log writer's thread has ended, after a shutdown or a panic.
    #[error("the log writer has stopped")]
    Stopped,
}

impl Error {
    /// Wraps an error of the operating system about `file`.
    pub(crate) fn io(action: &'static str, file: &str, source: io::Error) -> Self {
        Self::Io { action, file: file.to_owned(), offset: None, source: Arc::new(source) }
    }

    /// Wraps an error of the operating system about `file` at `offset`.
    pub(crate) fn io_at(action: &'static str, file: &str, offset: u64, source: io::Error) -> Self {
        let offset = Some(offset);
        Self::Io { action, file: file.to_owned(), offset, source: Arc::new(source) }
    }

    /// Damage in `file` at `offset`.
    pub(crate) fn corrupt(file: &str, offset: u64, reason: impl Into<String>) -> Self {
        Self::Corrupt { file: file.to_owned(), offset, reason: reason.into() }
    }

    /// An invalid request of the caller.
    pub(crate) fn misuse(reason: impl Into<String>) -> Self {
        Self::Misuse { reason: reason.into() }
    }

    /// A description without advice, if stored data is corrupt, unreadable or missing.
    #[must_use]
    pub fn damage(&self) -> Option<String> {
        match self {
            Self::Corrupt { file, offset, reason } => {
                Some(format!("{file} is damaged at offset {offset}: {reason}"))
            }
            // Other errors, such as a lack of permissions or descriptors, say nothing about the data.
            Self::Io { action: "open" | "measure" | "read", source, .. } => {
                let is_lost = source.kind() == io::ErrorKind::NotFound
                    || matches!(source.raw_os_error(), Some(libc::EIO | libc::EBADMSG));
                is_lost.then(|| self.to_string())
            }
            _ => None,
        }
    }

    /// Whether the disk is full, which an operator can fix by freeing space.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.raw_os_error() == Some(libc::ENOSPC))
    }

    /// Whether the log is unchanged after this error, so that it can be used further.
    pub(crate) fn is_harmless(&self) -> bool {
        matches!(self, Self::Misuse { .. } | Self::Purged { .. })
    }
}

struct At(Option<u64>);

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(offset) => write!(f, " at offset {offset}"),
            None => Ok(()),
        }
    }
}
