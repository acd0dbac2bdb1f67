//! Exponential backoff. It has no dependencies, so that every layer and the SQL worker can use it.

use std::time::Duration;

/// The pause without jitter: `first`, doubled for each earlier failure, up to `max`.
pub fn backoff(first: Duration, failures: u32, max: Duration) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(failures)).min(max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_maximum() {
        let (first, max) = (Duration::from_secs(3), Duration::from_secs(20));
        let pauses = [0, 1, 2, 3, u32::MAX].map(|failures| backoff(first, failures, max).as_secs());
        assert_eq!(pauses, [3, 6, 12, 20, 20]);
    }
}
