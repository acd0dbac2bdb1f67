//! The clock and the random numbers of services, which a simulation replaces so that it replays.

use std::sync::Arc;

use isthmus_storage::fs::Rng;
use isthmus_storage::threads::{Simulation, Threads};
use parking_lot::Mutex;

use crate::clock::Clocks;

/// The wall clock and a source of random numbers. Clones share both.
///
/// Timers are not here: tokio's follow virtual time already.
#[derive(Clone, Debug)]
pub struct Environment {
    clocks: Arc<Clocks>,
    /// `None` outside of simulations.
    seeded: Option<Arc<Mutex<Rng>>>,
}

impl Environment {
    /// The system's clock, and cryptographically secure random numbers.
    pub fn system() -> Environment {
        Environment::with_clocks(Arc::new(Clocks::new(Threads::real())))
    }

    pub(crate) fn with_clocks(clocks: Arc<Clocks>) -> Environment {
        Environment { clocks, seeded: None }
    }

    /// The clock of `simulation`, and random numbers that depend only on `seed`.
    pub fn simulated(simulation: &Simulation, seed: u64) -> Environment {
        let seeded = Some(Arc::new(Mutex::new(Rng::new(seed))));
        Environment { clocks: Arc::new(Clocks::new(Threads::simulated(simulation))), seeded }
    }

    /// Unix time in milliseconds. A clock before 1970 reads as 1970.
    pub fn now_ms(&self) -> u64 {
        self.clocks.time_of_day().as_millis()
    }

    /// Unix time in seconds.
    pub fn now_s(&self) -> i64 {
        i64::try_from(self.now_ms() / 1_000).unwrap_or(i64::MAX)
    }

    /// Fills `bytes` with random values.
    pub fn fill_random(&self, bytes: &mut [u8]) {
        let Some(seeded) = &self.seeded else { return rand::fill(bytes) };
        let mut rng = seeded.lock();
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&rng.next_u64().to_le_bytes()[..chunk.len()]);
        }
    }

    /// `N` random bytes.
    pub fn random<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.fill_random(&mut bytes);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The time before and after a minute's sleep, and random bytes of two clones.
    fn observe(seed: u64) -> ([u64; 2], [[u8; 13]; 2]) {
        let run = isthmus_test_simulation::simulated(seed, |simulation| async move {
            let env = Environment::simulated(&simulation, seed);
            let start_ms = env.now_ms();
            tokio::time::sleep(Duration::from_secs(60)).await;
            ([start_ms, env.now_ms()], [env.clone().random(), env.random()])
        });
        run.expect("no thread is stuck").0
    }

    #[test]
    fn a_simulated_environment_replays_from_its_seed() {
        let first = observe(1);
        let ([start_ms, end_ms], [one, next]) = first;
        assert_eq!((end_ms - start_ms) / 1_000, 60);
        assert_ne!(one, next, "clones share one sequence");
        assert_eq!(observe(1), first);
        assert_ne!(observe(2).1, first.1);
    }

    #[test]
    fn system_environments_do_not_repeat_each_other() {
        assert_ne!(Environment::system().random::<16>(), Environment::system().random::<16>());
    }
}
