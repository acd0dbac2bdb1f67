//! The random number by which random exchanges route a batch.

use std::sync::atomic::{AtomicU32, Ordering};

/// Set when a batch first meets a random exchange. A transaction's check, its commit and a trace
/// each route the batch, and must agree.
#[derive(Debug, Default)]
pub struct BatchSeed(AtomicU32);

impl BatchSeed {
    /// The seed, if it is set.
    pub fn get(&self) -> Option<u32> {
        Some(self.0.load(Ordering::Relaxed)).filter(|seed| *seed != 0)
    }

    /// The seed, which is taken from `random` unless it is set. Only the shard calls this.
    pub fn get_or_set(&self, random: u32) -> u32 {
        let seed = self.get().unwrap_or(random.max(1));
        self.0.store(seed, Ordering::Relaxed);
        seed
    }

    /// The seed for a batch of the records from `first` on.
    #[must_use]
    pub fn part(&self, first: u32) -> BatchSeed {
        BatchSeed(AtomicU32::new(self.get().map_or(0, |seed| seed.wrapping_add(first))))
    }
}

impl Clone for BatchSeed {
    fn clone(&self) -> BatchSeed {
        self.part(0)
    }
}

impl PartialEq for BatchSeed {
    fn eq(&self, _: &BatchSeed) -> bool {
        true
    }
}
