//! How far one partition has been read, and the event time that it has reached.

use std::time::Duration;

use isthmus_query_protocol::{self as protocol, Delay, PUNCTUAL_MS, Upstream};
use serde::{Deserialize, Serialize};

use super::Watermarks;
use super::jumps::{Jumps, Keys, Reading};

/// A partition that is behind counts as catching up whenever it has gained this much.
const CATCH_UP_MS: i64 = 60_000;

/// A partition is never idle while the query that writes to it is further behind.
const UPSTREAM_LAG_MS: i64 = 5_000;

/// How much later than another query's results the punctual ones for the same input can arrive.
const SHARED_WAIT_MS: u64 = PUNCTUAL_MS + 1_000;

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
    fn take_due(&mut self, now: i64) -> i64 {
        let due = self.0.filter(|(first, _)| *first <= now);
        self.0.take_if(|(_, last)| *last <= now);
        due.map_or(i64::MIN, |(_, last)| last.min(now))
    }
}

/// Consecutive records whose event times are behind those of the other partitions.
#[derive(Clone, Copy, Deserialize, Serialize)]
struct Behind {
    /// The arrivals of the first and the last.
    since: i64,
    until: i64,
    /// How old the first was when it arrived.
    age: i64,
}

/// Where the newest of some records is, compared with the rest of the table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    Current,
    /// It is behind the watermark, or stands still while the others advance.
    Behind,
    /// So far behind that its clock is probably not set.
    FarBehind,
}

#[derive(Clone, Default, Deserialize, Serialize)]
pub struct Partition {
    /// The latest times of its records.
    pub newest: Watermarks,
    /// The key of the record with the latest event time, to explain late records.
    #[serde(default)]
    pub newest_key: String,
    #[serde(default)]
    pub future: FutureTimes,
    #[serde(default, skip_serializing_if = "Jumps::is_empty")]
    pub jumps: Jumps,
    #[serde(default)]
    keys: Keys,
    /// The arrival and the latest event time of an upstream query's commit that is read in part. Its
    /// results can be in any order, so their times count only after the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    commit: Option<(i64, i64)>,
    /// The same for complete commits that wait for the other queries that write to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    held: Option<(i64, i64)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    behind: Option<Behind>,
    pub last_arrival: Option<i64>,
    /// Where a bounded input stops reading it.
    pub bound: Option<u64>,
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
    pub is_idle: bool,
    #[serde(skip)]
    pub waits_for_parents: bool,
    #[serde(skip)]
    pub upstream: Option<Upstream>,
    /// Not stored, so that publishers have time to reconnect after an outage of the broker.
    #[serde(skip)]
    quiet_since: Option<i64>,
    /// An event time that it has reached without a record: that of its next one, or of its peers.
    #[serde(skip)]
    pub reached: Option<i64>,
    /// The arrival and event time of its peers, which count once its upstream query is that far.
    #[serde(skip)]
    following: Option<(i64, i64)>,
    /// See [`Partition::complete_ms`].
    #[serde(skip)]
    upstream_read_ms: Option<i64>,
}

impl Partition {
    /// Takes the broker's description. Returns how many records were missed.
    pub fn describe(&mut self, new: &protocol::Partition, now: i64) -> u64 {
        let skipped = new.first.saturating_sub(self.position);
        let missed = skipped.min(self.allowance().unwrap_or(u64::MAX));
        self.position += skipped;
        (self.end, self.is_closed) = (new.end, new.is_closed);
        self.name.clone_from(&new.name);
        self.upstream.clone_from(&new.upstream);
        self.waits_for_parents = new.waits_for_parents;
        self.start_quiet(now);
        missed
    }

    /// How many more records may be read, if the input is bounded.
    pub fn allowance(&self) -> Option<u64> {
        self.bound.map(|bound| bound.saturating_sub(self.position))
    }

    pub fn has_backlog(&self) -> bool {
        self.position < self.end && self.allowance() != Some(0)
    }

    pub fn has_readable_backlog(&self) -> bool {
        self.has_backlog() && !self.waits_for_parents
    }

    /// Whether it, or a child shard, may already have records from `offset` on.
    pub fn continues_at(&self, offset: u64) -> bool {
        self.bound.is_none_or(|bound| offset < bound) && offset < self.end || self.is_closed
    }

    pub fn is_finished(&self) -> bool {
        self.allowance() == Some(0) || (self.is_closed && self.position >= self.end)
    }

    /// The event time that it has reached.
    pub fn time(&self) -> i64 {
        self.newest.event.max(self.reached.unwrap_or(i64::MIN))
    }

    /// How far its upstream query is, unless that has caught up.
    pub fn upstream_ms(&self) -> Option<i64> {
        self.upstream.as_ref()?.complete_ms.map(|ms| ms as i64)
    }

    /// The delays of its upstream queries, if it has several.
    fn delays(&self) -> Option<&[Delay]> {
        self.upstream.as_ref()?.delays.as_deref()
    }

    pub fn has_several_writers(&self) -> bool {
        self.delays().is_some()
    }

    /// Whether results that were due at `arrival` can still arrive after `now`.
    fn awaits_writers(&self, arrival: i64, now: i64) -> bool {
        let (arrival, now) = (arrival as u64, (now as u64).saturating_sub(SHARED_WAIT_MS));
        let covers = |it: &Delay| it.from_ms <= arrival && it.until_ms.is_none_or(|ms| now <= ms);
        self.delays().is_some_and(|delays| now <= arrival || delays.iter().any(covers))
    }

    /// Its latest event time, even if that waits for one of several upstream queries.
    pub fn latest_time(&self) -> i64 {
        let Some((_, held)) = self.held.filter(|_| self.upstream_ms().is_some()) else {
            return self.newest.event;
        };
        self.commit.map_or(held, |(_, time)| time.max(held)).max(self.newest.event)
    }

    /// All its records that entered the pipeline before this time have been read.
    pub fn complete_ms(&self) -> Option<i64> {
        if self.upstream.is_some() { self.upstream_read_ms } else { Some(self.newest.arrival) }
    }

    pub fn is_open(&self) -> bool {
        !self.waits_for_parents && !self.is_finished()
    }

    pub fn holds_watermark(&self) -> bool {
        self.is_open() && (!self.is_idle || self.upstream_ms().is_some())
    }

    /// An idle partition may be waiting for results, so it follows its peers only as far as its
    /// upstream query has got. `peers` are their latest arrival and their event time.
    pub fn follow(&mut self, peers: (i64, i64)) {
        let Some(complete) = self.upstream_ms().filter(|_| self.is_idle) else {
            self.following = None;
            return;
        };
        let (mut known, mut waiting) = (self.following.into_iter().chain([peers]), None);
        while waiting.is_none()
            && let Some((arrival, time)) = known.next()
        {
            if arrival <= complete {
                self.reached = self.reached.max(Some(time));
            } else {
                waiting = Some((arrival, time));
            }
        }
        self.following = waiting;
    }

    /// The part of a record's event time that counts at once.
    pub fn admit(&mut self, reading: Reading<'_>, is_live: bool, tolerance: i64) -> i64 {
        self.keys.add(reading.key);
        // Without keys, publishers cannot be told apart.
        if (is_live && self.jumps.is_empty()) || reading.key.is_empty() || self.upstream.is_some() {
            return reading.time;
        }
        self.jumps.admit(reading, self.newest.event, tolerance)
    }

    /// The latest time of the upstream commits that count at `now`. The last may be `is_complete`.
    fn take_committed(&mut self, now: i64, is_complete: bool) -> i64 {
        let mut time = i64::MIN;
        loop {
            if self.held.is_none() {
                self.held = self.commit.take_if(|(arrival, _)| is_complete || *arrival != now);
            }
            match self.held {
                Some((arrival, held)) if !self.awaits_writers(arrival, now) => {
                    (time, self.held) = (time.max(held), None);
                }
                _ => return time,
            }
        }
    }

    fn advance_to(&mut self, time: i64) -> bool {
        let is_latest = time > self.newest.event;
        self.newest.event = self.newest.event.max(time);
        is_latest
    }

    /// Notes a record's event time. Returns whether it is now the latest.
    pub fn note_time(&mut self, time: i64, arrival: i64) -> bool {
        if self.upstream.is_some() {
            self.commit = Some((arrival, self.commit.map_or(time, |(_, last)| last.max(time))));
            return false;
        }
        self.advance_to(time)
    }

    /// Counts the event times that were waiting for `now`. Returns whether one is now the latest.
    pub fn release_times(&mut self, now: i64) -> bool {
        let due = self.future.take_due(now).max(self.take_committed(now, false));
        self.advance_to(due)
    }

    /// Notes readable records, by their first and last arrival and their latest event time. Others do
    /// not count, so that a shard with one faulty publisher still becomes idle.
    pub fn note_activity(&mut self, (first, last): (i64, i64), time: i64, standing: Standing) {
        let age = last - time;
        let earlier = self.behind.filter(|it| it.age - age < CATCH_UP_MS);
        let behind =
            Behind { until: last, ..earlier.unwrap_or(Behind { since: first, until: last, age }) };
        self.behind = (standing != Standing::Current).then_some(behind);
        if standing != Standing::FarBehind || earlier.is_none() {
            (self.last_arrival, self.quiet_since) = (self.last_arrival.max(Some(last)), None);
        }
    }

    pub fn start_quiet(&mut self, since: i64) {
        self.quiet_since = Some(self.quiet_since.map_or(since, |earlier| earlier.min(since)));
    }

    pub fn is_quiet_for(&self, timeout: Option<Duration>, now: i64) -> bool {
        let both = self.quiet_since.zip(timeout).filter(|_| !self.has_backlog());
        both.is_some_and(|(since, timeout)| now - since >= timeout.as_millis() as i64)
    }

    /// It is idle if it has been quiet, or behind without catching up, for `timeout`.
    pub fn update_idle(&mut self, timeout: Option<Duration>, now: i64) {
        let both = self.behind.zip(timeout).filter(|_| !self.has_backlog());
        let is_stuck = both.is_some_and(|(it, max)| it.until - it.since >= max.as_millis() as i64);
        let is_delayed = self.upstream_ms().is_some_and(|ms| now - ms > UPSTREAM_LAG_MS);
        self.is_idle = (is_stuck || self.is_quiet_for(timeout, now)) && !is_delayed;
    }

    /// It has no backlog, so all records that arrived before `now` have been read.
    pub fn catch_up(&mut self, now: i64) {
        self.newest.arrival = self.newest.arrival.max(now);
        self.upstream_read_ms = Some(self.upstream_ms().map_or(now, |ms| ms.min(now)));
        // A commit arrives whole.
        let due = self.future.take_due(now).max(self.take_committed(now, true));
        if self.advance_to(due) {
            self.newest_key.clear();
        }
        // A single publisher has nobody to wait for.
        let jump = self.jumps.take_due(if let Keys::Several = self.keys { now } else { i64::MAX });
        if let Some((_, key)) = jump.filter(|(time, _)| self.advance_to(*time)) {
            self.newest_key = key;
        }
    }
}
