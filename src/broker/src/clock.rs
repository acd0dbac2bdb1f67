//! The node's clocks. See `docs/internals/adr/0037-clocks.md`.

mod majority;
mod reference;

use std::time::Duration;

use isthmus_core::Clock;
use isthmus_model::Time;
// As timers see it: in a simulation it is virtual.
use tokio::time::Instant;

pub(crate) use self::majority::ClockComparer;
pub use self::reference::ClockStatus;
pub(crate) use self::reference::{Clocks, Reference, Support};

/// Clocks agree if they differ by at most this.
pub(crate) const CLOCK_TOLERANCE: Duration = Duration::from_secs(5);

/// Smaller differences may be measurement errors.
pub(crate) const PRECISION: Duration = Duration::from_millis(250);

/// How fast log time is slewed: 1 ms in 2 s, so that a clock step never expires many messages at
/// once.
const SLEW_DIVISOR: u64 = 2000;

/// Keeps the log time of a term: it follows the monotonic clock, and never steps.
pub(crate) struct ClockSource {
    start: Instant,
    last: Clock,
    /// What is still to be added (or held back, if negative), in nanoseconds.
    offset: i64,
}

impl ClockSource {
    /// A clock whose log time is now `log`.
    pub(crate) fn new(start: Instant, log: Time) -> ClockSource {
        ClockSource { start, last: Clock { monotonic: monotonic(start), log }, offset: 0 }
    }

    /// Log time as it was told last.
    pub(crate) fn latest(&self) -> Time {
        self.last.log
    }

    /// Gradually removes the difference between `actual` and `target`.
    pub(crate) fn slew(&mut self, actual: Time, target: Time) {
        self.offset = target.0.wrapping_sub(actual.0).cast_signed();
    }

    /// The time now.
    pub(crate) fn now(&mut self) -> Clock {
        let monotonic = monotonic(self.start);
        let passed = monotonic.0.saturating_sub(self.last.monotonic.0);
        self.last =
            Clock { monotonic, log: Time(self.last.log.0 + slewed(passed, &mut self.offset)) };
        self.last
    }
}

/// `passed` nanoseconds, made longer or shorter by a 2,000th at the most to work off `offset`.
fn slewed(passed: u64, offset: &mut i64) -> u64 {
    let step = (passed / SLEW_DIVISOR).min(offset.unsigned_abs());
    if *offset >= 0 {
        *offset -= step as i64;
        passed + step
    } else {
        *offset += step as i64;
        passed - step
    }
}

/// Nanoseconds since `start`.
pub(crate) fn monotonic(start: Instant) -> Time {
    Time(u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX))
}

/// Whether clocks with this offset disagree.
pub fn is_skewed(offset_ms: i64) -> bool {
    Duration::from_millis(offset_ms.unsigned_abs()) > CLOCK_TOLERANCE
}

/// How far `time` is ahead of `reference`.
pub(crate) fn offset_ms(time: Time, reference: Time) -> i64 {
    time.as_millis().cast_signed() - reference.as_millis().cast_signed()
}

pub(crate) fn distance(one: Time, other: Time) -> Duration {
    Duration::from_nanos(one.0.abs_diff(other.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_time_follows_a_stepped_wall_clock_slowly() {
        let second = 1_000_000_000;
        let mut ahead = 3_600 * second as i64;
        assert_eq!(slewed(second, &mut ahead), second + 500_000);
        assert_eq!(ahead, 3_600 * second as i64 - 500_000);
        let mut behind = -3_600 * second as i64;
        assert_eq!(slewed(second, &mut behind), second - 500_000);
        let mut near = -10;
        assert_eq!(slewed(second, &mut near), second - 10);
        assert_eq!(near, 0);
    }

    #[test]
    fn clock_counts_time_before_its_start_once() {
        let hour = Duration::from_secs(3600);
        // A machine that was started less than an hour ago has no such instant.
        let start = Instant::now().checked_sub(hour).unwrap_or_else(Instant::now);
        assert!(ClockSource::new(start, Time(0)).now().log < Time(0) + hour);
    }
}
