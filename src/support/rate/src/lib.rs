//! Rate limits. They read no clock: callers pass the time since any fixed moment.

use std::ops::RangeInclusive;
use std::time::Duration;

/// A number of events per second, and how many may happen at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    interval_ns: u64,
    burst: u32,
}

/// Why a rate is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RateError {
    /// It is outside [`Rate::PER_SECOND`].
    PerSecond,
    /// The burst is above [`Rate::BURST_MAX`], or below a twentieth of the rate. With such a small
    /// burst, timers that fire a millisecond late would keep the rate from being reached.
    Burst,
}

impl Rate {
    /// The supported rates.
    pub const PER_SECOND: RangeInclusive<f64> = 0.001..=1_000_000.0;

    /// The largest burst.
    pub const BURST_MAX: u32 = 1_000_000;

    /// The default burst is a tenth of the rate, rounded up.
    ///
    /// # Errors
    /// If either number is out of range.
    pub fn new(per_second: f64, burst: Option<u32>) -> Result<Rate, RateError> {
        if !Rate::PER_SECOND.contains(&per_second) {
            return Err(RateError::PerSecond);
        }
        let burst = burst.unwrap_or((per_second / 10.0).ceil() as u32);
        if burst > Rate::BURST_MAX || f64::from(burst) < per_second / 20.0 {
            return Err(RateError::Burst);
        }
        Ok(Rate { interval_ns: (1e9 / per_second).ceil() as u64, burst })
    }

    fn capacity_ns(self) -> u64 {
        self.interval_ns * u64::from(self.burst)
    }
}

/// In any period, it gives out at most the rate times that period, plus the burst.
#[derive(Clone, Copy, Debug)]
pub struct TokenBucket {
    rate: Rate,
    /// The tokens that it had at `counted_at`, as the time that it takes to earn them.
    earned_ns: u64,
    counted_at: Duration,
}

impl TokenBucket {
    /// A full bucket.
    pub fn new(rate: Rate) -> TokenBucket {
        TokenBucket { rate, earned_ns: rate.capacity_ns(), counted_at: Duration::ZERO }
    }

    /// Changes the rate. The bucket keeps its tokens, up to the new burst.
    pub fn set_rate(&mut self, rate: Rate) {
        let earned_ns = u128::from(self.earned_ns) * u128::from(rate.interval_ns)
            / u128::from(self.rate.interval_ns);
        (self.rate, self.earned_ns) = (rate, earned_ns.min(rate.capacity_ns().into()) as u64);
    }

    fn earned_ns_at(&self, now: Duration) -> u64 {
        let earned_ns = u128::from(self.earned_ns) + now.saturating_sub(self.counted_at).as_nanos();
        earned_ns.min(self.rate.capacity_ns().into()) as u64
    }

    /// How many tokens it has.
    pub fn available(&self, now: Duration) -> u32 {
        (self.earned_ns_at(now) / self.rate.interval_ns) as u32
    }

    /// Takes `count` tokens, or empties the bucket if it has fewer.
    pub fn take(&mut self, count: u32, now: Duration) {
        let cost_ns = self.rate.interval_ns.saturating_mul(count.into());
        self.earned_ns = self.earned_ns_at(now).saturating_sub(cost_ns);
        self.counted_at = self.counted_at.max(now);
    }

    /// The time until it has a token.
    pub fn wait(&self, now: Duration) -> Duration {
        Duration::from_nanos(self.rate.interval_ns.saturating_sub(self.earned_ns_at(now)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn tokens_return_at_the_rate_up_to_the_burst() {
        let mut bucket = TokenBucket::new(Rate::new(10.0, Some(3)).expect("a valid rate"));
        assert_eq!((bucket.available(ms(0)), bucket.wait(ms(0))), (3, ms(0)));
        bucket.take(3, ms(0));
        assert_eq!((bucket.available(ms(99)), bucket.wait(ms(99))), (0, ms(1)));
        bucket.take(1, ms(150));
        assert_eq!([199, 200, 60_000].map(|at| bucket.available(ms(at))), [0, 1, 3]);
    }

    #[test]
    fn a_new_rate_grants_no_new_burst() {
        let mut bucket = TokenBucket::new(Rate::new(0.5, Some(4)).expect("a valid rate"));
        bucket.take(2, ms(0));
        bucket.set_rate(Rate::new(100.0, None).expect("a valid rate"));
        assert_eq!([0, 10, 1000].map(|at| bucket.available(ms(at))), [2, 3, 10]);
    }

    #[test]
    fn numbers_out_of_range_are_refused() {
        for per_second in [0.0, -1.0, 2e6, f64::NAN] {
            assert_eq!(Rate::new(per_second, None), Err(RateError::PerSecond));
        }
        for burst in [0, 4, Rate::BURST_MAX + 1] {
            assert_eq!(Rate::new(100.0, Some(burst)), Err(RateError::Burst));
        }
    }
}
