//! Disk space that is set aside, so that a node can start, log acknowledgements and write the
//! checkpoint that frees a backlog when its disk is full.
//!
//! The reserve is a number of files without content. An operation that finds the disk full removes
//! one and is repeated; releasing all at once would give the space to whatever filled the disk. A
//! failed sync is never repeated. Page files and spare segments can wait, so they get none of it.

use std::{
    fmt, io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;

use super::{File, Lock, SharedStorage, Storage};

const PREFIX: &str = "reserve-";
const FILES: u64 = 16;

/// How much space is set aside.
#[derive(Clone, Copy, Debug)]
pub struct ReserveOptions {
    /// The size of the reserve.
    pub bytes: u64,
    /// The disk counts as full when less than this is free beside the whole reserve.
    pub headroom_bytes: u64,
}

/// The reserve of a [`ReservedStorage`].
pub struct Reserve {
    storage: SharedStorage,
    options: ReserveOptions,
    free_bytes: Box<dyn Fn() -> Option<u64> + Send + Sync>,
    /// Number and size of each file. Never locked during I/O, which may pause a simulated thread.
    files: Mutex<Vec<(u64, u64)>>,
    next_number: AtomicU64,
    /// Files of an earlier process may be sparse copies, which hold no space.
    is_inherited: AtomicBool,
    loans: AtomicUsize,
    promises: Mutex<Promises>,
}

#[derive(Debug)]
struct Promises {
    /// The last measurement of the available bytes, less what has been written since.
    available_bytes: u64,
    promised_bytes: u64,
}

/// Keeps page files and spare segments from the space for a write, until it is dropped.
#[derive(Debug)]
pub struct SpacePromise {
    reserve: Arc<Reserve>,
    bytes: u64,
}

impl Drop for SpacePromise {
    fn drop(&mut self) {
        let mut promises = self.reserve.promises.lock();
        promises.promised_bytes -= self.bytes;
        promises.available_bytes = promises.available_bytes.saturating_sub(self.bytes);
    }
}

/// Lets page files use three quarters of the reserve until it is dropped.
#[derive(Debug)]
pub struct ReserveLoan(Arc<Reserve>);

impl Drop for ReserveLoan {
    fn drop(&mut self) {
        self.0.loans.fetch_sub(1, Relaxed);
    }
}

impl fmt::Debug for Reserve {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reserve").field("options", &self.options).finish_non_exhaustive()
    }
}

fn file_name(number: u64) -> String {
    format!("{PREFIX}{number}")
}

fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT))
}

impl Reserve {
    /// Its configured sizes.
    pub fn options(&self) -> ReserveOptions {
        self.options
    }

    /// How much of it is allocated now.
    pub fn held_bytes(&self) -> u64 {
        self.files.lock().iter().map(|(_, bytes)| bytes).sum()
    }

    /// The free space plus what is left of the reserve. It asks the file system.
    pub fn available_bytes(&self) -> u64 {
        let bytes = self.free().saturating_add(self.held_bytes());
        self.promises.lock().available_bytes = bytes;
        bytes
    }

    /// Sets `bytes` aside for a write that is queued; `None` if less than `floor` would be left. It
    /// does not ask the file system.
    pub fn promise(self: &Arc<Self>, bytes: u64, floor: u64) -> Option<SpacePromise> {
        let mut promises = self.promises.lock();
        let promised_bytes = promises.promised_bytes + bytes;
        (promises.available_bytes >= floor + promised_bytes).then(|| {
            promises.promised_bytes = promised_bytes;
            SpacePromise { reserve: Arc::clone(self), bytes }
        })
    }

    /// Whether the headroom is used up. It asks the file system.
    pub fn is_disk_full(&self) -> bool {
        self.available_bytes() < self.options.bytes + self.options.headroom_bytes
    }

    /// For the page files of a snapshot, which must be durable before those that they replace go.
    pub fn lend(self: &Arc<Self>) -> ReserveLoan {
        self.loans.fetch_add(1, Relaxed);
        ReserveLoan(Arc::clone(self))
    }

    /// Brings the reserve to its size, as far as there is space. The caller has locked the directory.
    ///
    /// # Errors
    /// Errors of the operating system. No data is affected, and the caller may try again.
    pub fn refill(&self) -> io::Result<()> {
        let wanted = self.options.bytes;
        let renews = self.is_inherited.swap(false, Relaxed) && self.free() / 2 >= wanted;
        while (renews || self.held_bytes() > wanted) && self.release() {}
        let file_bytes = wanted.div_ceil(FILES);
        loop {
            let bytes = wanted.saturating_sub(self.held_bytes()).min(file_bytes);
            // Leaves the space of a file that was just released to the writer that needed it.
            if bytes == 0 || self.free() < bytes + file_bytes {
                return Ok(());
            }
            let number = self.next_number.fetch_add(1, Relaxed);
            let name = file_name(number);
            let allocated = self.storage.create(&name)?.allocate(bytes);
            allocated.inspect_err(|_| drop(self.storage.remove(&name)))?;
            self.files.lock().push((number, bytes));
        }
    }

    fn free(&self) -> u64 {
        (self.free_bytes)().unwrap_or(u64::MAX)
    }

    /// Removes one file; false if none was left.
    fn release(&self) -> bool {
        let Some((number, _)) = self.files.lock().pop() else { return false };
        // If that fails, the next start adopts the file.
        drop(self.storage.remove(&file_name(number)));
        true
    }

    /// Repeats `operation` with more space for as long as it finds the disk full.
    fn retry<T>(&self, operation: impl Fn() -> io::Result<T>) -> io::Result<T> {
        loop {
            match operation() {
                Err(error) if is_out_of_space(&error) && self.release() => {}
                result => return result,
            }
        }
    }

    /// Fails like a full disk if writing `bytes` would leave less than `floor` beside the promises.
    fn check(&self, bytes: u64, floor: u64) -> io::Result<()> {
        let available = self.available_bytes();
        let mut promises = self.promises.lock();
        if available < floor + bytes + promises.promised_bytes {
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        promises.available_bytes = available - bytes;
        Ok(())
    }

    fn page_floor(&self) -> u64 {
        if self.loans.load(Relaxed) > 0 { self.options.bytes / 4 } else { self.options.bytes }
    }
}

/// A storage with a [`Reserve`].
#[derive(Debug)]
pub struct ReservedStorage(Arc<Reserve>);

impl ReservedStorage {
    /// Finds the existing reserve and changes nothing; [`Reserve::refill`] creates it. `free_bytes`
    /// measures the file system.
    ///
    /// # Errors
    /// If the directory cannot be listed.
    pub fn new(
        storage: SharedStorage,
        options: ReserveOptions,
        free_bytes: impl Fn() -> Option<u64> + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let adopt = |name: &String| {
            let number = u64::from(name.strip_prefix(PREFIX)?.parse::<u32>().ok()?);
            Some((number, storage.open(&file_name(number)).ok()?.size().ok()?))
        };
        let files: Vec<(u64, u64)> = storage.list()?.iter().filter_map(adopt).collect();
        Ok(Self(Arc::new(Reserve {
            next_number: files.iter().map(|(number, _)| number + 1).max().unwrap_or(0).into(),
            is_inherited: true.into(),
            files: Mutex::new(files),
            loans: 0.into(),
            promises: Mutex::new(Promises { available_bytes: 0, promised_bytes: 0 }),
            free_bytes: Box::new(free_bytes),
            storage,
            options,
        })))
    }

    fn wrap(&self, name: &str, file: Arc<dyn File>) -> Arc<dyn File> {
        let has_pages = crate::pages::parse_file_name(name.trim_end_matches(".tmp")).is_some();
        Arc::new(ReservedFile { file, reserve: Arc::clone(&self.0), has_pages })
    }
}

impl Storage for ReservedStorage {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.wrap(name, self.0.retry(|| self.0.storage.create(name))?))
    }
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.wrap(name, self.0.storage.open(name)?))
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.retry(|| self.0.storage.rename(from, to))
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.storage.remove(name)
    }
    fn list(&self) -> io::Result<Vec<String>> {
        self.0.storage.list()
    }
    fn sync_dir(&self) -> io::Result<()> {
        self.0.storage.sync_dir()
    }
    fn lock(&self) -> io::Result<Box<dyn Lock>> {
        self.0.storage.lock()
    }
    fn entropy(&self) -> u64 {
        self.0.storage.entropy()
    }
    fn location(&self) -> String {
        self.0.storage.location()
    }
    fn keyring(&self) -> Option<&crate::encryption::Keyring> {
        self.0.storage.keyring()
    }
    fn reserve(&self) -> Option<&Arc<Reserve>> {
        Some(&self.0)
    }
}

#[derive(Debug)]
struct ReservedFile {
    file: Arc<dyn File>,
    reserve: Arc<Reserve>,
    has_pages: bool,
}

impl File for ReservedFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buf, offset)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        if self.has_pages {
            self.reserve.check(buf.len() as u64, self.reserve.page_floor())?;
        }
        match self.file.write_at(buf, offset) {
            Err(error) if is_out_of_space(&error) && !self.file.defers_write_errors() => {
                self.reserve.retry(|| self.file.write_at(buf, offset))
            }
            result => result,
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        let ReserveOptions { bytes, headroom_bytes } = self.reserve.options;
        self.reserve.check(len.saturating_sub(self.file.size()?), bytes + headroom_bytes)?;
        self.file.preallocate(len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fs::{Fault, SimStorage},
        pages,
    };

    fn open(disk: &SimStorage, bytes: u64) -> ReservedStorage {
        let (options, measured) = (ReserveOptions { bytes, headroom_bytes: 0 }, disk.clone());
        ReservedStorage::new(Arc::new(disk.clone()), options, move || Some(measured.free()))
            .expect("listed")
    }

    /// A restarted node with a reserve of 1,600 bytes, and no free space.
    fn full() -> (SimStorage, ReservedStorage) {
        let disk = SimStorage::new(1);
        open(&disk, 1600).0.refill().expect("allocated");
        disk.set_capacity(disk.used());
        let storage = open(&disk, 1600);
        (disk, storage)
    }

    #[test]
    fn writes_take_only_what_they_need_and_the_reserve_is_rebuilt() {
        let (disk, storage) = full();
        let file = storage.create("state").expect("created");
        assert_eq!(file.write_at(&[1; 250], 0).expect("written"), 250);
        storage.0.refill().expect("nothing to do");
        assert_eq!((storage.0.held_bytes(), storage.0.is_disk_full()), (1300, true));
        file.write_at(&[1; 1400], 250).expect_err("larger than the reserve");
        disk.set_capacity(2000);
        storage.0.refill().expect("allocated");
        assert_eq!((storage.0.held_bytes(), storage.0.is_disk_full()), (1600, false));
    }

    #[test]
    fn only_the_pages_of_a_snapshot_get_a_part() {
        let (_, storage) = full();
        storage.create("spare").expect("created").preallocate(1).expect_err("it can wait");
        let file = storage.create(&pages::file_name(1)).expect("created");
        file.write_at(&[1], 0).expect_err("it can wait");
        let _loan = storage.0.lend();
        file.write_at(&[1; 1200], 0).expect("written");
        file.write_at(&[1], 1200).expect_err("the rest is for the checkpoint");
    }

    #[test]
    fn promised_space_is_not_given_away_again() {
        let (disk, storage) = full();
        disk.set_capacity(2600);
        assert_eq!(storage.0.available_bytes(), 2600);
        let pages = storage.create(&pages::file_name(1)).expect("created");
        let queued = storage.0.promise(900, 800).expect("there is space");
        pages.write_at(&[1; 101], 0).expect_err("it can wait");
        pages.write_at(&[1; 100], 0).expect("written");
        assert!(storage.0.promise(801, 800).is_none());
        storage.create("log").expect("created").write_at(&[1; 900], 0).expect("written");
        drop(queued);
        assert!(storage.0.promise(801, 800).is_none() && storage.0.promise(800, 800).is_some());
    }

    #[test]
    fn failed_sync_is_not_repeated() {
        let (disk, storage) = full();
        let file = storage.create("state").expect("created");
        disk.inject(disk.operations(), Fault::Enospc);
        file.sync_data().expect_err("final");
        assert_eq!(storage.0.held_bytes(), 1600);
    }

    #[test]
    fn reserve_follows_its_setting() {
        let (disk, _) = full();
        for bytes in [800, 0] {
            open(&disk, bytes).0.refill().expect("resized");
            assert_eq!(disk.used(), bytes);
        }
    }
}
