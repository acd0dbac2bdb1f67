//! Times every operation on the data directory.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use isthmus_storage::encryption::Keyring;
use isthmus_storage::fs::{File, Lock, Reserve};
use isthmus_storage::{SharedStorage, Storage, Threads};
use parking_lot::Mutex;

use crate::durations::Durations;

/// Latency is the median of this many operations, so that an outlier does not count.
const SAMPLES: usize = 5;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Read,
    Write,
    Sync,
}

impl Kind {
    /// How long a sample counts. A standby hardly reads, so a node that has stepped down for slow
    /// reads would otherwise soon look faster than an equally slow leader.
    fn lifetime(self) -> Duration {
        Duration::from_secs(if self == Kind::Read { 300 } else { 30 })
    }
}

#[derive(Debug)]
pub(crate) struct DiskMonitor {
    threads: Threads,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// When each pending operation began.
    pending: Vec<Duration>,
    /// For each kind, the durations of the latest operations, and when they expire.
    recent: [[(Duration, Duration); SAMPLES]; 3],
    syncs: Durations,
    housekeeping: Durations,
}

impl State {
    fn record(&mut self, kind: Kind, took: Duration, now: Duration) {
        let samples = &mut self.recent[kind as usize];
        samples.rotate_right(1);
        samples[0] = (took, now + kind.lifetime());
        if kind == Kind::Sync {
            self.syncs.add(took);
        }
    }

    fn latency(&self, now: Duration) -> Duration {
        let medians = self.recent.iter().map(|samples| {
            let mut times =
                samples.map(|(took, expires)| if now < expires { took } else { Duration::ZERO });
            times.sort_unstable();
            times[SAMPLES / 2]
        });
        medians.max().unwrap_or_default()
    }
}

impl DiskMonitor {
    pub(super) fn new(threads: Threads) -> DiskMonitor {
        DiskMonitor { threads, state: Mutex::default() }
    }

    /// `storage`, with its operations timed.
    pub(crate) fn watch(self: &Arc<Self>, storage: SharedStorage) -> SharedStorage {
        Arc::new(Timed { inner: storage, monitor: Arc::clone(self) })
    }

    /// The age of the oldest operation that has not returned.
    pub(crate) fn oldest_pending(&self) -> Duration {
        let now = self.threads.uptime();
        self.state.lock().pending.iter().min().map_or(Duration::ZERO, |at| now.saturating_sub(*at))
    }

    /// The recent latency of reads, writes or syncs, whichever is highest.
    pub(super) fn latency(&self) -> Duration {
        let now = self.threads.uptime();
        self.state.lock().latency(now)
    }

    pub(crate) fn sync_durations(&self) -> Durations {
        self.state.lock().syncs
    }

    pub(crate) fn housekeeping_durations(&self) -> Durations {
        self.state.lock().housekeeping
    }

    /// These depend on the size of a file, so they do not count as the disk's latency.
    fn time_housekeeping<T>(&self, operation: impl FnOnce() -> T) -> T {
        let began = self.threads.uptime();
        let result = self.time(None, operation);
        let took = self.threads.uptime().saturating_sub(began);
        self.state.lock().housekeeping.add(took);
        result
    }

    fn time<T>(&self, kind: Option<Kind>, operation: impl FnOnce() -> T) -> T {
        let began = self.threads.uptime();
        self.state.lock().pending.push(began);
        let result = operation();
        let now = self.threads.uptime();
        let mut state = self.state.lock();
        if let Some(index) = state.pending.iter().position(|at| *at == began) {
            state.pending.swap_remove(index);
        }
        if let Some(kind) = kind {
            state.record(kind, now.saturating_sub(began), now);
        }
        result
    }
}

#[derive(Debug)]
struct Timed<T> {
    inner: T,
    monitor: Arc<DiskMonitor>,
}

impl Timed<SharedStorage> {
    fn wrap(&self, file: Arc<dyn File>) -> Arc<dyn File> {
        Arc::new(Timed { inner: file, monitor: Arc::clone(&self.monitor) })
    }
}

impl Storage for Timed<SharedStorage> {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.monitor.time(None, || self.inner.create(name)).map(|file| self.wrap(file))
    }
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.monitor.time(None, || self.inner.open(name)).map(|file| self.wrap(file))
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.monitor.time_housekeeping(|| self.inner.rename(from, to))
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.monitor.time_housekeeping(|| self.inner.remove(name))
    }
    fn list(&self) -> io::Result<Vec<String>> {
        self.monitor.time(None, || self.inner.list())
    }
    fn sync_dir(&self) -> io::Result<()> {
        self.monitor.time(Some(Kind::Sync), || self.inner.sync_dir())
    }
    fn lock(&self) -> io::Result<Box<dyn Lock>> {
        self.inner.lock()
    }
    fn entropy(&self) -> u64 {
        self.inner.entropy()
    }
    fn location(&self) -> String {
        self.inner.location()
    }
    fn reserve(&self) -> Option<&Arc<Reserve>> {
        self.inner.reserve()
    }
    fn keyring(&self) -> Option<&Keyring> {
        self.inner.keyring()
    }
}

impl File for Timed<Arc<dyn File>> {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.monitor.time(Some(Kind::Read), || self.inner.read_at(buf, offset))
    }
    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        self.monitor.time(Some(Kind::Write), || self.inner.write_at(buf, offset))
    }
    fn sync_data(&self) -> io::Result<()> {
        self.monitor.time(Some(Kind::Sync), || self.inner.sync_data())
    }
    fn size(&self) -> io::Result<u64> {
        self.monitor.time(None, || self.inner.size())
    }
    fn allocate(&self, len: u64) -> io::Result<()> {
        self.monitor.time(None, || self.inner.allocate(len))
    }
    fn defers_write_errors(&self) -> bool {
        self.inner.defers_write_errors()
    }
    fn preallocate(&self, len: u64) -> io::Result<()> {
        self.monitor.time_housekeeping(|| self.inner.preallocate(len))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_ignores_outliers_and_old_samples() {
        let (mut state, seconds) = (State::default(), Duration::from_secs);
        state.record(Kind::Sync, seconds(9), seconds(10));
        state.record(Kind::Sync, seconds(3), seconds(13));
        assert_eq!(state.latency(seconds(13)), Duration::ZERO);
        state.record(Kind::Sync, seconds(2), seconds(15));
        (0..SAMPLES).for_each(|_| state.record(Kind::Write, Duration::ZERO, seconds(15)));
        assert_eq!(state.latency(seconds(15)), seconds(2));
        assert_eq!(state.latency(seconds(40)), Duration::ZERO);
    }
}
