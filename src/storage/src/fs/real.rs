//! Real files in a real directory.

use std::{
    collections::hash_map::RandomState,
    fs::{self, DirBuilder, OpenOptions, TryLockError},
    hash::{BuildHasher, Hasher},
    io,
    os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{File, Lock, Storage};

/// Zeros to fill files with. They are static so that a thread that pauses between pieces holds no
/// buffer, and few enough to stay in the processor's cache.
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];
/// The file whose lock is the directory's lock.
const LOCK_NAME: &str = "LOCK";

/// Creates a directory and missing parents with mode 0700. They are durable when this returns.
///
/// # Errors
/// Errors of the operating system when it creates or syncs one of them.
pub fn create_directory(path: &Path) -> io::Result<()> {
    let missing = path.ancestors().take_while(|p| !p.as_os_str().is_empty() && !p.is_dir()).count();
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    for made in path.ancestors().take(missing) {
        sync_parent(made)?;
    }
    if missing == 0 {
        // A process may have created it and ended before the sync. Errors are ignored: usually
        // nobody did, and this process may have no permission to open the parent.
        let _ = sync_parent(path);
    }
    Ok(())
}

fn sync_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        None => Ok(()),
        Some(parent) if parent.as_os_str().is_empty() => fs::File::open(".")?.sync_all(),
        Some(parent) => fs::File::open(parent)?.sync_all(),
    }
}

/// A directory of the operating system, readable by its owner only.
#[derive(Debug)]
pub struct RealStorage {
    path: PathBuf,
    /// Kept open so that a directory sync reports errors since it was opened.
    directory: fs::File,
    read_only: bool,
}

impl RealStorage {
    /// Opens the directory. Creates it and missing parents with mode 0700; the mode of an existing
    /// one is not changed. Only their owner can read the files in it.
    ///
    /// # Errors
    /// Errors of the operating system when it creates or opens the directory.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = path.as_ref().to_owned();
        create_directory(&path)?;
        let directory = fs::File::open(&path)?;
        Ok(Self { path, directory, read_only: false })
    }

    /// Opens an existing directory for reading. Every operation that would change something fails
    /// with `ReadOnlyFilesystem`.
    ///
    /// # Errors
    /// Errors of the operating system when it opens the directory.
    pub fn read_only(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = path.as_ref().to_owned();
        let directory = fs::File::open(&path)?;
        // Opening a regular file succeeds too.
        if !directory.metadata()?.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        Ok(Self { path, directory, read_only: true })
    }

    fn writable(&self) -> io::Result<()> {
        if self.read_only { Err(io::ErrorKind::ReadOnlyFilesystem.into()) } else { Ok(()) }
    }

    fn path_of(&self, name: &str) -> io::Result<PathBuf> {
        let flat = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
        if name.is_empty() || name.starts_with('.') || !name.bytes().all(flat) {
            let reason = format!("{name:?} is not a valid name for a storage file");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
        }
        Ok(self.path.join(name))
    }
}

fn options(read_only: bool) -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(!read_only).mode(0o600);
    options
}

impl Storage for RealStorage {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.writable()?;
        let file = options(false).create_new(true).open(self.path_of(name)?)?;
        Ok(Arc::new(RealFile { file, read_only: false }))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let file = options(self.read_only).open(self.path_of(name)?)?;
        Ok(Arc::new(RealFile { file, read_only: self.read_only }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.writable()?;
        fs::rename(self.path_of(from)?, self.path_of(to)?)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.writable()?;
        fs::remove_file(self.path_of(name)?)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            if !entry.file_type()?.is_file() {
                continue;
            }
            // This crate creates no names that are not UTF-8.
            if let Ok(name) = entry.file_name().into_string() {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.writable()?;
        self.directory.sync_all()
    }

    fn lock(&self) -> io::Result<Box<dyn Lock>> {
        let mut options = options(self.read_only);
        if !self.read_only {
            options.create(true).truncate(false);
        }
        let file = match options.open(self.path_of(LOCK_NAME)?) {
            // The directory was never locked, or is a copy without the lock file.
            Err(e) if self.read_only && e.kind() == io::ErrorKind::NotFound => {
                return Ok(Box::new(RealLock { _file: None }));
            }
            other => other?,
        };
        match file.try_lock() {
            Ok(()) => Ok(Box::new(RealLock { _file: Some(file) })),
            Err(TryLockError::WouldBlock) => Err(io::ErrorKind::WouldBlock.into()),
            Err(TryLockError::Error(e)) => Err(e),
        }
    }

    fn entropy(&self) -> u64 {
        // The standard library keys its hasher from the operating system's generator.
        RandomState::new().build_hasher().finish()
    }

    fn location(&self) -> String {
        self.path.display().to_string()
    }
}

/// The kernel releases the lock when the descriptor is closed, also if the process is killed.
#[derive(Debug)]
struct RealLock {
    _file: Option<fs::File>,
}

impl Lock for RealLock {}

#[derive(Debug)]
struct RealFile {
    file: fs::File,
    read_only: bool,
}

impl File for RealFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buf, offset)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        self.file.write_at(buf, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        // On macOS the standard library uses `F_FULLFSYNC`, which also flushes the drive's cache.
        self.file.sync_data()
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        match rustix::fs::fallocate(&self.file, rustix::fs::FallocateFlags::empty(), 0, len) {
            Err(rustix::io::Errno::NOTSUP) => self.preallocate(len).and_then(|()| self.sync_data()),
            allocated => Ok(allocated?),
        }
    }

    /// NFS reports a failed writeback to the next write, and then no longer to the sync.
    #[cfg(target_os = "linux")]
    fn defers_write_errors(&self) -> bool {
        let stat = rustix::fs::fstatfs(&self.file).ok();
        stat.is_none_or(|stat| stat.f_type == rustix::fs::NFS_SUPER_MAGIC)
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        if self.read_only {
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }
        let mut at = self.size()?;
        while at < len {
            let piece = ZEROS.len().min(usize::try_from(len - at).unwrap_or(ZEROS.len()));
            self.file.write_all_at(&ZEROS[..piece], at)?;
            at += piece as u64;
        }
        Ok(())
    }
}
