//! A disk in memory that does the worst that a real disk may do.
//!
//! Written data reads back at once, as from a page cache, but is on the platter only after a sync
//! of the file. A new file name is durable only after a sync of the directory.
//! [`SimStorage::crash`] returns the disk after a power cut: each unsynced write is there, lost, or
//! torn between sectors, in any order, and unsynced directory operations may be lost. After a
//! failed sync, data may never reach the platter although it still reads back, as on Linux.
//!
//! Operations that change something are numbered, and a [`Fault`] can be scheduled for a number.
//! The same seed and the same calls give the same disk. Two disks have the same
//! [`SimStorage::digest`] only if they got the same calls. Before each operation a [simulated
//! thread](crate::threads) lets other threads run.

mod disk;

use std::{fmt, io, sync::Arc};

use parking_lot::Mutex;

use self::disk::{Disk, InodeId};
use super::{File, Lock, Storage};
use crate::threads::pause;

pub use self::disk::{CountedOp, Fault, OpKind, SyncSite};

/// The unit that a disk writes as a whole, in bytes: a torn write ends between two sectors.
pub const SECTOR_BYTES: usize = 512;

/// A small random number generator (SplitMix64). A seed gives the same numbers on every machine and
/// in every release.
#[derive(Debug, Clone)]
pub struct Rng(u64);

impl Rng {
    /// A generator with this seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// The next number.
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number below `bound`, or 0 if the bound is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.next_u64() % bound }
    }

    /// True with a probability of `percent` percent.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}

/// A simulated disk. Clones share it, as processes on one machine share a disk.
#[derive(Clone)]
pub struct SimStorage {
    disk: Arc<Mutex<Disk>>,
}

impl fmt::Debug for SimStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimStorage").field("operations", &self.operations()).finish()
    }
}

impl SimStorage {
    /// An empty disk.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { disk: Arc::new(Mutex::new(Disk::new(seed))) }
    }

    /// A copy of the disk as a power cut would leave it. This disk is unchanged.
    #[must_use]
    pub fn crash(&self, seed: u64) -> Self {
        Self { disk: Arc::new(Mutex::new(self.disk.lock().crash(seed))) }
    }

    /// A copy of the disk with unsynced data and without scheduled faults.
    #[must_use]
    pub fn fork(&self) -> Self {
        Self { disk: Arc::new(Mutex::new(self.disk.lock().fork())) }
    }

    /// Limits the total size of the files, also after a crash: growing beyond it fails with ENOSPC.
    /// `u64::MAX` removes the limit. To fill the disk, pass [`SimStorage::used`].
    pub fn set_capacity(&self, bytes: u64) {
        self.disk.lock().capacity = bytes;
    }

    /// The total size of the files, in bytes. Removed files do not count, even if they are open.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.disk.lock().used()
    }

    /// The capacity that is not used, in bytes.
    #[must_use]
    pub fn free(&self) -> u64 {
        self.disk.lock().free()
    }

    /// Schedules `fault` for operation `number`, counted from 0 since the disk was made.
    pub fn inject(&self, number: u64, fault: Fault) {
        self.disk.lock().faults.insert(number, fault);
    }

    /// Cancels all scheduled faults.
    pub fn forget_faults(&self) {
        let mut disk = self.disk.lock();
        disk.faults.clear();
        disk.read_faults.clear();
    }

    /// Schedules EIO for the read with this number, counted from 0 since the disk was made.
    pub fn inject_read_error(&self, number: u64) {
        self.disk.lock().read_faults.insert(number);
    }

    /// Makes syncs return success and do nothing if `ignored` returns true. Tests plant this bug to
    /// see whether other tests notice it.
    pub fn ignore_syncs(&self, ignored: impl Fn(&SyncSite<'_>) -> bool + Send + 'static) {
        self.disk.lock().ignored_syncs = Some(Box::new(ignored));
    }

    /// How many operations that change something were requested so far.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.disk.lock().operations
    }

    /// How many reads were requested so far.
    #[must_use]
    pub fn reads(&self) -> u64 {
        self.disk.lock().reads
    }

    /// A hash of all requests so far in their order, reads included.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.disk.lock().digest
    }

    /// All operations that change something so far, by number.
    #[must_use]
    pub fn trace(&self) -> Vec<CountedOp> {
        self.disk.lock().trace.clone()
    }

    /// Whether a scheduled power cut has happened.
    #[must_use]
    pub fn is_cut(&self) -> bool {
        self.disk.lock().cut
    }

    /// The content of a file as it reads back.
    #[must_use]
    pub fn contents(&self, name: &str) -> Option<Vec<u8>> {
        self.disk.lock().contents(name)
    }

    /// Changes a file on the platter, to damage it or to prepare a test. Returns whether the file
    /// exists; bytes beyond its end are ignored.
    pub fn overwrite(&self, name: &str, offset: u64, bytes: &[u8]) -> bool {
        self.disk.lock().overwrite(name, offset, bytes)
    }

    /// Flips one bit of a file on the platter. Returns whether the bit exists.
    pub fn flip_bit(&self, name: &str, offset: u64, bit: u8) -> bool {
        self.disk.lock().flip_bit(name, offset, bit)
    }
}

impl Storage for SimStorage {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        pause();
        let inode = self.disk.lock().create(name)?;
        Ok(Arc::new(SimFile { disk: Arc::clone(&self.disk), inode }))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        pause();
        let inode = self.disk.lock().open(name)?;
        Ok(Arc::new(SimFile { disk: Arc::clone(&self.disk), inode }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        pause();
        self.disk.lock().rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        pause();
        self.disk.lock().remove(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        pause();
        self.disk.lock().list()
    }

    fn sync_dir(&self) -> io::Result<()> {
        pause();
        self.disk.lock().sync_dir()
    }

    fn lock(&self) -> io::Result<Box<dyn Lock>> {
        let mut disk = self.disk.lock();
        if disk.locked {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        disk.locked = true;
        Ok(Box::new(SimLock { disk: Arc::clone(&self.disk) }))
    }

    fn entropy(&self) -> u64 {
        self.disk.lock().rng.next_u64()
    }

    fn location(&self) -> String {
        "simulated disk".to_owned()
    }
}

struct SimLock {
    disk: Arc<Mutex<Disk>>,
}

impl fmt::Debug for SimLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimLock")
    }
}

impl Lock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        self.disk.lock().locked = false;
    }
}

struct SimFile {
    disk: Arc<Mutex<Disk>>,
    inode: InodeId,
}

impl fmt::Debug for SimFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SimFile({})", self.inode)
    }
}

impl File for SimFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        pause();
        self.disk.lock().read_at(self.inode, buf, offset)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        pause();
        self.disk.lock().write_at(self.inode, buf, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        pause();
        self.disk.lock().sync_data(self.inode)
    }

    fn size(&self) -> io::Result<u64> {
        pause();
        self.disk.lock().size(self.inode)
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        pause();
        self.disk.lock().preallocate(self.inode, len)
    }
}
