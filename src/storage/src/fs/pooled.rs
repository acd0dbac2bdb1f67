//! Limits the file descriptors of a storage, however many log segments and page files it has.
//!
//! A handle gives up its descriptor when the pool is full, and reopens its file on the next use. A
//! file with unsynced writes stays open, because a write error may be reported only to descriptors
//! that were open when it happened.

use std::{
    collections::{HashMap, VecDeque},
    fmt, io,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;

use super::{File, Lock, Reserve, SharedStorage, Storage};
use crate::threads::rest;

/// The prefix of removed files that are still being read, for example by a backup.
const REMOVED_PREFIX: &str = "removed-";

/// An operation that finds no free descriptor has changed nothing, so it is retried for a minute.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
const RETRIES_MAX: u32 = 6000;

/// A storage that keeps a limited number of files open. Callers must not create, rename or remove
/// the same name concurrently. A file that is opened meanwhile may be the earlier one.
pub struct PooledStorage {
    pool: Arc<Pool>,
    handles: Mutex<HashMap<String, Weak<Handle>>>,
}

struct Pool {
    storage: SharedStorage,
    capacity: usize,
    /// Handles that have a descriptor, oldest first.
    open: Mutex<VecDeque<Weak<Handle>>>,
    /// How many of them have no name to reopen.
    unlinked: AtomicUsize,
}

struct Handle {
    pool: Arc<Pool>,
    this: Weak<Handle>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    name: String,
    file: Option<Arc<dyn File>>,
    is_dirty: bool,
    is_unlinked: bool,
}

impl PooledStorage {
    /// Keeps about `capacity` files of `storage` open.
    pub fn new(storage: SharedStorage, capacity: usize) -> Self {
        let pool = Pool { storage, capacity, open: Mutex::default(), unlinked: 0.into() };
        Self { pool: Arc::new(pool), handles: Mutex::default() }
    }

    fn handle(&self, name: &str) -> Option<Arc<Handle>> {
        self.handles.lock().get(name)?.upgrade()
    }

    /// Makes the handle of a file that was just opened, or `is_created`.
    fn register(&self, name: &str, file: Arc<dyn File>, is_created: bool) -> Arc<dyn File> {
        let mut handles = self.handles.lock();
        // Only the registered handle follows a rename, so a concurrent open must not displace it.
        if let Some(known) = handles.get(name).filter(|_| !is_created).and_then(Weak::upgrade) {
            return known;
        }
        let state =
            State { name: name.to_owned(), file: Some(file), is_dirty: false, is_unlinked: false };
        let handle = Arc::new_cyclic(|this| Handle {
            pool: Arc::clone(&self.pool),
            this: Weak::clone(this),
            state: Mutex::new(state),
        });
        handles.insert(name.to_owned(), Arc::downgrade(&handle));
        drop(handles);
        self.pool.add(&handle.this);
        handle
    }
}

impl Pool {
    fn add(&self, handle: &Weak<Handle>) {
        self.shrink_to(self.capacity.saturating_sub(1));
        self.open.lock().push_back(Weak::clone(handle));
    }

    /// Closes idle files until at most `len` are open.
    fn shrink_to(&self, len: usize) {
        let mut open = self.open.lock();
        open.retain(|handle| handle.strong_count() > 0);
        let mut excess = open.len().saturating_sub(len);
        open.retain(|handle| {
            let is_closed = excess > 0 && handle.upgrade().is_none_or(|handle| handle.close());
            excess -= usize::from(is_closed);
            !is_closed
        });
    }

    /// Runs an operation that needs a descriptor.
    fn with_descriptor<T>(&self, run: impl Fn(&dyn Storage) -> io::Result<T>) -> io::Result<T> {
        for retries in 0..RETRIES_MAX {
            match run(&*self.storage) {
                Err(e) if matches!(e.raw_os_error(), Some(libc::EMFILE | libc::ENFILE)) => {}
                result => return result,
            }
            if retries > 0 {
                rest(RETRY_PAUSE);
            }
            let len = self.open.lock().iter().filter(|handle| handle.strong_count() > 0).count();
            self.shrink_to(len.saturating_sub(1));
        }
        run(&*self.storage)
    }
}

impl Handle {
    /// Closes the descriptor unless it is needed; returns whether it did.
    fn close(&self) -> bool {
        // Waiting could deadlock: whoever holds this lock may be waiting for the pool.
        let Some(mut state) = self.state.try_lock() else { return false };
        let is_idle = !state.is_dirty && !state.is_unlinked;
        if is_idle {
            state.file = None;
        }
        is_idle
    }

    fn reopen(&self, state: &mut State) -> io::Result<Arc<dyn File>> {
        if let Some(file) = &state.file {
            return Ok(Arc::clone(file));
        }
        let file = self.pool.with_descriptor(|storage| storage.open(&state.name))?;
        self.pool.add(&self.this);
        Ok(Arc::clone(state.file.insert(file)))
    }

    /// The open file, for an operation after which it is dirty, clean, or unchanged (`None`).
    fn file(&self, is_dirty: Option<bool>) -> io::Result<Arc<dyn File>> {
        let mut state = self.state.lock();
        state.is_dirty = is_dirty.unwrap_or(state.is_dirty);
        self.reopen(&mut state)
    }

    /// Keeps the file open from now on, because it is about to lose its name.
    fn pin(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        self.reopen(&mut state)?;
        if !std::mem::replace(&mut state.is_unlinked, true) {
            self.pool.unlinked.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    fn rename(&self, to: String) -> io::Result<()> {
        let mut state = self.state.lock();
        self.pool.storage.rename(&state.name, &to)?;
        state.name = to;
        Ok(())
    }

    /// Removes the file and keeps it readable.
    fn remove(&self, name: &str) -> io::Result<()> {
        let Pool { storage, unlinked, capacity, .. } = &*self.pool;
        // A backup may hold more removed files than can stay open. Those keep a name until it ends.
        if unlinked.load(Ordering::Relaxed) >= capacity / 2
            && self.rename(format!("{REMOVED_PREFIX}{:016x}.tmp", storage.entropy())).is_ok()
        {
            return Ok(());
        }
        self.pin()?;
        storage.remove(name)
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        let state = self.state.get_mut();
        self.pool.unlinked.fetch_sub(usize::from(state.is_unlinked), Ordering::Relaxed);
        if state.name.starts_with(REMOVED_PREFIX) {
            // If that fails, the next start removes it.
            drop(self.pool.storage.remove(&state.name));
        }
    }
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.state.fmt(f)
    }
}

impl File for Handle {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file(None)?.read_at(buf, offset)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        self.file(Some(true))?.write_at(buf, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file(Some(false))?.sync_data()
    }

    fn size(&self) -> io::Result<u64> {
        self.file(None)?.size()
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        self.file(Some(true))?.preallocate(len)
    }
}

impl Storage for PooledStorage {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.register(name, self.pool.with_descriptor(|storage| storage.create(name))?, true))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        if let Some(handle) = self.handle(name) {
            return Ok(handle);
        }
        Ok(self.register(name, self.pool.with_descriptor(|storage| storage.open(name))?, false))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        if let Some(replaced) = self.handle(to) {
            replaced.pin()?;
        }
        match self.handle(from) {
            Some(handle) => handle.rename(to.to_owned())?,
            None => self.pool.storage.rename(from, to)?,
        }
        let mut handles = self.handles.lock();
        let renamed = handles.remove(from).unwrap_or_default();
        handles.insert(to.to_owned(), renamed);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        match self.handle(name) {
            Some(handle) => handle.remove(name)?,
            None => self.pool.storage.remove(name)?,
        }
        self.handles.lock().remove(name);
        Ok(())
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = self.pool.with_descriptor(|storage| storage.list())?;
        names.retain(|name| !name.starts_with(REMOVED_PREFIX));
        Ok(names)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.pool.storage.sync_dir()
    }

    fn lock(&self) -> io::Result<Box<dyn Lock>> {
        let storage = &self.pool.storage;
        let lock = storage.lock()?;
        for name in storage.list()?.iter().filter(|name| name.starts_with(REMOVED_PREFIX)) {
            storage.remove(name)?;
        }
        Ok(lock)
    }

    fn entropy(&self) -> u64 {
        self.pool.storage.entropy()
    }

    fn reserve(&self) -> Option<&Arc<Reserve>> {
        self.pool.storage.reserve()
    }

    fn location(&self) -> String {
        self.pool.storage.location()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // a failed test may panic
mod tests {
    use super::*;
    use crate::SimStorage;

    const CAPACITY: usize = 4;

    /// Twenty files, each of which contains its number.
    fn filled(disk: &SimStorage) -> (PooledStorage, Vec<Arc<dyn File>>) {
        let storage = PooledStorage::new(Arc::new(disk.clone()), CAPACITY);
        let create = |n: u8| {
            let file = storage.create(&n.to_string()).unwrap();
            file.write_at(&[n], 0).unwrap();
            file.sync_data().unwrap();
            file
        };
        let files = (0..20).map(create).collect();
        (storage, files)
    }

    fn assert_readable(storage: &PooledStorage, files: &[Arc<dyn File>]) {
        for (n, file) in (0..).zip(files) {
            let mut byte = [u8::MAX];
            file.read_at(&mut byte, 0).unwrap();
            assert_eq!(byte, [n]);
            assert!(storage.pool.open.lock().len() <= CAPACITY);
        }
    }

    #[test]
    fn handles_follow_renamed_and_replaced_files() {
        let (storage, files) = filled(&SimStorage::new(1));
        storage.rename("0", "new").unwrap();
        storage.rename("1", "2").unwrap();
        storage.create("0").unwrap();
        assert_readable(&storage, &files);
        assert_readable(&storage, &[storage.open("new").unwrap(), storage.open("2").unwrap()]);
    }

    #[test]
    fn removed_files_stay_readable_until_dropped_or_restarted() {
        let disk = SimStorage::new(1);
        let (storage, files) = filled(&disk);
        (0..files.len()).for_each(|n| storage.remove(&n.to_string()).unwrap());
        assert_eq!(storage.list().unwrap(), [""; 0]);
        assert_readable(&storage, &files);
        let killed = disk.fork();
        PooledStorage::new(Arc::new(killed.clone()), CAPACITY).lock().unwrap();
        assert_eq!(killed.list().unwrap(), [""; 0]);
        drop(files);
        assert_eq!(disk.list().unwrap(), [""; 0]);
    }

    #[test]
    fn unsynced_file_keeps_its_descriptor() {
        let (storage, files) = filled(&SimStorage::new(1));
        files[0].write_at(&[0], 0).unwrap();
        assert_readable(&storage, &files);
        assert!(storage.handle("0").unwrap().state.lock().file.is_some());
    }

    #[test]
    fn shortage_closes_an_idle_file_and_retries() {
        let (storage, _files) = filled(&SimStorage::new(1));
        let open = |_: &dyn Storage| match storage.pool.open.lock().len() {
            CAPACITY => Err(io::Error::from_raw_os_error(libc::EMFILE)),
            len => Ok(len),
        };
        assert_eq!(storage.pool.with_descriptor(open).unwrap(), CAPACITY - 1);
    }
}
