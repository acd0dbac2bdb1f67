//! Finds the partition keys with the most records in a shard: the Space-Saving sketch, over samples.

use std::time::Duration;

use isthmus_api::aws::HotKey;
use isthmus_outbound::aws::kpl::UserRecord;
use tokio::time::Instant;

use super::KEY_CHARS_MAX;

/// The keys that are tracked. Every key with more than 1/16 of the samples is among them.
const COUNTERS: usize = 16;

/// The most records of one request to one shard that are looked at.
const SAMPLES_MAX: usize = 8;

/// Unpacking a KPL aggregate costs about as much as storing it, so a shard samples one in this time.
const AGGREGATE_INTERVAL: Duration = Duration::from_millis(100);

/// The most records of that aggregate that are looked at.
const AGGREGATE_SAMPLES_MAX: usize = 128;

const HALF_LIFE: Duration = Duration::from_secs(30);

/// A shard that has had no records for this long has no hot keys.
const STALE_AFTER: Duration = Duration::from_secs(120);

const REPORTED_MAX: usize = 5;
const REPORTED_SHARE_MIN: f64 = 0.05;

struct Counter {
    key: String,
    count: f64,
    /// The part of `count` that was taken over from evicted keys.
    error: f64,
}

/// The sketch of one shard.
pub(super) struct HotKeys {
    counters: Vec<Counter>,
    total: f64,
    halved_at: Instant,
    /// Picks the samples: a fixed stride could coincide with a producer's pattern.
    random: u64,
    /// The aggregates since the last one that was sampled, and when the next is.
    aggregates: usize,
    sample_at: Instant,
}

impl HotKeys {
    pub(super) fn new(now: Instant) -> HotKeys {
        HotKeys {
            counters: Vec::new(),
            total: 0.0,
            halved_at: now,
            random: 0,
            aggregates: 0,
            sample_at: now,
        }
    }

    /// Counts `len` records, whose keys `key_at` returns by index.
    pub(super) fn add<'k>(&mut self, len: usize, key_at: impl Fn(usize) -> &'k str, now: Instant) {
        self.decay(now);
        self.sample(len, SAMPLES_MAX, 1.0, key_at);
    }

    /// Notes `len` aggregates. If one is to be sampled, returns its index, and how many it stands for.
    pub(super) fn pick_aggregate(&mut self, len: usize, now: Instant) -> Option<(usize, usize)> {
        self.aggregates += len;
        (len > 0 && now >= self.sample_at).then(|| {
            self.sample_at = now + AGGREGATE_INTERVAL;
            (self.pick(len), std::mem::take(&mut self.aggregates))
        })
    }

    /// Counts the records of an aggregate that stands for `weight` aggregates.
    pub(super) fn add_aggregate(&mut self, records: &[UserRecord], weight: usize) {
        // Nothing has validated the keys inside.
        self.sample(records.len(), AGGREGATE_SAMPLES_MAX, weight as f64, |at| {
            let key = &records[at].partition_key;
            let start = key[..key.len().min(4 * KEY_CHARS_MAX)].utf8_chunks().next();
            start.map_or("", |chunk| chunk.valid())
        });
    }

    fn sample<'k>(
        &mut self,
        len: usize,
        max: usize,
        weight: f64,
        key_at: impl Fn(usize) -> &'k str,
    ) {
        self.total += weight * len as f64;
        if len <= max {
            return (0..len).for_each(|at| self.count(key_at(at), weight));
        }
        for _ in 0..max {
            let at = self.pick(len);
            self.count(key_at(at), weight * len as f64 / max as f64);
        }
    }

    fn pick(&mut self, len: usize) -> usize {
        // Knuth's linear congruential generator.
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) as usize % len
    }

    fn count(&mut self, key: &str, weight: f64) {
        let counters = &mut self.counters;
        if let Some(known) = counters.iter_mut().find(|counter| counter.key == key) {
            known.count += weight;
        } else if counters.len() < COUNTERS {
            counters.push(Counter { key: key.to_owned(), count: weight, error: 0.0 });
        } else if let Some(least) = counters.iter_mut().min_by(|a, b| a.count.total_cmp(&b.count)) {
            key.clone_into(&mut least.key);
            (least.error, least.count) = (least.count, least.count + weight);
        }
    }

    fn decay(&mut self, now: Instant) {
        let elapsed = now.duration_since(self.halved_at);
        if elapsed < HALF_LIFE {
            return;
        }
        let factor = 0.5_f64.powf(elapsed.div_duration_f64(HALF_LIFE));
        (self.total, self.halved_at) = (self.total * factor, now);
        for counter in &mut self.counters {
            (counter.count, counter.error) = (counter.count * factor, counter.error * factor);
        }
    }

    /// The hottest keys, the hottest first.
    pub(super) fn report(&self, now: Instant) -> Vec<HotKey> {
        if now.duration_since(self.halved_at) >= STALE_AFTER {
            return Vec::new();
        }
        let hot = self.counters.iter().filter_map(|Counter { key, count, error }| {
            let share = ((count - error) / self.total).min(1.0);
            (share >= REPORTED_SHARE_MIN).then(|| HotKey { key: key.clone(), share })
        });
        let mut hot: Vec<_> = hot.collect();
        hot.sort_by(|a, b| b.share.total_cmp(&a.share));
        hot.truncate(REPORTED_MAX);
        hot
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds 100 requests, in which every fourth record has the key `hot` and the others are unique.
    fn add_requests(sketch: &mut HotKeys, hot: &str, now: Instant) {
        for request in 0..100 {
            let key = |at| if at % 4 == 0 { hot.to_owned() } else { format!("{request}-{at}") };
            let keys: Vec<_> = (0..128).map(key).collect();
            sketch.add(keys.len(), |at| &keys[at], now);
        }
    }

    #[test]
    fn a_hot_key_is_found_among_many_and_fades() {
        let start = Instant::now();
        let mut sketch = HotKeys::new(start);
        add_requests(&mut sketch, "old", start);
        let [HotKey { key, share }] = &sketch.report(start)[..] else { panic!("one hot key") };
        assert!(key == "old" && (0.18..0.32).contains(share), "{key} {share}");
        assert_eq!(sketch.counters.len(), COUNTERS);

        let later = start + STALE_AFTER;
        assert_eq!(sketch.report(later), []);
        add_requests(&mut sketch, "new", later);
        let keys: Vec<_> = sketch.report(later).into_iter().map(|hot| hot.key).collect();
        assert_eq!(keys, ["new"]);
    }
}
