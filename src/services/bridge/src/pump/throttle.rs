//! The rate that a definition sets for its destination. Every attempt counts, also a retry.

use std::time::Duration;

use isthmus_rate::{Rate, TokenBucket};
use tokio::time::Instant;

/// The shortest pause after the last token, so that a high rate still fills batches. It is half of
/// what the smallest burst holds.
const PAUSE_MIN: Duration = Duration::from_millis(25);

/// A bridge's token bucket. It outlives connections and workers, so they grant no new burst.
#[derive(Debug)]
pub(crate) struct Throttle {
    since: Instant,
    bucket: Option<TokenBucket>,
    paused_until: Instant,
}

impl Default for Throttle {
    fn default() -> Throttle {
        Throttle { since: Instant::now(), bucket: None, paused_until: Instant::now() }
    }
}

impl Throttle {
    /// A new bucket was empty when this node started the bridge: the last leader may have used it up.
    pub(super) fn set_rate(&mut self, rate: Option<Rate>) {
        self.bucket = rate.map(|rate| {
            let mut bucket = self.bucket.unwrap_or_else(|| {
                let mut empty = TokenBucket::new(rate);
                empty.take(u32::MAX, Duration::ZERO);
                empty
            });
            bucket.set_rate(rate);
            bucket
        });
    }

    /// How many messages may be sent now, or when to ask again.
    pub(super) fn allowance(&self, now: Instant) -> Result<usize, Instant> {
        let Some(bucket) = &self.bucket else { return Ok(usize::MAX) };
        let at = self.paused_until.max(now + bucket.wait(now - self.since));
        if at > now { Err(at) } else { Ok(bucket.available(now - self.since) as usize) }
    }

    pub(super) fn spend(&mut self, count: usize, now: Instant) {
        if let Some(bucket) = &mut self.bucket {
            bucket.take(count as u32, now - self.since);
            if bucket.available(now - self.since) == 0 {
                self.paused_until = now + PAUSE_MIN;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times at which an endless backlog is sent for ten seconds, with timers that fire late.
    fn sent(per_second: f64, burst: Option<u32>) -> Vec<Instant> {
        let mut throttle = Throttle::default();
        throttle.set_rate(Some(Rate::new(per_second, burst).expect("a valid rate")));
        let (mut now, mut times) = (throttle.since, Vec::new());
        while now < throttle.since + Duration::from_secs(10) {
            match throttle.allowance(now) {
                Ok(count) => {
                    throttle.spend(count, now);
                    times.extend(std::iter::repeat_n(now, count));
                }
                Err(at) => now = at + Duration::from_millis(1),
            }
        }
        times
    }

    #[test]
    fn the_rate_is_reached_and_never_exceeded() {
        for (per_second, burst) in [(5.0, None), (90.0, None), (10_000.0, Some(500))] {
            let count = sent(per_second, burst).len() as f64;
            assert!((9.7 * per_second..=10.0 * per_second).contains(&count), "{count}");
        }
    }

    #[test]
    fn another_definition_grants_no_new_burst() {
        let (mut throttle, rate) = (Throttle::default(), Rate::new(1.0, Some(5)).ok());
        throttle.set_rate(rate);
        let now = throttle.since + Duration::from_secs(60);
        assert_eq!(throttle.allowance(now), Ok(5));
        throttle.spend(5, now);
        throttle.set_rate(rate);
        assert_eq!(throttle.allowance(now), Err(now + Duration::from_secs(1)));
    }
}
