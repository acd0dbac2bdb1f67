//! Alarms: while the node is short of memory or disk, publishers are held back.
//!
//! A task checks both at short intervals, so that little comes in between, and tells the broker of
//! each change. Memory is the resident size of the process: that is what the system counts against
//! its limits.

mod disk;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(crate) use self::disk::disk_free_bytes;
use crate::broker::Broker;
use crate::config::{self, ByteSize, Config, MemoryLimit, VolumeSizes};
use crate::memory;
use isthmus_admin::{Alarms as Stats, Status};
use isthmus_broker::DiskStatus;
use isthmus_contract::Shortage;
use parking_lot::Mutex;

/// How often freed memory is returned to the system while the memory alarm is set.
const GIVE_BACK_INTERVAL: Duration = Duration::from_millis(250);

/// How fast memory may fill, in bytes a second: twice as fast as measured with publishers over
/// loopback (100 MiB between two checks at the default interval). The next check comes after at
/// most half of the time in which the remaining memory would be filled.
const FILLING_BYTES_PER_S: u64 = 2 << 30;

/// The shortest pause between two checks; one costs some tens of microseconds.
const PAUSE_MIN: Duration = Duration::from_millis(2);

/// The memory that the process may have resident before its alarm is set, in bytes; `None` for any
/// amount.
pub(crate) fn memory_limit(config: &config::Alarms) -> Option<u64> {
    match config.memory {
        MemoryLimit::Off => None,
        MemoryLimit::Size(size) => Some(size.0),
        MemoryLimit::Fraction(fraction) => isthmus_platform::allowed_memory_bytes()
            .map(|allowed| (allowed as f64 * fraction) as u64),
    }
}

/// The alarms of this process. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Alarms {
    state: Arc<Mutex<State>>,
    data_dir: PathBuf,
    check_interval: Duration,
}

impl Alarms {
    /// The configured alarms, neither of them set.
    pub(crate) fn new(config: &Config) -> Self {
        let memory_limit = memory_limit(&config.alarms);
        if memory_limit.is_none() && config.alarms.memory != MemoryLimit::Off {
            tracing::warn!(
                "no memory alarm: the system does not report how much memory it has; set alarms.memory to a size"
            );
        }
        let state = State::new(memory_limit, VolumeSizes::of(config).disk_free.0);
        Self {
            state: Arc::new(Mutex::new(state)),
            data_dir: config.data_dir().to_owned(),
            check_interval: config.alarms.check_interval.0,
        }
    }

    /// The statistics for operators.
    pub(crate) fn stats(&self) -> Stats {
        let State { stats, disk } = &*self.state.lock();
        Stats {
            disk: stats.disk || disk.is_full,
            blocking_nodes: disk.blocking.len() as u64,
            disk_reserve_bytes: disk.reserve_bytes,
            ..*stats
        }
    }

    /// The same with the size of the disk, which may be resized. Blocks.
    pub(crate) fn report(&self) -> Stats {
        Stats { disk_size_bytes: disk::disk_size_bytes(&self.data_dir), ..self.stats() }
    }

    /// Checks for ever, and tells the broker and the health checks.
    pub(crate) async fn watch(self, broker: Broker, status: Arc<Status>) -> ! {
        let mut pause = Duration::ZERO;
        let (mut given_back, mut is_memory_low) = (Instant::now(), false);
        loop {
            tokio::time::sleep(pause).await;
            pause = self.check_interval;
            let data_dir = self.data_dir.clone();
            // Blocking: a file system may be slow.
            let measured = tokio::task::spawn_blocking(move || Measured {
                resident_bytes: memory::resident_bytes(),
                disk_free_bytes: disk_free_bytes(&data_dir),
            });
            let Ok(measured) = measured.await else { continue };
            let changed = self.state.lock().look(measured);
            let disk = broker.inner().disk_status();
            status.set_blocking_nodes(disk.blocking.iter().map(|id| id.node()).collect());
            self.state.lock().disk = disk;
            let stats = self.stats();
            for until_filled in
                until_filled(&stats, measured).into_iter().chain(until_disk_full(&stats))
            {
                pause = pause.min((until_filled / 2).max(PAUSE_MIN));
            }
            broker.inner().set_disk_headroom(disk_headroom(&stats));
            if let Some(shortage) = changed {
                broker.set_shortage(shortage);
            }
            if let Some((resident, limit)) = measured.resident_bytes.zip(stats.memory_limit_bytes) {
                is_memory_low = resident > limit / 100 * if is_memory_low { 65 } else { 70 };
                broker.inner().set_memory_low(is_memory_low);
            }
            status.set_alarms(stats.memory, stats.disk);
            if stats.memory && given_back.elapsed() >= GIVE_BACK_INTERVAL {
                given_back = Instant::now();
                memory::give_back_everywhere();
            }
        }
    }
}

/// The result of a check.
#[derive(Clone, Copy, Debug, Default)]
struct Measured {
    resident_bytes: Option<u64>,
    disk_free_bytes: Option<u64>,
}

/// Which alarms are set, and why.
#[derive(Debug)]
struct State {
    stats: Stats,
    disk: DiskStatus,
}

impl State {
    fn new(memory_limit_bytes: Option<u64>, disk_free_limit_bytes: u64) -> Self {
        let stats = Stats { memory_limit_bytes, disk_free_limit_bytes, ..Stats::default() };
        Self { stats, disk: DiskStatus::default() }
    }

    /// Sets and clears the alarms by a check; returns the shortage if it has changed. An alarm
    /// whose figure the system does not report stays as it was.
    fn look(&mut self, measured: Measured) -> Option<Shortage> {
        let stats = &mut self.stats;
        let before = (stats.memory, stats.disk);
        if let (Some(resident), Some(limit)) = (measured.resident_bytes, stats.memory_limit_bytes) {
            // Set a tenth below the limit, because what publishers have already sent still comes
            // in, and cleared a little further below, because the resident size varies all the
            // time.
            let bound = if stats.memory { limit - limit / 20 * 3 } else { set_above(limit) };
            stats.memory = resident > bound;
            if stats.memory != before.0 {
                let (resident, limit) = (mib(resident), mib(limit));
                if stats.memory {
                    tracing::warn!(%resident, %limit, "memory alarm set: publishers are blocked");
                } else {
                    tracing::info!(%resident, %limit, "memory alarm cleared");
                }
            }
        }
        if let Some(free) = measured.disk_free_bytes {
            let limit = stats.disk_free_limit_bytes;
            stats.disk = free < limit;
            if stats.disk != before.1 {
                let (free, limit) = (mib(free), ByteSize(limit));
                if stats.disk {
                    tracing::warn!(%free, %limit, "disk alarm set: publishers are blocked");
                } else {
                    tracing::info!(%free, %limit, "disk alarm cleared");
                }
            }
        }
        stats.disk_free_bytes = measured.disk_free_bytes;
        let now = (stats.memory, stats.disk);
        (now != before).then_some(Shortage { memory: now.0, disk: now.1, ..Shortage::NONE })
    }
}

/// The resident size at which the memory alarm is set, in bytes.
fn set_above(limit: u64) -> u64 {
    limit - limit / 10
}

/// How soon the memory alarm can be due, while it is not set.
fn until_filled(stats: &Stats, measured: Measured) -> Option<Duration> {
    let (resident, limit) = measured.resident_bytes.zip(stats.memory_limit_bytes)?;
    let room = set_above(limit).saturating_sub(resident);
    (!stats.memory).then(|| Duration::from_secs_f64(room as f64 / FILLING_BYTES_PER_S as f64))
}

/// How soon the disk can be full, while its alarm is not set.
fn until_disk_full(stats: &Stats) -> Option<Duration> {
    let free = stats.disk_free_bytes.filter(|_| !stats.disk)?;
    Some(Duration::from_secs_f64(free as f64 / FILLING_BYTES_PER_S as f64))
}

/// The free disk space above the alarm's limit; negative below it.
fn disk_headroom(stats: &Stats) -> Option<i64> {
    stats.disk_free_bytes?.checked_signed_diff(stats.disk_free_limit_bytes)
}

/// In whole mebibytes, for people.
fn mib(bytes: u64) -> ByteSize {
    ByteSize::mib(bytes >> 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn memory(bytes: u64) -> Measured {
        Measured { resident_bytes: Some(bytes), disk_free_bytes: Some(1 << 40) }
    }

    fn disk(bytes: u64) -> Measured {
        Measured { resident_bytes: Some(0), disk_free_bytes: Some(bytes) }
    }

    #[test]
    fn memory_alarm_has_hysteresis() {
        let mut state = State::new(Some(1000), 0);
        assert_eq!(state.look(memory(900)), None);
        let short = Shortage { memory: true, ..Shortage::NONE };
        assert_eq!(state.look(memory(901)), Some(short));
        assert_eq!(state.look(memory(5000)), None);
        assert_eq!(state.look(memory(851)), None);
        assert!(state.stats.memory);
        assert_eq!(state.look(memory(850)), Some(Shortage::NONE));
        assert_eq!(state.look(memory(899)), None);
    }

    #[test]
    fn checks_are_more_frequent_when_little_memory_is_left() {
        let mut state = State::new(Some(4 << 30), 0);
        let mut until = |bytes| {
            state.look(memory(bytes));
            until_filled(&state.stats, memory(bytes))
        };
        let set_above = set_above(4 << 30);
        let in_ms = |until: Option<Duration>| until.map(|until| until.as_millis());
        assert_eq!(in_ms(until(0)), Some(1800));
        assert_eq!(in_ms(until(3 << 30)), Some(300));
        assert_eq!(until(set_above), Some(Duration::ZERO));
        assert_eq!(until(set_above + 1), None, "it is set, and only ends from here");
    }

    #[test]
    fn disk_alarm_is_set_below_its_limit() {
        let mut state = State::new(None, 1000);
        assert_eq!(state.look(disk(1000)), None);
        assert_eq!(state.look(disk(999)), Some(Shortage { disk: true, ..Shortage::NONE }));
        assert_eq!(state.stats.disk_free_bytes, Some(999));
        assert_eq!(state.look(disk(1000)), Some(Shortage::NONE));
    }

    #[test]
    fn alarms_are_independent() {
        let mut state = State::new(Some(1000), 1000);
        let look = |resident, free| Measured {
            resident_bytes: Some(resident),
            disk_free_bytes: Some(free),
        };
        assert_eq!(
            state.look(look(2000, 0)),
            Some(Shortage { memory: true, disk: true, ..Shortage::NONE })
        );
        assert_eq!(state.look(look(0, 0)), Some(Shortage { disk: true, ..Shortage::NONE }));
        assert_eq!(state.look(look(0, 2000)), Some(Shortage::NONE));
    }

    #[test]
    fn alarms_stay_without_limits_or_figures() {
        let mut state = State::new(None, 0);
        assert_eq!(
            state.look(Measured { resident_bytes: Some(u64::MAX), disk_free_bytes: Some(0) }),
            None
        );
        let mut state = State::new(Some(1000), 1000);
        assert_eq!(state.look(Measured::default()), None);
        state.look(memory(2000));
        assert_eq!(state.look(Measured::default()), None);
        assert!(state.stats.memory);
    }
}
