//! Converts between log time and Unix time. See `docs/internals/adr/0037-clocks.md`.

use crate::Time;

/// From `log_ms` on, Unix time continues from `unix_ms`. Whole milliseconds, because streams store
/// no more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockCorrection {
    /// The log time of the correction.
    pub log_ms: u64,
    /// The Unix time at that moment.
    pub unix_ms: u64,
}

impl ClockCorrection {
    fn log(self) -> Time {
        Time::from_millis(self.log_ms)
    }

    fn unix(self) -> Time {
        Time::from_millis(self.unix_ms)
    }
}

/// The relation of log time to Unix time. Both are equal until the first correction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Calendar {
    /// Oldest first.
    pub corrections: Vec<ClockCorrection>,
    /// Whether the clocks do not confirm the time. The next leader then cannot tell downtime from
    /// the error, and must not advance log time.
    pub is_unconfirmed: bool,
}

impl Calendar {
    /// The timestamp of `log`. Order is preserved, so none exceeds that of a later correction.
    #[inline]
    pub fn to_unix(&self, log: Time) -> Time {
        if self.corrections.is_empty() || log == Time::NEVER {
            return log;
        }
        let later = self.corrections.iter().rev().take_while(|one| one.log() > log);
        later.map(|one| one.unix()).fold(self.to_original_unix(log), Time::min)
    }

    /// The timestamp that `log` had before any later correction.
    pub fn to_original_unix(&self, log: Time) -> Time {
        let last = self.corrections.iter().rfind(|one| one.log() <= log);
        last.map_or(log, |last| last.unix() + log.since(last.log()))
    }

    /// The earliest log time whose timestamp is at least `unix`.
    pub fn to_log(&self, unix: Time) -> Time {
        let mut end = Time::NEVER;
        for one in self.corrections.iter().rev() {
            if one.unix() < unix {
                return end.min(one.log() + unix.since(one.unix()));
            }
            end = one.log();
        }
        end.min(unix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn calendar(corrections: &[(u64, u64)]) -> Calendar {
        let all = corrections.iter().map(|&(log_ms, unix_ms)| ClockCorrection { log_ms, unix_ms });
        Calendar { corrections: all.collect(), is_unconfirmed: false }
    }

    #[test]
    fn a_correction_changes_only_timestamps_in_the_future() {
        let calendar = calendar(&[(50, 20)]);
        let unix = [10, 40, 50, 55].map(|ms| calendar.to_unix(Time::from_millis(ms)).as_millis());
        assert_eq!(unix, [10, 20, 20, 25]);
        assert_eq!(calendar.to_original_unix(Time::from_millis(40)).as_millis(), 40);
        assert_eq!(calendar.to_unix(Time::NEVER), Time::NEVER);
    }

    #[test]
    fn seeks_agree_with_timestamps_after_corrections_in_both_directions() {
        let calendar = calendar(&[(10, 30), (25, 35), (40, 5), (50, 60), (50, 55)]);
        let times = || (0..100).map(Time::from_millis);
        assert!(times().map(|log| calendar.to_unix(log)).is_sorted());
        for unix in times() {
            let first = times().find(|log| calendar.to_unix(*log) >= unix);
            assert_eq!(Some(calendar.to_log(unix)), first);
        }
    }
}
