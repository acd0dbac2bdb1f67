//! Keeps publishers with fast clocks from moving the watermark past the others.
//!
//! An event time after its arrival reveals such a clock. After an outage its times are no longer in
//! the future, so its key and its lead are remembered.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Differences between clocks below this are noise.
pub const TOLERANCE_MS: i64 = 1_000;

/// A lower lead counts once it has been steady for this long. A backlog never looks steady.
const STEADY_MS: i64 = 60_000;

/// Every commit stores them.
const KEYS_MAX: usize = 64;

/// A key whose event times have been in the future.
#[derive(Clone, Deserialize, Serialize)]
struct FastClock {
    lead: i64,
    /// The lead of its latest records, and the arrival of the first of them.
    recent: (i64, i64),
    last_arrival: i64,
}

#[derive(Clone, Default, Deserialize, Serialize)]
pub struct Clocks {
    fast: BTreeMap<String, FastClock>,
    /// When the first of them was found, and the latest time that any has reported.
    found_at: i64,
    latest: i64,
    /// Whether a slower clock has been seen since. Until then, the fast ones may be right.
    are_mixed: bool,
}

impl Clocks {
    pub fn are_mixed(&self) -> bool {
        self.are_mixed
    }

    /// Learns from a record. `delay` is that of the watermark.
    pub fn observe(&mut self, key: &str, time: i64, arrival: i64, delay: i64) {
        let (lead, tolerance) = (time - arrival, delay.max(TOLERANCE_MS));
        if self.fast.is_empty() {
            if lead <= tolerance {
                return;
            }
            self.found_at = arrival;
        }
        let is_slower =
            lead <= 0 && (self.latest > arrival + tolerance || !self.fast.contains_key(key));
        self.are_mixed |= is_slower && arrival >= self.found_at + TOLERANCE_MS;
        self.latest = self.latest.max(time);
        let Some(clock) = self.fast.get_mut(key) else {
            if lead > tolerance {
                self.add(key, FastClock { lead, recent: (lead, arrival), last_arrival: arrival });
            }
            return;
        };
        (clock.lead, clock.last_arrival) = (clock.lead.max(lead), arrival);
        if (lead - clock.recent.0).abs() > tolerance {
            clock.recent = (lead, arrival);
        } else if arrival - clock.recent.1 >= STEADY_MS {
            clock.lead = clock.recent.0.max(lead);
        }
        if clock.lead <= tolerance {
            self.fast.remove(key);
            self.are_mixed &= !self.fast.is_empty();
        }
    }

    fn add(&mut self, key: &str, clock: FastClock) {
        if self.fast.len() >= KEYS_MAX
            && let Some((oldest, _)) = self.fast.iter().min_by_key(|(_, it)| it.last_arrival)
        {
            self.fast.remove(&oldest.clone());
        }
        self.fast.insert(key.to_owned(), clock);
    }

    /// The time that a correct clock would have reported, as far as that is known.
    pub fn correct(&self, key: &str, time: i64, arrival: i64) -> i64 {
        let clock = if self.are_mixed { self.fast.get(key) } else { None };
        arrival.min(time - clock.map_or(0, |clock| clock.lead))
    }
}
