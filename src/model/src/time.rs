//! Time as the sans-IO parts see it: a number that somebody else read from a clock.

use std::ops::Add;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::civil::{DateTime, date};

/// Nanoseconds on some clock that never goes back. Which clock is the caller's business: the
/// sessions and the dispatcher see the node's monotonic time, the ledger sees log time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(pub u64);

impl Time {
    /// A time so late that it never comes.
    pub const NEVER: Time = Time(u64::MAX);

    /// This time in whole milliseconds.
    pub fn as_millis(self) -> u64 {
        self.0 / 1_000_000
    }

    /// The time `ms` milliseconds after the clock's start, [`Time::NEVER`] where that overflows.
    pub fn from_millis(ms: u64) -> Time {
        Time(ms.saturating_mul(1_000_000))
    }

    /// How long after `earlier` this is; zero if it is not.
    pub fn since(self, earlier: Time) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// Unix time in milliseconds. A time before 1970 reads as 1970.
pub fn unix_ms(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// The system clock, in Unix milliseconds. Simulated code uses its environment's clock instead.
pub fn now_ms() -> u64 {
    unix_ms(SystemTime::now())
}

/// The date and time in UTC, for display. A time after the year 9999 reads as the end of that year.
pub fn utc(unix_ms: u64) -> DateTime {
    // A `Timestamp` cannot hold the common end date 9999-12-31.
    date(1970, 1, 1).at(0, 0, 0, 0).saturating_add(Duration::from_millis(unix_ms))
}

impl Add<Duration> for Time {
    type Output = Time;

    fn add(self, d: Duration) -> Time {
        Time(self.0.saturating_add(u64::try_from(d.as_nanos()).unwrap_or(u64::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unix_time_has_a_date() {
        for (ms, expected) in [
            (0, "1970-01-01T00:00:00.000"),
            (253_402_214_400_010, "9999-12-31T00:00:00.010"),
            (u64::MAX, "9999-12-31T23:59:59.999"),
        ] {
            assert_eq!(format!("{:.3}", utc(ms)), expected);
        }
    }
}
