//! The allocator and its settings.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub(crate) use isthmus_allocator::give_back;
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::Handle;

/// How long freed pages stay resident. A broker that writes a backlog to disk frees 200 MB a second:
/// if they stayed for a second, half of its memory was such pages.
const KEPT: Duration = Duration::from_millis(200);

/// The same in milliseconds while the process is busy and has grown little. The next messages
/// need the pages again, and each that was given back costs a fault.
const KEPT_LONG_MS: u16 = 5000;

/// Processor time within [`KEPT`] from which the process is busy.
const BUSY_MIN: Duration = Duration::from_millis(40);

/// After so many such times without being busy it is idle, and not just waiting for its disk.
const IDLE_ROUNDS: u32 = 5;

/// While it is idle, the workers give back their memory once in so many of them: every 5 s.
const RELEASE_ROUNDS: u32 = 25;

/// By how many bytes it may have grown since it was idle.
const GROWTH_BYTES_MAX: u64 = 72 << 20;

/// The resident bytes above which freed pages are given back after [`KEPT`] in any case.
static RESIDENT_BYTES_MAX: AtomicU64 = AtomicU64::new(u64::MAX);

/// The runtime of the server's workers.
static WORKERS: OnceLock<Handle> = OnceLock::new();

/// Keeps resident memory close to what is in use. Call it before other threads are started.
pub(crate) fn configure() {
    // With huge pages a few used kilobytes keep two megabytes resident, at the same cost per message.
    isthmus_platform::disable_huge_pages();
    isthmus_allocator::keep_freed_pages_ms(KEPT_LONG_MS);
    // Without the thread, the allocator still gives pages back after the long time.
    drop(std::thread::Builder::new().name("memory".to_owned()).spawn(give_back_regularly));
}

/// Keeps freed pages from setting the memory alarm, whose limit is `limit_bytes`.
pub(crate) fn stay_below(limit_bytes: u64) {
    RESIDENT_BYTES_MAX.fetch_min(limit_bytes / 2, Ordering::Relaxed);
}

/// Gives back the unused memory of these workers, too.
pub(crate) fn look_after(workers: &Handle) {
    WORKERS.get_or_init(|| workers.clone());
}

/// As [`give_back`], with the pages that belong to the workers. A worker that sleeps would keep
/// its own for good.
pub(crate) fn give_back_everywhere() {
    if let Some(workers) = WORKERS.get() {
        crate::workers::on_each(workers, give_back);
    }
}

/// Memory this process has resident, in bytes.
pub(crate) fn resident_bytes() -> Option<u64> {
    isthmus_platform::Process::this().resident_bytes()
}

fn give_back_regularly() {
    let used = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    let (mut idle_bytes, mut quiet_rounds) = (resident_bytes().unwrap_or_default(), 0_u32);
    loop {
        let before = used();
        std::thread::sleep(KEPT);
        let is_busy = used().saturating_sub(before) >= BUSY_MIN;
        let max = (idle_bytes + GROWTH_BYTES_MAX).min(RESIDENT_BYTES_MAX.load(Ordering::Relaxed));
        if !is_busy || resident_bytes().is_none_or(|bytes| bytes > max) {
            give_back();
        }
        quiet_rounds = if is_busy { 0 } else { quiet_rounds.saturating_add(1) };
        // The first time just before the process counts as idle.
        if quiet_rounds % RELEASE_ROUNDS == IDLE_ROUNDS - 1 {
            give_back_everywhere();
        }
        if quiet_rounds >= IDLE_ROUNDS {
            idle_bytes = resident_bytes().unwrap_or_default();
        }
    }
}
