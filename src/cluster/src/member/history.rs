//! When entries were committed and how large they were, to measure the lag of a replica.

use std::time::Duration;

use tokio::time::Instant;

/// An entry within this time and size of the last sample gets none of its own.
const STEP: Duration = Duration::from_millis(10);
const STEP_BYTES: u64 = 64 << 10;

/// Old samples are merged while that overstates a lag by at most one part in this many. So their
/// number grows only with the logarithm of the uptime and of the bytes.
const PRECISION: u32 = 32;

/// Up to this many samples are never merged.
const SAMPLES_MIN: usize = 1024;

/// How far a replica is behind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// The age of the oldest committed entry that it lacks.
    pub time: Duration,
    /// The size of the committed entries that it lacks.
    pub bytes: u64,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    index: u64,
    at: Instant,
    /// The size of all earlier entries.
    bytes: u64,
}

/// The entries that were committed since the process started.
#[derive(Debug, Default)]
pub(super) struct History {
    last: u64,
    bytes: u64,
    samples: Vec<Sample>,
    /// The number of samples after they were last merged.
    merged_len: usize,
}

impl History {
    /// Notes that the entry `index`, of `bytes`, was committed at `now`.
    pub(super) fn add(&mut self, index: u64, bytes: u64, now: Instant) {
        let is_far = |last: &Sample| now - last.at >= STEP || self.bytes - last.bytes >= STEP_BYTES;
        if self.samples.last().is_none_or(is_far) {
            if self.samples.len() >= SAMPLES_MIN.max(2 * self.merged_len) {
                self.merge(now);
            }
            self.samples.push(Sample { index, at: now, bytes: self.bytes });
        }
        self.last = index;
        self.bytes += bytes;
    }

    fn merge(&mut self, now: Instant) {
        let mut kept: Vec<Sample> = Vec::new();
        for (at, sample) in self.samples.iter().enumerate() {
            let is_close = |(before, after): (&Sample, &Sample)| {
                (after.at - before.at) * PRECISION <= now - after.at
                    && (after.bytes - before.bytes) * u64::from(PRECISION)
                        <= self.bytes - after.bytes
            };
            if !kept.last().zip(self.samples.get(at + 1)).is_some_and(is_close) {
                kept.push(*sample);
            }
        }
        self.merged_len = kept.len();
        self.samples = kept;
    }

    /// The lag of a member that has the entries up to `matched`. Entries from before the start of
    /// the process do not count.
    pub(super) fn lag(&self, matched: u64, now: Instant) -> Lag {
        let after = self.samples.partition_point(|sample| sample.index <= matched + 1);
        match self.samples.get(after.saturating_sub(1)) {
            Some(sample) if matched < self.last => {
                Lag { time: now - sample.at, bytes: self.bytes - sample.bytes }
            }
            _ => Lag::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_counts_from_the_first_missing_entry() {
        let (start, mut history) = (Instant::now(), History::default());
        let at = |s| start + Duration::from_secs(s);
        assert_eq!(history.lag(0, start), Lag::default());
        history.add(5, 100, at(0));
        history.add(6, 200, at(3600));
        assert_eq!(history.lag(6, at(9000)), Lag::default(), "idle and caught up");
        assert_eq!(history.lag(5, at(3601)), Lag { time: Duration::from_secs(1), bytes: 200 });
        assert_eq!(history.lag(1, at(3601)), Lag { time: Duration::from_secs(3601), bytes: 300 });
    }

    #[test]
    fn old_samples_are_merged_within_the_precision() {
        const ENTRIES: u32 = 200_000;
        let (start, mut history) = (Instant::now(), History::default());
        for index in 1..=ENTRIES {
            history.add(index.into(), 1000, start + STEP * index);
        }
        assert!(history.samples.len() <= 2 * SAMPLES_MIN, "{}", history.samples.len());
        for missing in [1, 50, 3_000, 170_000] {
            let lag = history.lag((ENTRIES - missing).into(), start + STEP * (ENTRIES + 1));
            let most = missing + missing / PRECISION + 1;
            assert!((STEP * missing..=STEP * most).contains(&lag.time), "{missing}: {lag:?}");
            assert!((missing.into()..=most.into()).contains(&(lag.bytes / 1000)), "{lag:?}");
        }
    }
}
