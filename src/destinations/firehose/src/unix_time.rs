//! Unix times as calendar times. A `Timestamp` cannot hold the common end date 9999-12-31.

use jiff::SignedDuration;
use jiff::civil::{DateTime, date};

pub(crate) const NANOS: i128 = 1_000_000_000;

/// The time in UTC, if it is before the year 10000 and after -10000.
pub(crate) fn civil(nanos: i128) -> Option<DateTime> {
    let since = SignedDuration::new(i64::try_from(nanos / NANOS).ok()?, (nanos % NANOS) as i32);
    date(1970, 1, 1).at(0, 0, 0, 0).checked_add(since).ok()
}

/// Whether a time whose unit was inferred is credible. A distant one more likely has a finer unit,
/// unless it is an open start or end, such as 0001-01-01 or 9999-12-31.
pub(crate) fn is_plausible(nanos: i128) -> bool {
    // The years 1653 to 2286.
    const NEAR: u128 = 10_000_000_000 * NANOS.unsigned_abs();
    let is_open = |time: DateTime| {
        matches!(
            (time.year() % 100, time.month(), time.day()),
            (99 | 0 | 1, 1, 1) | (99 | 0, 12, 31)
        )
    };
    nanos.unsigned_abs() < NEAR || civil(nanos).is_some_and(|time| time.year() > 0 && is_open(time))
}
