//! Local time, in which the windows of a table with a time zone are aligned.
//!
//! A local time is in milliseconds, as if it were UTC. A zone's offset is assumed to change at most
//! once in two days.

use arrow::array::timezone::Tz;
use chrono::{DateTime, Offset, TimeZone};

const DAY_MS: i64 = 86_400_000;

#[derive(Clone, Copy, Debug)]
pub struct Zone(Tz);

impl PartialEq for Zone {
    fn eq(&self, other: &Zone) -> bool {
        self.0.to_string() == other.0.to_string()
    }
}

/// At the Unix time `at`, the offset changes from `before` to `after`.
struct Transition {
    at: i64,
    before: i64,
    after: i64,
}

impl Zone {
    pub fn named(name: &str) -> Option<Zone> {
        name.parse().ok().map(Zone)
    }

    /// 0 outside the calendar, which leaves the first and the last watermark unchanged.
    fn offset(self, time: i64) -> i64 {
        let Some(time) = DateTime::from_timestamp_millis(time) else { return 0 };
        1_000
            * i64::from(self.0.offset_from_utc_datetime(&time.naive_utc()).fix().local_minus_utc())
    }

    /// If there is none in this period, one at its end that changes nothing.
    fn transition(self, mut from: i64, mut to: i64) -> Transition {
        let (before, after) = (self.offset(from), self.offset(to));
        while before != after && to - from > 1 {
            let middle = from.midpoint(to);
            *if self.offset(middle) == before { &mut from } else { &mut to } = middle;
        }
        Transition { at: to, before, after }
    }

    pub fn local(self, time: i64) -> i64 {
        time + self.offset(time)
    }

    /// The earliest local time from `time` on. It stands still in an hour that will be repeated.
    fn earliest_local(self, time: i64) -> i64 {
        let Transition { at, before, after } = self.transition(time, time.saturating_add(DAY_MS));
        (time + before).min(at + after)
    }

    /// The Unix time from which the local time is never again before `local`.
    pub fn reached(self, local: i64) -> i64 {
        let Transition { at, before, after } = self.transition(local - DAY_MS, local + DAY_MS);
        if local <= at + after { at.min(local - before) } else { local - after }
    }
}

/// Converts watermarks for a column in local time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LocalTime {
    pub zone: Zone,
    /// How far rows may be behind the watermark when they are put in windows, as after a join.
    pub delay: i64,
}

impl LocalTime {
    pub fn watermark(self, watermark: i64) -> i64 {
        let delayed = watermark.checked_sub(self.delay);
        delayed.map_or(watermark, |time| self.zone.earliest_local(time) + self.delay)
    }
}
