//! The file system below the storage layer: one flat directory of files, read and written by
//! offset.
//!
//! Everything else in this crate uses [`Storage`], so the same code runs on
//! - real files ([`RealStorage`]), of which a limited number is open ([`PooledStorage`]),
//! - a simulated disk that loses, reorders and tears unsynced writes ([`SimStorage`]),
//! - a recorder ([`RecordingStorage`]): its recording can be replayed onto the simulated disk up to
//!   any operation,
//! - an overlay that keeps changes in memory ([`OverlayStorage`]), so that recovery can run on data
//!   that must not change.

mod overlay;
mod paced;
mod pooled;
mod real;
mod recording;
mod reserve;
mod sim;
mod staged;

use std::{fmt::Debug, io, sync::Arc};

pub use overlay::OverlayStorage;
pub use paced::Pace;
pub(crate) use paced::{PacedWriter, pace_deletion};
pub use pooled::PooledStorage;
pub use real::{RealStorage, create_directory};
pub use recording::{Op, Recording, RecordingStorage};
pub use reserve::{Reserve, ReserveLoan, ReserveOptions, ReservedStorage, SpacePromise};
pub use sim::{CountedOp, Fault, OpKind, Rng, SECTOR_BYTES, SimStorage, SyncSite};
pub use staged::StagedDirectory;

use crate::{
    encryption::Keyring,
    error::{Error, Result},
};

/// A storage shared by log, checkpoints and pages.
pub type SharedStorage = Arc<dyn Storage>;

/// One directory of files. Names are flat: letters, digits, `-`, `_` and `.`.
///
/// A file operation is durable after [`File::sync_data`]; a creation, rename or removal is durable
/// after [`Storage::sync_dir`] and not before, whatever was synced in the file itself.
pub trait Storage: Send + Sync + 'static {
    /// Creates an empty file for reading and writing; fails with `AlreadyExists` if it is there.
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>>;
    /// Opens an existing file for reading and writing; fails with `NotFound` if it is not there.
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>>;
    /// Renames a file, replacing what had the new name, in one step.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file. Handles that are open keep working.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// The names of all files, sorted.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Makes creations, renames and removals durable.
    fn sync_dir(&self) -> io::Result<()>;
    /// Locks the directory for this process until the guard is dropped; fails with `WouldBlock` if
    /// another process holds the lock.
    fn lock(&self) -> io::Result<Box<dyn Lock>>;
    /// An unpredictable number (a seeded one in simulation), for salting checksums.
    fn entropy(&self) -> u64;
    /// The path, for messages.
    fn location(&self) -> String;
    /// The keys of a directory that [`crate::encryption::unlock`] has opened.
    fn keyring(&self) -> Option<&Keyring> {
        None
    }
    /// The reserve of a [`ReservedStorage`], or of a storage that wraps one.
    fn reserve(&self) -> Option<&Arc<Reserve>> {
        None
    }
}

/// An open file.
pub trait File: Send + Sync + Debug {
    /// Reads at `offset` into `buf`; returns the bytes read, 0 at the end of the file.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes at `offset`; may write less than asked, and returns how much.
    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize>;
    /// Makes content and length durable. After a failure unsynced data may be lost although it
    /// still reads back, so the caller must neither retry nor continue.
    fn sync_data(&self) -> io::Result<()>;
    /// The length in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Extends the file to `len` bytes by writing zeros, so that later writes neither allocate
    /// blocks nor change metadata.
    fn preallocate(&self, len: u64) -> io::Result<()>;
    /// Makes an empty file occupy `len` bytes of the disk, if possible without writing them.
    fn allocate(&self, len: u64) -> io::Result<()> {
        self.preallocate(len)?;
        self.sync_data()
    }
    /// Whether a write may fail because an earlier one was lost, so that it must not be repeated.
    fn defers_write_errors(&self) -> bool {
        false
    }
}

/// The lock of a data directory; dropping it unlocks the directory.
pub trait Lock: Send + Sync + Debug {}

impl<S: Storage + ?Sized> Storage for Arc<S> {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        (**self).create(name)
    }
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        (**self).open(name)
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        (**self).rename(from, to)
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        (**self).remove(name)
    }
    fn list(&self) -> io::Result<Vec<String>> {
        (**self).list()
    }
    fn sync_dir(&self) -> io::Result<()> {
        (**self).sync_dir()
    }
    fn lock(&self) -> io::Result<Box<dyn Lock>> {
        (**self).lock()
    }
    fn entropy(&self) -> u64 {
        (**self).entropy()
    }
    fn location(&self) -> String {
        (**self).location()
    }
    fn keyring(&self) -> Option<&Keyring> {
        (**self).keyring()
    }
    fn reserve(&self) -> Option<&Arc<Reserve>> {
        (**self).reserve()
    }
}

/// Locks the directory.
pub(crate) fn lock(storage: &dyn Storage) -> Result<Box<dyn Lock>> {
    storage.lock().map_err(|e| match e.kind() {
        io::ErrorKind::WouldBlock => Error::Locked { dir: storage.location() },
        _ => Error::io("lock", &storage.location(), e),
    })
}

/// Writes all of `buf`. A short write is continued; if there was an error, the next call reports
/// it.
pub(crate) fn write_all_at(file: &dyn File, name: &str, buf: &[u8], offset: u64) -> Result<()> {
    let mut done = 0;
    while done < buf.len() {
        let at = offset + done as u64;
        match file.write_at(&buf[done..], at) {
            Ok(0) => {
                return Err(Error::io_at("write", name, at, io::ErrorKind::WriteZero.into()));
            }
            Ok(n) => {
                assert!(n <= buf.len() - done, "a write reported more than it was given");
                done += n;
            }
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(Error::io_at("write", name, at, e)),
        }
    }
    Ok(())
}

/// Reads until `buf` is full or the file ends; returns the bytes read.
pub(crate) fn read_full_at(
    file: &dyn File,
    name: &str,
    buf: &mut [u8],
    offset: u64,
) -> Result<usize> {
    let mut done = 0;
    while done < buf.len() {
        match file.read_at(&mut buf[done..], offset + done as u64) {
            Ok(0) => break,
            Ok(n) => {
                assert!(n <= buf.len() - done, "a read reported more than was asked for");
                done += n;
            }
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(Error::io_at("read", name, offset + done as u64, e)),
        }
    }
    Ok(done)
}

/// Reads `len` bytes, with zeros in place of unreadable blocks and beyond the end of the file.
pub(crate) fn read_lossy(file: &dyn File, offset: u64, len: usize) -> Vec<u8> {
    const BLOCK_BYTES: usize = 4096;
    let mut bytes = vec![0; len];
    if read_full_at(file, "", &mut bytes, offset).is_err() {
        for (block, at) in bytes.chunks_mut(BLOCK_BYTES).zip((offset..).step_by(BLOCK_BYTES)) {
            if read_full_at(file, "", block, at).is_err() {
                block.fill(0);
            }
        }
    }
    bytes
}

/// Reads a whole file. Only for files of this crate, whose sizes are bounded.
pub(crate) fn read_whole(file: &dyn File, name: &str) -> Result<Vec<u8>> {
    let size = file.size().map_err(|e| Error::io("measure", name, e))?;
    let size = usize::try_from(size).map_err(|_| Error::corrupt(name, 0, "larger than memory"))?;
    let mut bytes = vec![0; size];
    let read = read_full_at(file, name, &mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}

/// Replaces `name` by `content` in one durable step: temporary file, sync, rename, directory sync.
pub(crate) fn replace(storage: &dyn Storage, name: &str, content: &[u8]) -> Result<()> {
    prepare(storage, name, content)?;
    put_in_place(storage, name)
}

/// The first half of [`replace`], which changes nothing yet: writes the temporary file.
pub(crate) fn prepare(storage: &dyn Storage, name: &str, content: &[u8]) -> Result<()> {
    let temporary = temporary_name(name);
    let file = create_temporary(storage, &temporary)?;
    write_all_at(&*file, &temporary, content, 0)?;
    file.sync_data().map_err(|e| Error::io("sync", &temporary, e))
}

/// The second half of [`replace`].
pub(crate) fn put_in_place(storage: &dyn Storage, name: &str) -> Result<()> {
    let temporary = temporary_name(name);
    storage.rename(&temporary, name).map_err(|e| Error::io("rename", &temporary, e))?;
    sync_dir(storage)
}

pub(crate) fn temporary_name(name: &str) -> String {
    format!("{name}.tmp")
}

/// Creates a temporary file and replaces one that a crash may have left.
pub(crate) fn create_temporary(storage: &dyn Storage, name: &str) -> Result<Arc<dyn File>> {
    match storage.create(name) {
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {
            storage.remove(name).map_err(|e| Error::io("remove", name, e))?;
            storage.create(name).map_err(|e| Error::io("create", name, e))
        }
        other => other.map_err(|e| Error::io("create", name, e)),
    }
}

/// Syncs the directory.
pub(crate) fn sync_dir(storage: &dyn Storage) -> Result<()> {
    storage.sync_dir().map_err(|e| Error::io("sync directory", &storage.location(), e))
}
