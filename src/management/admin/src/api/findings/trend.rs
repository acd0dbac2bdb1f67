//! What is remembered of a number between evaluations.

use std::time::{Duration, Instant};

/// The window over which the growth of a backlog is measured.
const BACKLOG_WINDOW: Duration = Duration::from_secs(30);

/// A backlog that grows by fewer messages per second is not reported.
const BACKLOG_RATE_MIN: f64 = 1.0;

/// How fast a value has grown in the last two windows. One burst is not a trend.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Growth {
    start: Option<(Instant, f64)>,
    rates: [f64; 2],
}

impl Growth {
    pub(crate) fn observe(&mut self, value: f64, window: Duration, now: Instant) {
        let (at, before) = *self.start.get_or_insert((now, value));
        let elapsed = now.duration_since(at);
        if elapsed >= window {
            self.rates = [self.rates[1], (value - before) / elapsed.as_secs_f64()];
            self.start = Some((now, value));
        }
    }

    /// The lower of the two rates, per second, if it is at least `min`.
    pub(crate) fn rate(&self, min: f64) -> Option<f64> {
        Some(self.rates[0].min(self.rates[1])).filter(|rate| *rate >= min)
    }

    /// Observes a backlog, and returns its rate if it keeps growing.
    pub(crate) fn of_backlog(&mut self, messages: u64, now: Instant) -> Option<f64> {
        if messages == 0 {
            *self = Growth::default();
        }
        self.observe(messages as f64, BACKLOG_WINDOW, now);
        self.rate(BACKLOG_RATE_MIN)
    }
}

/// The recent increase of a counter.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Increase {
    total: u64,
    count: u64,
    last_at: Option<Instant>,
}

impl Increase {
    /// Returns by how much `total` has grown since it last stood still for the time `memory`.
    pub(crate) fn observe(&mut self, total: u64, memory: Duration, now: Instant) -> u64 {
        if !self.is_within(memory, now) {
            self.count = 0;
        }
        // A total may fall: it restarts, or is a sum over objects that can be deleted.
        if total > self.total {
            self.count += total - self.total;
            self.last_at = Some(now);
        }
        self.total = total;
        self.count
    }

    /// Whether it has grown within `time`.
    pub(crate) fn is_within(&self, time: Duration, now: Instant) -> bool {
        self.last_at.is_some_and(|at| now.duration_since(at) < time)
    }

    pub(crate) fn total(&self) -> u64 {
        self.total
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sustained_growth_is_a_trend() {
        let start = Instant::now();
        let rate = |backlogs: [u64; 3]| {
            let mut growth = Growth::default();
            let at = |step: usize| start + BACKLOG_WINDOW * step as u32;
            [0, 1, 2].map(|step| growth.of_backlog(backlogs[step], at(step)))[2]
        };
        assert_eq!(rate([10, 310, 610]), Some(10.0));
        assert_eq!(rate([10, 9_000, 8_000]), None, "a burst that is being consumed");
        assert_eq!(rate([10, 20, 30]), None);
    }

    #[test]
    fn an_increase_is_forgotten() {
        let (start, mut increase) = (Instant::now(), Increase::default());
        let mut at = |seconds, total| {
            increase.observe(total, Duration::from_secs(60), start + Duration::from_secs(seconds))
        };
        assert_eq!([at(0, 0), at(5, 3), at(50, 5), at(100, 5)], [0, 3, 5, 5]);
        assert_eq!([at(110, 5), at(115, 2), at(120, 3)], [0, 0, 1]);
    }
}
