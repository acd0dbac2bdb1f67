//! A simulated disk that can be slow, hang, or lose synced data.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use isthmus_storage::encryption::{EncryptionOptions, LocalMasterKey, Mode, Randomness, unlock};
use isthmus_storage::fs::{File, Lock, Rng, Storage};
use isthmus_storage::threads::{Simulation, pause, pause_for};
use isthmus_storage::{SharedStorage, SimStorage};
use parking_lot::Mutex;

use crate::oracle::Violation;

/// Where the records of a segment begin, in bytes.
const SEGMENT_HEADER: usize = 4 << 10;

/// How often a hanging operation checks whether it may return.
const HANG_CHECK: Duration = Duration::from_millis(100);

/// How slow a disk is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Speed {
    #[default]
    Normal,
    /// Syncs wait until this virtual time, but at most for about a second.
    BusyUntil(Duration),
    /// Each sync takes this long.
    Slow(Duration),
    /// Syncs do not return.
    HangingSyncs,
    /// Neither do reads and writes.
    Hanging,
}

/// The current speed of a disk. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Slowness(Arc<Mutex<Speed>>);

impl Slowness {
    pub(crate) fn set(&self, speed: Speed) {
        *self.0.lock() = speed;
    }

    fn get(&self) -> Speed {
        *self.0.lock()
    }
}

/// A simulated disk whose syncs take long while it is slow.
#[derive(Clone, Debug)]
pub(crate) struct SlowDisk {
    pub(crate) disk: SimStorage,
    pub(crate) slowness: Slowness,
    pub(crate) simulation: Simulation,
}

impl SlowDisk {
    /// Delays a sync. Pauses have an effect only on simulated threads.
    fn wait(&self) {
        match self.slowness.get() {
            Speed::Normal => {}
            Speed::BusyUntil(until) => {
                (0..1_000).take_while(|_| self.simulation.now() < until).for_each(|_| pause());
            }
            Speed::Slow(time) => {
                pause_for(time);
            }
            speed @ (Speed::HangingSyncs | Speed::Hanging) => self.hang_while(speed),
        }
    }

    fn hang_while(&self, speed: Speed) {
        while self.slowness.get() == speed && pause_for(HANG_CHECK) {}
    }
}

impl Storage for SlowDisk {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let file = self.disk.create(name)?;
        Ok(Arc::new(SlowFile { file, disk: self.clone() }))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let file = self.disk.open(name)?;
        Ok(Arc::new(SlowFile { file, disk: self.clone() }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.wait();
        self.disk.sync_dir()
    }

    fn lock(&self) -> io::Result<Box<dyn Lock>> {
        self.disk.lock()
    }

    fn entropy(&self) -> u64 {
        self.disk.entropy()
    }

    fn location(&self) -> String {
        self.disk.location()
    }
}

#[derive(Debug)]
struct SlowFile {
    file: Arc<dyn File>,
    disk: SlowDisk,
}

impl File for SlowFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.disk.hang_while(Speed::Hanging);
        self.file.read_at(buf, offset)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        self.disk.hang_while(Speed::Hanging);
        self.file.write_at(buf, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.disk.wait();
        self.file.sync_data()
    }

    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        self.file.preallocate(len)
    }
}

/// Reads the disk of a running node without changing the run.
#[derive(Clone)]
pub(crate) struct DiskReader {
    pub(crate) disk: SimStorage,
    pub(crate) master: Option<LocalMasterKey>,
}

impl DiskReader {
    /// A copy of the disk as it is now, with its keys.
    pub(crate) fn copy(&self) -> Result<SharedStorage, Violation> {
        let copy = Arc::new(self.disk.fork());
        let Some(master) = self.master.clone() else { return Ok(copy) };
        let (master, randomness) = (Arc::new(master), Randomness::simulated(0));
        let options = EncryptionOptions { master, mode: Mode::ReadOnly, randomness, now_ms: 0 };
        unlock(copy, options).map_err(|error| error.to_string())
    }
}

/// Overwrites the last `bytes` of the log with zeros, as if the disk had never written them, but
/// only within the last segment. Returns the file and offset.
pub(crate) fn lose_tail(disk: &SimStorage, bytes: u64) -> Option<(String, usize)> {
    let names = disk.list().unwrap_or_default();
    let ends = |name: String| {
        let contents = disk.contents(&name)?;
        let end = contents.iter().rposition(|byte| *byte != 0)? + 1;
        (end > SEGMENT_HEADER).then_some((name, end))
    };
    let segments = names.into_iter().filter(|name| name.starts_with("log-"));
    let (name, end) = segments.filter_map(ends).max()?;
    let from = end.saturating_sub(bytes as usize).max(SEGMENT_HEADER);
    disk.overwrite(&name, from as u64, &vec![0; end - from]);
    Some((name, from))
}

/// Flips a bit in the used part of a page file, checkpoint or log segment. Returns file and offset.
pub(crate) fn flip_bit(disk: &SimStorage, rng: &mut Rng) -> Option<(String, u64)> {
    let kind = ["pages-", "pages-", "checkpoint-", "log-"][rng.below(4) as usize];
    let mut names = disk.list().ok()?;
    names.retain(|name| name.starts_with(kind) && !name.ends_with(".tmp"));
    let name = names.get(rng.below(names.len() as u64) as usize)?;
    let contents = disk.contents(name)?;
    let used: Vec<usize> = (0..contents.len()).filter(|at| contents[*at] != 0).collect();
    let offset = *used.get(rng.below(used.len() as u64) as usize)? as u64;
    disk.flip_bit(name, offset, rng.below(8) as u8).then(|| (name.clone(), offset))
}
