//! The partitions of an input, and the watermarks that follow from them.

use std::collections::BTreeMap;

use isthmus_query_protocol as protocol;
use serde::{Deserialize, Serialize};

use super::Watermarks;
use super::clocks::Clocks;
use super::partition::{FutureTimes, Partition, Standing};
use crate::plan::options::Options;

/// Event times this recent are live traffic.
const LIVE_MS: i64 = 60_000;

/// More than any mistaken time zone.
const FAR_BEHIND_MS: i64 = 86_400_000;

/// What a checkpoint has of an input.
#[derive(Clone, Deserialize, Serialize)]
pub struct Saved {
    watermarks: Watermarks,
    partitions: BTreeMap<String, Partition>,
    #[serde(default)]
    clocks: Clocks,
}

pub struct Progress {
    /// They never go back.
    pub watermarks: Watermarks,
    pub partitions: BTreeMap<String, Partition>,
    pub clocks: Clocks,
    pub delay: i64,
    options: Options,
    /// The broker's time at the last read.
    now: i64,
}

impl Progress {
    pub fn new(options: &Options, delay: i64) -> Progress {
        let (watermarks, partitions, clocks) = Default::default();
        Progress { watermarks, partitions, clocks, delay, options: options.clone(), now: 0 }
    }

    pub fn save(&self) -> Saved {
        let (partitions, clocks) = (self.partitions.clone(), self.clocks.clone());
        Saved { watermarks: self.watermarks, partitions, clocks }
    }

    pub fn load(&mut self, saved: Saved) {
        Saved { watermarks: self.watermarks, partitions: self.partitions, clocks: self.clocks } =
            saved;
    }

    pub fn partition(&mut self, id: &str) -> &mut Partition {
        self.partitions.entry(id.to_owned()).or_default()
    }

    /// Takes the broker's description of all partitions. Returns how many records were missed.
    pub fn describe(&mut self, described: &[&protocol::Partition], now_ms: u64) -> u64 {
        self.now = now_ms as i64;
        let mut old = std::mem::take(&mut self.partitions);
        let is_first = old.values().all(|partition| partition.bound.is_none());
        let mut missed = 0;
        for new in described {
            let mut partition = old.remove(&new.id).unwrap_or_default();
            if self.options.is_bounded {
                partition.bound.get_or_insert(if is_first { new.end } else { 0 });
            }
            missed += partition.describe(new, self.now);
            partition.update_idle(self.options.idle_timeout, self.now);
            self.partitions.insert(new.id.clone(), partition);
        }
        missed
    }

    /// A partition has been read up to `position`, whose predecessor arrived at `arrival_ms`.
    pub fn note_read(&mut self, id: &str, position: u64, arrival_ms: u64) {
        let partition = self.partition(id);
        (partition.position, partition.reached) = (position, None);
        partition.newest.arrival = partition.newest.arrival.max(arrival_ms as i64);
        if partition.is_finished() {
            partition.catch_up(arrival_ms as i64);
            // Any waiting shard may be its child, and must now hold the watermark back.
            self.partitions.values_mut().for_each(|partition| partition.waits_for_parents = false);
        }
        self.update();
    }

    /// Beside correct clocks, the times of fast ones never become due.
    pub fn forget_future(&mut self) {
        self.partitions.values_mut().for_each(|it| it.future = FutureTimes::default());
    }

    /// Classifies the latest `time` of a partition's new records. It had reached `before`.
    pub fn standing(&self, time: i64, before: i64) -> Standing {
        let newest = self.partitions.values().map(|it| it.newest.event).max().unwrap_or(time);
        let is_frozen = time <= before && newest > time + self.delay;
        if newest > time + FAR_BEHIND_MS {
            Standing::FarBehind
        } else if time < self.watermarks.event || is_frozen {
            Standing::Behind
        } else {
            Standing::Current
        }
    }

    /// Counts idle timeouts from the arrival of a record that waits for them, so that an old backlog
    /// does not wait at all, and a restart does not reset them.
    pub fn backdate_quiet(&mut self, arrival: i64) {
        for partition in self.partitions.values_mut().filter(|it| !it.has_backlog()) {
            partition.start_quiet(partition.last_arrival.map_or(arrival, |last| last.max(arrival)));
        }
    }

    /// Partitions without a backlog get no record that arrived before the last read.
    pub fn catch_up(&mut self) {
        for partition in self.partitions.values_mut().filter(|it| !it.has_backlog()) {
            partition.catch_up(self.now);
            partition.update_idle(self.options.idle_timeout, self.now);
        }
        self.update();
    }

    pub fn is_finished(&self) -> bool {
        self.options.is_bounded && self.partitions.values().all(Partition::is_finished)
    }

    /// Whether nothing that it could still read holds its watermark back.
    pub fn is_idle(&self) -> bool {
        !self.partitions.values().any(Partition::holds_watermark)
    }

    pub fn is_live(&self, time: i64) -> bool {
        time >= self.now - LIVE_MS
    }

    fn event_watermark(&self, partition: &Partition) -> i64 {
        partition.time().saturating_sub(self.delay)
    }

    /// How far the partitions other than `id` let the event-time watermark advance.
    pub fn least_of_others(&self, id: &str) -> i64 {
        let others = self.partitions.iter().filter(|it| it.0 != id && it.1.holds_watermark());
        others.map(|(_, partition)| self.event_watermark(partition)).min().unwrap_or(i64::MAX)
    }

    /// The event time of the partition with a backlog that is furthest behind.
    pub fn slowest(&self) -> Option<i64> {
        self.partitions.values().filter(|it| it.has_readable_backlog()).map(Partition::time).min()
    }

    /// The lowest event time of the partitions that hold the watermark back and have nothing to read.
    pub fn slowest_quiet(&self) -> Option<i64> {
        let quiet = self.partitions.values().filter(|it| it.holds_watermark() && !it.has_backlog());
        quiet.map(Partition::time).min()
    }

    /// After the quiet timeout, event time continues from the last record at the speed of the clock.
    /// A jump to the current time would make the rest of an interrupted import late.
    pub fn quiet_watermark(&self) -> Option<i64> {
        let (all, timeout) = (self.partitions.values(), Some(self.options.quiet_timeout?));
        let now = all.clone().filter_map(Partition::upstream_ms).fold(self.now, i64::min);
        if !all.clone().all(|it| it.is_quiet_for(timeout, now)) {
            return None;
        }
        let newest = all.clone().map(|it| it.newest.event).max().filter(|it| *it > i64::MIN)?;
        let time = newest + (now - all.filter_map(|it| it.last_arrival).max()?);
        Some(if self.options.defers_future() { time.min(now) } else { time } - self.delay)
    }

    pub fn update(&mut self) {
        if self.is_finished() {
            self.watermarks = Watermarks { event: i64::MAX, arrival: i64::MAX };
            return;
        }
        let all = self.partitions.values();
        let holding = all.clone().filter(|partition| partition.holds_watermark());
        let least = holding.map(|partition| self.event_watermark(partition)).min();
        let event = least.or_else(|| all.clone().map(|it| self.event_watermark(it)).max());
        let event = event.max(self.quiet_watermark());
        let arrival = all.filter(|it| it.is_open()).map(|it| it.newest.arrival).min();
        self.watermarks.event = self.watermarks.event.max(event.unwrap_or(i64::MIN));
        self.watermarks.arrival = self.watermarks.arrival.max(arrival.unwrap_or(i64::MIN));
    }
}
