//! Keeps one key from moving a partition's event time far ahead of the others.
//!
//! In a backlog, the times of a fast clock are not in the future. They only jump ahead of the
//! neighbouring records, so a jump counts once another key confirms it, or none contradicts it.

use serde::{Deserialize, Serialize};

/// How long a jump waits for the records of other keys.
const WAIT_MS: i64 = 1_000;

/// How long it waits after each sign that other keys are still catching up with it.
const CONTRADICTED_WAIT_MS: i64 = 60_000;

/// A key that sends so many records in a row is alone. This limits the state of an import.
const RUN_MAX: u32 = 256;

/// A record, as far as it can move the event time.
#[derive(Clone, Copy)]
pub struct Reading<'a> {
    pub key: &'a str,
    pub time: i64,
    pub arrival: i64,
}

/// The latest event time of a key that is ahead of all others.
#[derive(Clone, Deserialize, Serialize)]
struct Jump {
    key: String,
    time: i64,
    /// The arrival time from which it counts.
    due: i64,
    /// The key's records since another key last advanced.
    run: u32,
    /// How old the last contradicting record was. A slow clock stays as old, and a backlog does not.
    age: Option<i64>,
}

/// The keys that a partition has had.
#[derive(Clone, Default, Deserialize, Serialize)]
pub enum Keys {
    #[default]
    None,
    One(String),
    Several,
}

impl Keys {
    pub fn add(&mut self, key: &str) {
        match self {
            Keys::None => *self = Keys::One(key.to_owned()),
            Keys::One(only) if only != key => *self = Keys::Several,
            _ => {}
        }
    }
}

#[derive(Clone, Default, Deserialize, Serialize)]
pub struct Jumps(Option<Jump>);

impl Jumps {
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Whether other keys have shown that `key` is ahead.
    pub fn is_contradicted(&self, key: &str) -> bool {
        self.0.as_ref().is_some_and(|jump| jump.age.is_some() && jump.key == key)
    }

    /// The time and key of a jump that counts at `now`.
    pub fn take_due(&mut self, now: i64) -> Option<(i64, String)> {
        let jump = self.0.take_if(|jump| now >= jump.due || jump.run >= RUN_MAX)?;
        Some((jump.time, jump.key))
    }

    /// The same before a record. A key's own earlier times do not contradict it: they are late.
    pub fn take_before(&mut self, next: Reading<'_>) -> Option<(i64, String)> {
        let jump = self.0.as_ref()?;
        let goes_back = jump.age.is_none() && next.time < jump.time && jump.key == next.key;
        self.take_due(if goes_back { i64::MAX } else { next.arrival })
    }

    /// The event time that counts for a record, in a partition that has reached `newest`.
    pub fn admit(&mut self, reading: Reading<'_>, newest: i64, tolerance: i64) -> i64 {
        let Reading { key, time, arrival } = reading;
        let is_step = time <= newest.saturating_add(tolerance);
        let new = || Jump { key: key.to_owned(), time, due: arrival + WAIT_MS, run: 1, age: None };
        let Some(jump) = &mut self.0 else {
            self.0 = (!is_step).then(new);
            return if is_step { time } else { newest };
        };
        if jump.key == key {
            if is_step {
                return time;
            }
            (jump.time, jump.run) = (jump.time.max(time), jump.run + 1);
            return newest;
        }
        if time.saturating_add(tolerance) >= jump.time {
            let confirmed = jump.time;
            self.0 = (time > confirmed.saturating_add(tolerance)).then(new);
            return if self.0.is_some() { confirmed } else { confirmed.max(time) };
        }
        if time > newest {
            let age = arrival.saturating_sub(time);
            if jump.age.is_none_or(|before| age.saturating_add(tolerance) < before) {
                (jump.age, jump.due) = (Some(age), arrival + CONTRADICTED_WAIT_MS);
            }
            jump.run = 0;
        }
        time
    }
}
