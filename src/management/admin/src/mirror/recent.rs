//! The last 10 minutes of one object. Points are added only when its values change.

use std::collections::VecDeque;

use isthmus_api::stats::RateDetails;

use super::track::{Point, RATE_MS, Ranges};

/// How long points are kept.
pub(crate) const KEPT_MS: u64 = 600_000;

/// The usual distance between points, and the time over which rates are measured.
pub(crate) const STEP_MS: u64 = 5_000;

/// The least distance between points, apart from the latest.
const FINE_MS: u64 = 900;

/// The points that all active objects of one kind share.
const POINTS_SHARED: usize = 200_000;

/// How many points an object may have.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room(usize);

impl Room {
    pub(super) fn shared_by(objects: usize) -> Room {
        Room((POINTS_SHARED / objects.max(1)).clamp(4, 250))
    }

    /// So many of the latest points are not thinned out.
    fn fine(self) -> usize {
        if self.0 >= 32 { 7 } else { 2 }
    }

    /// The distance that older points are thinned out to. In the worst case they keep half of it.
    fn step_ms(self) -> u64 {
        (2 * KEPT_MS / (self.0 - self.fine()) as u64).max(STEP_MS) + 500
    }
}

/// Before the first point and after the last one, the values did not change.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recent<const N: usize> {
    points: VecDeque<Point<N>>,
    /// Nothing is known of the time before this.
    since_ms: u64,
}

impl<const N: usize> Recent<N> {
    pub(super) fn since(since_ms: u64) -> Recent<N> {
        Recent { points: VecDeque::new(), since_ms }
    }

    /// When the values last changed; 0 if that is longer ago than points are kept.
    pub(super) fn changed_ms(&self) -> u64 {
        self.points.back().map_or(0, |last| last.at_ms)
    }

    /// Adds a change. `before` has the old values, and the last time at which they were seen.
    pub(super) fn add(&mut self, before: Point<N>, now: Point<N>, room: Room) {
        if self.points.back().is_none_or(|last| before.at_ms >= last.at_ms + FINE_MS) {
            self.points.push_back(before);
        }
        // The wall clock may go back.
        let now = Point { at_ms: now.at_ms.max(self.changed_ms() + 1), ..now };
        let len = self.points.len();
        if len >= 2 && self.points[len - 1].at_ms - self.points[len - 2].at_ms < FINE_MS {
            self.points.pop_back();
        }
        if let Some(at) = self.points.len().checked_sub(room.fine()).filter(|at| *at > 0)
            && self.points[at + 1].at_ms - self.points[at - 1].at_ms <= room.step_ms()
        {
            self.points.remove(at);
        }
        while self.points.get(1).is_some_and(|second| second.at_ms + KEPT_MS <= now.at_ms) {
            self.points.pop_front();
        }
        self.thin_out(room.0 - 1);
        self.points.push_back(now);
    }

    fn thin_out(&mut self, max: usize) {
        if let Some(excess) = self.points.len().checked_sub(max) {
            self.points.drain(1..1 + excess);
        }
    }

    /// Frees what is too old or has no room. Returns whether any point is left.
    pub(super) fn sweep(&mut self, now_ms: u64, room: Room) -> bool {
        if self.changed_ms() + KEPT_MS < now_ms {
            self.points = VecDeque::new();
        }
        self.thin_out(room.0);
        self.points.shrink_to(room.0);
        !self.points.is_empty()
    }

    /// The points on either side of a time; the same one twice outside of their range.
    fn around(&self, at_ms: u64) -> Option<(&Point<N>, &Point<N>)> {
        let behind = self.points.partition_point(|point| point.at_ms <= at_ms);
        let before = self.points.get(behind.saturating_sub(1))?;
        Some((before, self.points.get(behind).unwrap_or(before)))
    }

    /// The change of a value per second, over the last seconds before `now_ms`.
    pub(crate) fn rate(&self, series: usize, is_count: bool, now_ms: u64) -> f64 {
        let Some(last) = self.points.back().filter(|last| now_ms <= last.at_ms + RATE_MS) else {
            return 0.0;
        };
        // What has happened since the last reading is not known yet.
        let end = if now_ms <= last.at_ms + 1_500 { last.at_ms } else { now_ms };
        let start = end.saturating_sub(STEP_MS).max(self.since_ms).min(end.saturating_sub(1_000));
        let Some((before, after)) = self.around(start) else { return 0.0 };
        let seconds = start.saturating_sub(before.at_ms) as f64 / 1000.0;
        let then = before.values[series] as f64 + after.rate(before, series, false) * seconds;
        let rate = (last.values[series] as f64 - then) * 1000.0 / (end - start).max(1) as f64;
        // Counts restart with each leader.
        if is_count { rate.max(0.0) } else { rate }
    }

    /// RabbitMQ's details of a value. `now` has the latest values.
    pub(crate) fn details(
        &self,
        now: &Point<N>,
        (series, is_count): (usize, bool),
        ranges: &Ranges,
    ) -> RateDetails {
        let oldest = self.since_ms.max(now.at_ms.saturating_sub(KEPT_MS + STEP_MS));
        let value_at = |at_ms| {
            let point = self.around(at_ms).map_or(now, |(before, _)| before);
            (at_ms >= oldest).then_some(point.values[series])
        };
        ranges.details(is_count, self.rate(series, is_count, now.at_ms), now.at_ms, value_at)
    }

    /// The points from `from_ms` up to `now`. Idle times get one for every [`STEP_MS`].
    pub(crate) fn points(&self, now: Point<N>, from_ms: u64) -> Vec<Point<N>> {
        let from_ms = from_ms.max(self.since_ms).max(now.at_ms.saturating_sub(KEPT_MS));
        let last = (now.at_ms >= self.changed_ms() + FINE_MS).then_some(&now);
        let (mut all, mut before) = (Vec::new(), None::<&Point<N>>);
        for point in self.points.iter().chain(last) {
            if before.is_none_or(|before| before.values == point.values) {
                let first = before.map_or(0, |before| before.at_ms + 1).max(from_ms);
                let steps = first.div_ceil(STEP_MS)..point.at_ms.div_ceil(STEP_MS);
                all.extend(steps.map(|step| Point { at_ms: step * STEP_MS, ..*point }));
            }
            all.extend(Some(*point).filter(|point| point.at_ms >= from_ms));
            before = Some(point);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 1_700_000_000_000;

    fn point(ms: u64, value: u64) -> Point<1> {
        Point { at_ms: START_MS + ms, values: [value] }
    }

    /// A count that grows by 1 every 10 ms, and is read every `period_ms`.
    fn busy(until_ms: u64, period_ms: u64, room: Room) -> Recent<1> {
        let mut recent = Recent::since(START_MS);
        for ms in (1..=until_ms / period_ms).map(|n| n * period_ms) {
            recent.add(point(ms - period_ms, (ms - period_ms) / 10), point(ms, ms / 10), room);
        }
        recent
    }

    #[test]
    fn rate_and_size_do_not_depend_on_how_often_it_is_read() {
        for (period_ms, objects) in [(20, 1), (1_000, 1), (1_000, 10_000), (10_000, 100_000)] {
            let room = Room::shared_by(objects);
            let recent = busy(1_800_000, period_ms, room);
            let rate = recent.rate(0, true, START_MS + 1_800_000);
            assert!((rate - 100.0).abs() < 0.01, "{rate} at {period_ms} ms");
            assert!(recent.points.len() <= room.0, "{} points", recent.points.len());
            assert!(recent.points[0].at_ms <= START_MS + 1_800_000 - KEPT_MS);
        }
    }

    #[test]
    fn an_idle_object_keeps_no_points_and_has_a_flat_history() {
        let room = Room::shared_by(1);
        let mut recent = busy(10_000, 1_000, room);
        assert_eq!(recent.rate(0, true, START_MS + 16_000), 0.0);
        assert!(recent.sweep(START_MS + 600_000, room));
        assert!(!recent.sweep(START_MS + 700_000, room));
        assert_eq!(recent.points.capacity(), 0);
        let points = recent.points(point(700_000, 1_000), 0);
        assert_eq!(points.len(), 121);
        assert!(points.iter().all(|point| point.values == [1_000]));
    }

    #[test]
    fn a_burst_is_not_spread_over_the_idle_time_before_it() {
        let room = Room::shared_by(1);
        let mut recent = busy(10_000, 1_000, room);
        recent.add(point(99_000, 1_000), point(100_000, 1_500), room);
        assert_eq!(recent.rate(0, true, START_MS + 100_000), 100.0);
        let points = recent.points(point(100_000, 1_500), START_MS + 90_000);
        let idle = [90_000, 95_000, 99_000].map(|ms| point(ms, 1_000));
        assert_eq!(points, [&idle[..], &[point(100_000, 1_500)]].concat());
    }
}
