//! How far each partition of an input has been read, and the watermarks that follow from that.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use isthmus_query_protocol as protocol;
use serde::{Deserialize, Serialize};

use super::Watermarks;
use crate::plan::options::Options;

#[derive(Clone, Deserialize, Serialize)]
pub struct Partition {
    /// The latest times of its records.
    pub newest: Watermarks,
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
    #[serde(skip)]
    quiet_since: Option<Instant>,
}

impl Default for Partition {
    fn default() -> Partition {
        Partition {
            newest: Watermarks::NONE,
            bound: None,
            name: String::new(),
            position: 0,
            end: 0,
            is_closed: false,
            is_idle: false,
            is_flowing: false,
            is_paused: false,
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

    fn is_finished(&self) -> bool {
        self.allowance() == Some(0) || (self.is_closed && self.position >= self.end)
    }

    fn holds_watermark(&self) -> bool {
        !self.is_idle && !self.is_finished()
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
    is_bounded: bool,
    idle_timeout: Option<Duration>,
}

impl Progress {
    pub fn new(options: &Options, delay: i64) -> Progress {
        let Options { is_bounded, idle_timeout, .. } = *options;
        let (watermarks, partitions) = (Watermarks::NONE, BTreeMap::new());
        Progress { watermarks, partitions, delay, is_bounded, idle_timeout }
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
    pub fn describe(&mut self, described: &[&protocol::Partition], now: Instant) -> u64 {
        let mut old = std::mem::take(&mut self.partitions);
        let is_first = old.values().all(|partition| partition.bound.is_none());
        let mut missed = 0;
        for new in described {
            let known = old.remove(&new.id);
            let mut partition = known.unwrap_or_default();
            if self.is_bounded {
                partition.bound.get_or_insert(if is_first { new.end } else { 0 });
            }
            let skipped = new.first.saturating_sub(partition.position);
            missed += skipped.min(partition.allowance().unwrap_or(u64::MAX));
            partition.position += skipped;
            (partition.end, partition.is_closed) = (new.end, new.is_closed);
            partition.name.clone_from(&new.name);
            partition.is_flowing = new.count > 0 || (partition.is_paused && partition.is_flowing);
            if partition.has_backlog() || new.count > 0 {
                partition.quiet_since = None;
            }
            let quiet = now - *partition.quiet_since.get_or_insert(now);
            partition.is_idle = self.idle_timeout.is_some_and(|timeout| quiet >= timeout);
            self.partitions.insert(new.id.clone(), partition);
        }
        missed
    }

    /// Partitions without a backlog get no record that arrived before `now_ms`.
    pub fn catch_up(&mut self, now_ms: u64) {
        for partition in self.partitions.values_mut().filter(|it| !it.has_backlog()) {
            partition.newest.arrival = partition.newest.arrival.max(now_ms as i64);
        }
        self.update();
    }

    pub fn is_finished(&self) -> bool {
        self.is_bounded && self.partitions.values().all(Partition::is_finished)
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

    /// The event time of the partition with a backlog that is furthest behind.
    pub fn slowest(&self) -> Option<i64> {
        let flowing = self.partitions.values().filter(|it| it.is_flowing && it.has_backlog());
        flowing.map(|partition| partition.newest.event).min()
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
        let arrival = all.filter(|it| !it.is_finished()).map(|it| it.newest.arrival).min();
        self.watermarks.event = self.watermarks.event.max(event.unwrap_or(i64::MIN));
        self.watermarks.arrival = self.watermarks.arrival.max(arrival.unwrap_or(i64::MIN));
    }
}
