//! A histogram of durations.

use std::time::Duration;

/// The upper bounds of the buckets, in seconds.
const BOUNDS: [f64; 10] = [0.0001, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.05, 0.25, 1.0, 5.0];

/// The durations of all turns, syncs or commits since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Durations {
    /// Counts up to each of the bounds and above the one before it; those above all come last.
    counts: [u64; BOUNDS.len() + 1],
    seconds: f64,
}

impl Durations {
    pub(crate) fn add(&mut self, duration: Duration) {
        let seconds = duration.as_secs_f64();
        self.counts[BOUNDS.partition_point(|bound| *bound < seconds)] += 1;
        self.seconds += seconds;
    }

    /// How long they took together, in seconds.
    pub fn seconds(&self) -> f64 {
        self.seconds
    }

    /// The upper bound of each group in seconds, the last being [`f64::MAX`], and its count.
    pub fn groups(&self) -> impl Iterator<Item = (f64, u64)> + '_ {
        BOUNDS.iter().copied().chain([f64::MAX]).zip(self.counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turns_are_counted_by_their_duration() {
        let mut times = Durations::default();
        for micros in [0, 100, 101, 5000, 2_000_000] {
            times.add(Duration::from_micros(micros));
        }
        let counts: Vec<u64> = times.groups().map(|(_, count)| count).collect();
        assert_eq!(counts, [2, 1, 0, 0, 1, 0, 0, 0, 0, 1, 0]);
        assert!((times.seconds() - 2.005_201).abs() < 1e-9);
        assert_eq!(times.groups().last(), Some((f64::MAX, 0)));
    }
}
