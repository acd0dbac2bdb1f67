//! How far each partition of an input has been read, and the watermarks that follow from that.

use std::collections::BTreeMap;
use std::time::Duration;

use isthmus_query_protocol as protocol;
use serde::{Deserialize, Serialize};

use super::{Clock, Watermarks};
use crate::plan::options::Options;

/// Event times this recent are live traffic, which never waits for a quiet partition.
const LIVE_MS: i64 = 60_000;

/// The first and last of the event times that the broker's clock has not reached yet.
///
/// Capping them at their arrival instead would let one fast clock make an import of old data late.
#[derive(Clone, Default, Deserialize, Serialize)]
pub struct FutureTimes(Option<(i64, i64)>);

impl FutureTimes {
    pub fn add(&mut self, time: i64) {
        let (first, last) = self.0.unwrap_or((time, time));
        self.0 = Some((first.min(time), last.max(time)));
    }

    /// The event time that counts at `now`; `i64::MIN` if none is due.
    pub fn take_due(&mut self, now: i64) -> i64 {
        let due = self.0.filter(|(first, _)| *first <= now);
        self.0.take_if(|(_, last)| *last <= now);
        due.map_or(i64::MIN, |(_, last)| last.min(now))
    }
}

#[derive(Clone, Deserialize, Serialize)]
pub struct Partition {
    /// The latest times of its records.
    pub newest: Watermarks,
    /// The key of the record with the latest event time, to explain late records.
    #[serde(default)]
    pub newest_key: String,
    #[serde(default)]
    pub future: FutureTimes,
    last_arrival: Option<i64>,
    /// Where a bounded input stops reading it.
    bound: Option<u64>,
    // The broker stores the position, and describes the rest with every read.
    #[serde(skip)]
    pub name: String,
    #[serde(skip)]
    pub position: u64,
    #[serde(skip)]
    end: u64,
    #[serde(skip)]
    is_closed: bool,
    #[serde(skip)]
    is_idle: bool,
    /// The last read that asked for its records got some. A shard may have to wait for its parents.
    #[serde(skip)]
    is_flowing: bool,
    #[serde(skip)]
    pub is_paused: bool,
    /// Its backlog waits for a quiet partition.
    #[serde(skip)]
    pub is_blocked: bool,
    #[serde(skip)]
    waits_for_parents: bool,
    /// Not stored, so that publishers have time to reconnect after an outage of the broker.
    #[serde(skip)]
    quiet_since: Option<i64>,
}

impl Default for Partition {
    fn default() -> Partition {
        Partition {
            newest: Watermarks::NONE,
            newest_key: String::new(),
            future: FutureTimes::default(),
            last_arrival: None,
            bound: None,
            name: String::new(),
            position: 0,
            end: 0,
            is_closed: false,
            is_idle: false,
            is_flowing: false,
            is_paused: false,
            is_blocked: false,
            waits_for_parents: false,
            quiet_since: None,
        }
    }
}

impl Partition {
    /// How many more records may be read, if the input is bounded.
    pub fn allowance(&self) -> Option<u64> {
        self.bound.map(|bound| bound.saturating_sub(self.position))
    }

    pub fn has_backlog(&self) -> bool {
        self.position < self.end && self.allowance() != Some(0)
    }

    pub fn is_finished(&self) -> bool {
        self.allowance() == Some(0) || (self.is_closed && self.position >= self.end)
    }

    fn holds_watermark(&self) -> bool {
        !self.is_idle && !self.waits_for_parents && !self.is_finished()
    }

    /// Only readable records count, so that a shard with one faulty publisher still becomes idle.
    pub fn note_activity(&mut self, arrival: i64) {
        (self.last_arrival, self.quiet_since) = (self.last_arrival.max(Some(arrival)), None);
    }

    fn start_quiet(&mut self, since: i64) {
        self.quiet_since = Some(self.quiet_since.map_or(since, |earlier| earlier.min(since)));
    }

    fn is_quiet_for(&self, timeout: Option<Duration>, now: i64) -> bool {
        let both = self.quiet_since.zip(timeout).filter(|_| !self.has_backlog());
        both.is_some_and(|(since, timeout)| now - since >= timeout.as_millis() as i64)
    }

    /// All records that arrived before `now` have been read.
    pub fn advance_clock(&mut self, now: i64) {
        self.newest.arrival = self.newest.arrival.max(now);
        let due = self.future.take_due(now);
        if due > self.newest.event {
            self.newest.event = due;
            self.newest_key.clear();
        }
    }
}

/// What a checkpoint has of an input.
#[derive(Clone, Deserialize, Serialize)]
pub struct Saved {
    watermarks: Watermarks,
    partitions: BTreeMap<String, Partition>,
}

pub struct Progress {
    /// They never go back.
    pub watermarks: Watermarks,
    pub partitions: BTreeMap<String, Partition>,
    pub delay: i64,
    options: Options,
    /// The broker's time at the last read.
    now: i64,
}

impl Progress {
    pub fn new(options: &Options, delay: i64) -> Progress {
        let (watermarks, partitions) = (Watermarks::NONE, BTreeMap::new());
        Progress { watermarks, partitions, delay, options: options.clone(), now: 0 }
    }

    pub fn save(&self) -> Saved {
        Saved { watermarks: self.watermarks, partitions: self.partitions.clone() }
    }

    pub fn load(&mut self, saved: Saved) {
        Saved { watermarks: self.watermarks, partitions: self.partitions } = saved;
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
            let known = old.remove(&new.id);
            let mut partition = known.unwrap_or_default();
            if self.options.is_bounded {
                partition.bound.get_or_insert(if is_first { new.end } else { 0 });
            }
            let skipped = new.first.saturating_sub(partition.position);
            missed += skipped.min(partition.allowance().unwrap_or(u64::MAX));
            partition.position += skipped;
            (partition.end, partition.is_closed) = (new.end, new.is_closed);
            partition.name.clone_from(&new.name);
            partition.is_flowing = new.count > 0 || (partition.is_paused && partition.is_flowing);
            partition.waits_for_parents = new.waits_for_parents;
            partition.start_quiet(self.now);
            partition.is_idle = partition.is_quiet_for(self.options.idle_timeout, self.now);
            self.partitions.insert(new.id.clone(), partition);
        }
        missed
    }

    /// A shard has ended. Any waiting shard may be its child, and must now hold the watermark back.
    pub fn release_children(&mut self) {
        self.partitions.values_mut().for_each(|partition| partition.waits_for_parents = false);
    }

    /// Counts idle timeouts from the arrival of a record that waits for them, so that an old backlog
    /// does not wait at all, and a restart does not reset them.
    pub fn backdate_quiet(&mut self, arrival: i64) {
        for partition in self.partitions.values_mut().filter(|it| !it.has_backlog()) {
            partition.start_quiet(partition.last_arrival.map_or(arrival, |last| last.max(arrival)));
        }
    }

    /// Partitions without a backlog get no record that arrived before `now_ms`.
    pub fn catch_up(&mut self, now_ms: u64) {
        for partition in self.partitions.values_mut().filter(|it| !it.has_backlog()) {
            partition.advance_clock(now_ms as i64);
            partition.is_idle = partition.is_quiet_for(self.options.idle_timeout, self.now);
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

    fn event_watermark(&self, partition: &Partition) -> i64 {
        partition.newest.event.saturating_sub(self.delay)
    }

    /// How far the partitions other than `id` let the event-time watermark advance.
    pub fn least_of_others(&self, id: &str) -> i64 {
        let others = self.partitions.iter().filter(|it| it.0 != id && it.1.holds_watermark());
        others.map(|(_, partition)| self.event_watermark(partition)).min().unwrap_or(i64::MAX)
    }

    /// Whether the next read will return records without waiting.
    pub fn has_readable_backlog(&self) -> bool {
        self.partitions.values().any(|it| it.is_flowing && it.has_backlog() && !it.is_blocked)
    }

    /// The time of the partition with a backlog that is furthest behind.
    pub fn slowest(&self, clock: Clock) -> Option<i64> {
        let flowing = self.partitions.values().filter(|it| it.is_flowing && it.has_backlog());
        flowing.map(|partition| partition.newest.of(clock)).min()
    }

    /// The lowest event time of the partitions that hold the watermark back and have nothing to read.
    pub fn slowest_quiet(&self) -> Option<i64> {
        let quiet = self.partitions.values().filter(|it| it.holds_watermark() && !it.has_backlog());
        quiet.map(|it| it.newest.event).min().filter(|_| self.options.blocks_backlog)
    }

    /// The event time of a partition, unless it is live.
    pub fn replayed_time(&self, id: &str) -> Option<i64> {
        Some(self.partitions.get(id)?.newest.event).filter(|time| *time < self.now - LIVE_MS)
    }

    /// After the quiet timeout, event time continues from the last record at the speed of the clock.
    /// A jump to the current time would make the rest of an interrupted import late.
    pub fn quiet_watermark(&self) -> Option<i64> {
        let all = self.partitions.values();
        if !all.clone().all(|it| it.is_quiet_for(self.options.quiet_timeout, self.now)) {
            return None;
        }
        let newest = all.clone().map(|it| it.newest.event).max().filter(|it| *it > i64::MIN)?;
        let time = newest + (self.now - all.filter_map(|it| it.last_arrival).max()?);
        Some(if self.options.defers_future { time.min(self.now) } else { time } - self.delay)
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
        let readable = all.filter(|it| !it.is_finished() && !it.waits_for_parents);
        let arrival = readable.map(|it| it.newest.arrival).min();
        self.watermarks.event = self.watermarks.event.max(event.unwrap_or(i64::MIN));
        self.watermarks.arrival = self.watermarks.arrival.max(arrival.unwrap_or(i64::MIN));
    }
}
