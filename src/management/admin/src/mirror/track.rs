//! Totals over time: the last 10 minutes by the second, and 24 hours by the minute.

use std::collections::VecDeque;

use isthmus_api::stats::{RateDetails, RateSample};
use serde::Deserialize;

/// Seconds that are kept one by one.
const SECONDS: usize = 600;

/// Minutes that are kept one by one.
const MINUTES: usize = 1_440;

/// Rates are measured over this time, as by RabbitMQ by default: 5 s, and what a late reading adds.
pub(crate) const RATE_MS: u64 = 5_500;

/// The most samples of one value, and in one list.
const SAMPLES_MAX: u64 = 500;
const LISTED_SAMPLES_MAX: u64 = 5_000_000;

/// Values at one time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Point<const N: usize> {
    /// In milliseconds since 1970.
    pub(crate) at_ms: u64,
    pub(crate) values: [u64; N],
}

impl<const N: usize> Point<N> {
    /// The change of a value per second since `before`. Counts restart with each leader.
    pub(crate) fn rate(&self, before: &Point<N>, series: usize, is_count: bool) -> f64 {
        let ms = self.at_ms.saturating_sub(before.at_ms);
        let (now, then) = (self.values[series], before.values[series]);
        if ms == 0 || (is_count && now < then) {
            return 0.0;
        }
        (now as f64 - then as f64) * 1000.0 / ms as f64
    }
}

/// Points, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Track<const N: usize> {
    seconds: VecDeque<Point<N>>,
    minutes: VecDeque<Point<N>>,
}

/// Which samples are requested: RabbitMQ's parameters `…_age` and `…_incr`, in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    age_s: u64,
    step_s: u64,
}

/// The parameters for amounts and for counts.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub(crate) struct Ranges {
    lengths_age: Option<u64>,
    lengths_incr: Option<u64>,
    msg_rates_age: Option<u64>,
    msg_rates_incr: Option<u64>,
}

impl Ranges {
    /// # Errors
    /// What is wrong.
    pub(crate) fn check(&self) -> Result<(), String> {
        for (age, step) in
            [(self.lengths_age, self.lengths_incr), (self.msg_rates_age, self.msg_rates_incr)]
        {
            if let (Some(age), Some(step)) = (age, step)
                && (age == 0 || step == 0 || age / step > SAMPLES_MAX)
            {
                return Err(format!(
                    "Invalid range parameters: age {age}, incr {step}; both must be above 0, and \
                     there are at most {SAMPLES_MAX} samples"
                ));
            }
        }
        Ok(())
    }

    /// Checks the size of a list whose rows have so many amounts and counts.
    ///
    /// # Errors
    /// What is wrong.
    pub(crate) fn check_list(&self, rows: usize, amounts: u64, counts: u64) -> Result<(), String> {
        let each = |is_count| self.of(is_count).map_or(0, |range| range.age_s / range.step_s + 1);
        let samples = rows as u64 * (amounts * each(false) + counts * each(true));
        if samples > LISTED_SAMPLES_MAX {
            return Err(format!(
                "This list would have {samples} samples, and the limit is {LISTED_SAMPLES_MAX}; \
                 request a page or a shorter range"
            ));
        }
        Ok(())
    }

    /// The details that RabbitMQ adds to a value: its rate and, if requested, samples up to
    /// `latest_ms`, the newest first, with their averages.
    pub(super) fn details(
        &self,
        is_count: bool,
        rate: f64,
        latest_ms: u64,
        value_at: impl Fn(u64) -> Option<u64>,
    ) -> RateDetails {
        let mut details = RateDetails::new(rate);
        let Some(range) = self.of(is_count) else { return details };
        let step = range.step_s.saturating_mul(1000);
        let times = (0..=range.age_s / range.step_s)
            .map_while(|back| (latest_ms / step).checked_sub(back))
            .map(|steps| steps * step);
        let samples: Vec<_> = times.map_while(|at| Some((value_at(at)?, at))).collect();
        if let [(newest, newest_at), .., (oldest, oldest_at)] = samples[..] {
            let sum: f64 = samples.iter().map(|(value, _)| *value as f64).sum();
            let ms = (newest_at - oldest_at) as f64;
            details.avg_rate = Some((newest as f64 - oldest as f64) * 1000.0 / ms);
            details.avg = Some(sum / samples.len() as f64);
        }
        let sample = |(sample, timestamp)| RateSample { sample, timestamp };
        details.samples = Some(samples.into_iter().map(sample).collect());
        details
    }

    fn of(&self, is_count: bool) -> Option<Range> {
        let (age, step) = match is_count {
            true => (self.msg_rates_age, self.msg_rates_incr),
            false => (self.lengths_age, self.lengths_incr),
        };
        Some(Range { age_s: age?, step_s: step? })
    }
}

impl<const N: usize> Track<N> {
    pub(crate) fn add(&mut self, point: Point<N>) {
        if self.seconds.len() == SECONDS {
            self.seconds.pop_front();
        }
        self.seconds.push_back(point);
    }

    /// Keeps the latest point for 24 hours as well, if a minute has passed since the last that was
    /// kept.
    pub(crate) fn keep_minutes(&mut self) {
        let Some(latest) = self.seconds.back().copied() else { return };
        if self.minutes.back().is_some_and(|last| latest.at_ms < last.at_ms + 60_000) {
            return;
        }
        if self.minutes.len() == MINUTES {
            self.minutes.pop_front();
        }
        self.minutes.push_back(latest);
    }

    pub(crate) fn latest(&self) -> Option<&Point<N>> {
        self.seconds.back()
    }

    /// The oldest point within the time over which rates are measured.
    fn before(&self) -> Option<&Point<N>> {
        let from = self.latest()?.at_ms.saturating_sub(RATE_MS);
        self.seconds.iter().rev().take_while(|point| point.at_ms >= from).last()
    }

    /// The rate of one value, per second.
    pub(crate) fn rate(&self, series: usize, is_count: bool) -> f64 {
        let (Some(latest), Some(before)) = (self.latest(), self.before()) else { return 0.0 };
        latest.rate(before, series, is_count)
    }

    /// The points since `from_ms`, and whether they are one for each minute.
    pub(crate) fn since(&self, from_ms: u64) -> (impl Iterator<Item = &Point<N>>, bool) {
        // A request for 10 minutes begins just before the oldest second.
        let is_long =
            self.seconds.front().is_some_and(|first| from_ms < first.at_ms.saturating_sub(RATE_MS))
                && self
                    .minutes
                    .front()
                    .zip(self.seconds.front())
                    .is_some_and(|(m, s)| m.at_ms < s.at_ms);
        let points = if is_long { &self.minutes } else { &self.seconds };
        (points.iter().filter(move |point| point.at_ms >= from_ms), is_long)
    }

    /// RabbitMQ's details of a value.
    pub(crate) fn details(&self, series: usize, is_count: bool, ranges: &Ranges) -> RateDetails {
        let value_at = |at_ms| {
            let latest_until = |points: &VecDeque<Point<N>>| {
                let behind = points.partition_point(|point| point.at_ms <= at_ms);
                Some(points[behind.checked_sub(1)?].values[series])
            };
            latest_until(&self.seconds).or_else(|| latest_until(&self.minutes))
        };
        let latest_ms = self.latest().map_or(0, |latest| latest.at_ms);
        ranges.details(is_count, self.rate(series, is_count), latest_ms, value_at)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const START_MS: u64 = 1_700_000_000_000;

    /// One point a second; the first figure grows by 10 each time.
    fn track(seconds: u64) -> Track<2> {
        let mut track = Track::default();
        for second in 0..seconds {
            track.add(Point { at_ms: START_MS + second * 1000, values: [second * 10, 7] });
            track.keep_minutes();
        }
        track
    }

    #[test]
    fn rates_are_of_the_last_seconds() {
        assert_eq!(track(0).rate(0, true), 0.0);
        assert_eq!(track(1).rate(0, true), 0.0);
        let mut track = track(100);
        assert_eq!((track.rate(0, true), track.rate(1, false)), (10.0, 0.0));
        // Another node leads, and counts from 0.
        track.add(Point { at_ms: START_MS + 100_000, values: [0, 0] });
        assert_eq!(track.rate(0, true), 0.0);
        assert!(track.rate(1, false) < 0.0, "amounts may shrink");
    }

    #[test]
    fn samples_are_as_requested_the_newest_first() {
        let track = track(100);
        let ranges =
            Ranges { msg_rates_age: Some(60), msg_rates_incr: Some(20), ..Ranges::default() };
        let details = track.details(0, true, &ranges);
        let samples = details.samples.expect("samples");
        assert_eq!(samples.len(), 4);
        let expected = RateSample { sample: 800, timestamp: START_MS + 80_000 };
        assert_eq!(samples[0], expected);
        assert_eq!((details.avg_rate, details.avg), (Some(10.0), Some(500.0)));
        assert_eq!(json!(track.details(1, false, &ranges)), json!({ "rate": 0.0 }));
        let ranges = Ranges {
            msg_rates_age: Some(u64::MAX),
            msg_rates_incr: Some(1 << 61),
            ..Ranges::default()
        };
        assert!(ranges.check().is_ok());
        assert_eq!(track.details(0, true, &ranges).samples, Some(Vec::new()));
    }

    #[test]
    fn a_day_is_kept_by_the_minute() {
        let track = track(90_000);
        assert_eq!((track.seconds.len(), track.minutes.len()), (SECONDS, MINUTES));
        let (points, is_long) = track.since(START_MS + 89_900_000);
        assert_eq!((points.count(), is_long), (100, false));
        let (points, is_long) = track.since(START_MS + 80_000_000);
        assert_eq!((points.count(), is_long), (166, true));
    }

    #[test]
    fn too_many_samples_are_refused() {
        let ranges = |age, step| Ranges {
            lengths_age: Some(age),
            lengths_incr: Some(step),
            ..Ranges::default()
        };
        assert!(ranges(86_400, 1_800).check().is_ok());
        for (age, step) in [(0, 5), (60, 0), (86_400, 5)] {
            let refused = ranges(age, step).check().expect_err("refused");
            assert!(refused.contains("Invalid range parameters"), "{refused}");
        }
    }
}
