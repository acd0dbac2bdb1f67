//! The allocator and its settings.

use std::sync::OnceLock;
use std::time::Duration;

pub(crate) use isthmus_allocator::give_back;
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::Handle;

/// How long freed pages stay resident. A broker that writes a backlog to disk frees 200 MB a second:
/// if they stayed for a second, half of its memory was such pages.
const KEPT_MS: u16 = 200;

/// CPU time within [`KEPT_MS`] from which the process is busy.
const BUSY_MIN: Duration = Duration::from_millis(40);

/// After so many such times without being busy it is idle, and not just waiting for its disk.
const IDLE_ROUNDS: u32 = 5;

/// While it is idle, the workers give back their memory once in so many of them: every 5 s.
const RELEASE_ROUNDS: u32 = 25;

/// They also do so every 30 s whatever the load, for brokers that are never idle.
const BUSY_RELEASE_ROUNDS: u64 = 150;

/// The runtime of the server's workers.
static WORKERS: OnceLock<Handle> = OnceLock::new();

/// Keeps resident memory close to what is in use. Call it before other threads are started.
pub(crate) fn configure() {
    // With huge pages a few used kilobytes keep two megabytes resident, at the same cost per message.
    isthmus_platform::disable_huge_pages();
    isthmus_allocator::keep_freed_pages_ms(KEPT_MS);
    // The allocator gives pages back only while it is called, so an idle process needs a thread.
    drop(std::thread::Builder::new().name("memory".to_owned()).spawn(give_back_regularly));
}

/// Gives back the unused memory of these workers, too.
pub(crate) fn look_after(workers: &Handle) {
    WORKERS.get_or_init(|| workers.clone());
}

/// As [`give_back`], with the pages that belong to other threads. Sleeping workers are woken; the
/// remaining threads follow when they next allocate a buffer.
pub(crate) fn give_back_everywhere() {
    isthmus_allocator::request_give_back();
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
    let mut quiet_rounds = 0_u32;
    for round in 1..=u64::MAX {
        let before = used();
        std::thread::sleep(Duration::from_millis(KEPT_MS.into()));
        let is_busy = used().saturating_sub(before) >= BUSY_MIN;
        give_back();
        quiet_rounds = if is_busy { 0 } else { quiet_rounds.saturating_add(1) };
        // The first time just before the process counts as idle.
        if quiet_rounds % RELEASE_ROUNDS == IDLE_ROUNDS - 1 || round % BUSY_RELEASE_ROUNDS == 0 {
            give_back_everywhere();
        }
    }
}
