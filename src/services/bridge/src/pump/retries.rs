//! Messages that the destination has failed with a server error, or has throttled.
//!
//! They are never blamed, so isolation does not see them. Such errors may hit only one group or
//! shard. Each lane therefore has its own back-off, and stays closed meanwhile. The whole pump
//! pauses only if many lanes fail and none succeeds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::Pump;
use crate::backoff::{self, Backoff};
use crate::definition::Order;
use crate::end::Failure;
use crate::lanes::Closed;
use crate::message::Message;
use crate::meter::State;

/// Up to this many failing lanes are no outage. Without an order, each message is a lane.
const FEW: usize = 10;

/// After this many failures, a message is reported even while others pass.
const BLOCKED_AFTER: u32 = 5;

/// Retries that are due within one step share their requests.
const STEP: Duration = Duration::from_millis(50);

/// An expired message is noticed within this time.
const STEP_MAX: Duration = Duration::from_secs(1);

/// What is known of a message that has failed.
struct Record {
    failure: Failure,
    failures: u32,
    group: Option<String>,
    first_at: Instant,
    last_at: Instant,
}

/// Messages whose pause ends at the same time.
struct Waiting {
    due_at: Instant,
    /// The destination or the definition has asked for a pause until then.
    earliest_at: Instant,
    expires_at: Option<Instant>,
    lanes: usize,
    closed: Closed,
    messages: Vec<Message>,
}

#[derive(Default)]
pub(super) struct Retries {
    /// By their tags.
    records: BTreeMap<u64, Record>,
    blocked: BTreeSet<u64>,
    waiting: Vec<Waiting>,
    accepted_at: Option<Instant>,
    /// When [`Pump::resume_retries`] has work; `None` if nothing waits.
    pub(super) wake_at: Option<Instant>,
}

impl Retries {
    pub(super) fn failures(&self, tag: u64) -> u32 {
        self.records.get(&tag).map_or(0, |record| record.failures)
    }

    /// Counts a failure. Returns whether the destination has accepted others since the last one.
    pub(super) fn record(&mut self, message: &Message, failure: &Failure, now: Instant) -> bool {
        let record = self.records.entry(message.receipt.tag).or_insert_with(|| Record {
            failure: failure.clone(),
            failures: 0,
            group: message.order_key().cloned(),
            first_at: now,
            last_at: now,
        });
        let is_overtaken = self.accepted_at > Some(record.last_at);
        (record.failure, record.last_at) = (failure.clone(), now);
        record.failures = record.failures.saturating_add(1);
        if record.failures >= BLOCKED_AFTER {
            self.blocked.insert(message.receipt.tag);
        }
        is_overtaken
    }

    pub(super) fn accept(&mut self, tag: u64, now: Instant) {
        self.accepted_at = Some(now);
        // What blocked it has probably ended for the others too.
        if self.blocked.contains(&tag) && !self.waiting.is_empty() {
            self.waiting.iter_mut().for_each(|each| each.due_at = each.earliest_at.max(now));
            self.wake_at = Some(now);
        }
        self.forget(tag);
    }

    /// The message will not be sent again.
    pub(super) fn forget(&mut self, tag: u64) {
        self.records.remove(&tag);
        self.blocked.remove(&tag);
    }

    pub(super) fn are_few(&self) -> bool {
        self.waiting.len() <= FEW && self.waiting.iter().map(|it| it.lanes).sum::<usize>() <= FEW
    }

    /// The time until the next retry.
    pub(super) fn next_in(&self, now: Instant) -> Duration {
        self.waiting.iter().map(|each| each.due_at - now).min().unwrap_or_default()
    }
}

impl Pump<'_> {
    /// Takes the messages that have just failed out of their lanes, until their pauses end.
    pub(super) fn defer(&mut self, failed: Vec<Message>, has_failed_whole: bool, now: Instant) {
        let is_ordered = self.lanes.order() != Order::None;
        let mut lanes = BTreeMap::<_, Vec<Message>>::new();
        for message in failed {
            let key = match is_ordered {
                true => (message.order_key().cloned(), 0),
                false => (None, message.receipt.tag),
            };
            lanes.entry(key).or_default().push(message);
        }
        let mut sets = BTreeMap::<_, (usize, Vec<Message>)>::new();
        for mut lane in lanes.into_values() {
            let counts = lane.iter().map(|each| self.retries.failures(each.receipt.tag));
            let failures = counts.max().unwrap_or(1);
            // One message may have failed the others of its requests.
            lane[0].is_suspect |= has_failed_whole && failures > 1;
            let (count, messages) = sets.entry(failures).or_default();
            *count += 1;
            messages.extend(lane);
        }
        let api = self.cx.definition.destination.function.filter(|it| !it.fails_as_whole);
        let retry_delay = api.and_then(|it| it.retry_delay);
        for (failures, (lanes, mut messages)) in sets {
            let failure = &self.retries.records[&messages[0].receipt.tag].failure;
            let mut backoff = Backoff { failures: failures - 1 };
            let pause = backoff.pause(self.cx.env(), failure, Some(backoff::FIRST));
            let earliest_at = now + failure.retry_after.max(retry_delay).unwrap_or_default();
            let due_at = earliest_at + pause;
            let expires_at = messages.iter().filter_map(|each| each.expiry.deadline).min();
            messages.sort_by_key(|each| each.receipt.tag);
            let closed = self.lanes.close(&messages);
            self.retries.waiting.push(Waiting {
                due_at,
                earliest_at,
                expires_at,
                lanes,
                closed,
                messages,
            });
            let wake_at = due_at.min(now + STEP_MAX);
            self.retries.wake_at = Some(self.retries.wake_at.map_or(wake_at, |at| at.min(wake_at)));
        }
    }

    /// Puts the messages whose pause is over back into their lanes.
    pub(super) fn resume_retries(&mut self, now: Instant) {
        if self.retries.wake_at.is_none_or(|at| now < at) {
            return;
        }
        let Retries { waiting, records, wake_at, .. } = &mut self.retries;
        // The pump's pauses are long in an outage, so messages that have not failed go first.
        let mut room = match self.pace.keeps_failing() {
            true => usize::from(
                self.batches == 0 && !self.lanes.is_ready() && now >= self.pace.resume_at,
            ),
            false => usize::MAX,
        };
        let is_resumed = |each: &mut Waiting| {
            let is_due = room > 0 && each.due_at <= now;
            room -= usize::from(is_due);
            is_due || each.expires_at.is_some_and(|at| at <= now)
        };
        for Waiting { closed, messages, .. } in waiting.extract_if(.., is_resumed) {
            self.lanes.finish(closed, messages);
        }
        // Messages also leave the pump when they expire, or go back to their source.
        records.retain(|tag, _| self.held.contains_key(tag));
        let first = waiting.iter().map(|each| each.due_at).min();
        *wake_at = first.map(|at| at.max(self.pace.resume_at).clamp(now + STEP, now + STEP_MAX));
    }

    /// The failure of the oldest message that keeps failing while the destination accepts others.
    pub(super) fn blocked_lane(&mut self) -> Option<Failure> {
        let Retries { records, blocked, accepted_at, .. } = &mut self.retries;
        while blocked.first().is_some_and(|tag| !self.held.contains_key(tag)) {
            blocked.pop_first();
        }
        let record = records.get(blocked.first()?).filter(|it| *accepted_at > Some(it.first_at))?;
        let what = match record.group.as_ref().filter(|_| self.lanes.order() != Order::None) {
            Some(group) => format!("group '{group:.100}' is blocked"),
            None => "some messages keep failing".to_owned(),
        };
        // `Throttled` is no failure while the bridge makes progress.
        Some(Failure { state: State::Retrying, ..record.failure.at(&what) })
    }
}
