//! Pauses between tries.

use std::time::Duration;

use isthmus_backoff::backoff;
use isthmus_broker::Environment;

use crate::end::Failure;
use crate::meter::State;

pub(crate) const FIRST: Duration = Duration::from_millis(50);

/// Refusals last until somebody acts, and repeated failed logins may lock an account.
const FIRST_AFTER_REFUSAL: Duration = Duration::from_secs(1);

const LONGEST: Duration = Duration::from_secs(30);

/// Exponential back-off with jitter.
#[derive(Debug, Default)]
pub struct Backoff {
    /// Failures since the last success.
    pub failures: u32,
}

impl Backoff {
    /// The pause after `failure`: between half and all of a span that doubles from `first` on.
    pub fn pause(
        &mut self,
        env: &Environment,
        failure: &Failure,
        first: Option<Duration>,
    ) -> Duration {
        let usual = if failure.state == State::Refused { FIRST_AFTER_REFUSAL } else { FIRST };
        let first = first.unwrap_or(usual);
        let span = backoff(first, self.failures, LONGEST.max(first));
        self.failures = self.failures.saturating_add(1);
        span.mul_f64(
            0.5 + 0.5 * (f64::from(u32::from_le_bytes(env.random())) / f64::from(u32::MAX)),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest_and_differ() {
        let mut backoff = Backoff::default();
        let pauses: Vec<_> = (0..100)
            .map(|_| backoff.pause(&Environment::system(), &Failure::temporary(""), None))
            .collect();
        assert!(pauses[0] <= FIRST && pauses[4] >= FIRST * 8);
        assert!(pauses[10..].iter().all(|pause| (LONGEST / 2..=LONGEST).contains(pause)));
        assert!(pauses[11..].iter().any(|pause| *pause != pauses[10]));
    }
}
