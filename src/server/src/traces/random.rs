//! Random numbers for the ids of traces and spans: they must differ, and need not be secret.

use rand::RngExt;
use rand::rngs::SmallRng;

/// A fast generator.
pub(super) struct Random(SmallRng);

impl Random {
    pub(super) fn new() -> Self {
        Self(rand::make_rng())
    }

    /// The id of a span, which is never 0.
    pub(super) fn span(&mut self) -> u64 {
        self.0.random::<u64>().max(1)
    }

    /// The id of a trace, which is never 0.
    pub(super) fn trace(&mut self) -> u128 {
        self.0.random::<u128>().max(1)
    }

    /// True as often as `share` says, from 0 to 1.
    pub(super) fn is_within(&mut self, share: f64) -> bool {
        share > 0.0 && self.0.random::<f64>() < share
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn share_is_kept() {
        let mut random = Random(SmallRng::seed_from_u64(7));
        let mut count = |share| (0..10_000).filter(|_| random.is_within(share)).count();
        assert_eq!((count(0.0), count(1.0)), (0, 10_000));
        assert!((2_300..2_700).contains(&count(0.25)));
    }
}
