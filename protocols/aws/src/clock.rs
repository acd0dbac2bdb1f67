//! The time of day, which a simulation can replace so that it replays.

use std::cell::Cell;
use std::time::{SystemTime, UNIX_EPOCH};

thread_local! {
    static CLOCK: Cell<fn() -> SystemTime> = const { Cell::new(SystemTime::now) };
}

/// Makes endpoints on this thread ask `clock` for the time, and not the system.
pub fn read_time_from(clock: fn() -> SystemTime) {
    CLOCK.set(clock);
}

/// Milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    let now = CLOCK.get()().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

/// Seconds since 1970.
pub(crate) fn now_s() -> i64 {
    i64::try_from(now_ms() / 1_000).unwrap_or(i64::MAX)
}
