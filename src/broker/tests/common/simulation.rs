//! Runs in virtual time whose order a seed determines.

use std::future::Future;

use isthmus_test_simulation::threads;
use tokio::time::Instant;

/// Runs a test in virtual time, with simulated threads; `seed` chooses when they run. Returns its
/// result, and a hash of the schedule.
pub(crate) fn simulated<T>(seed: u64, test: impl Future<Output = T>) -> (T, u64) {
    isthmus_test_simulation::simulated(seed, |_| test).unwrap_or_else(|error| panic!("{error}"))
}

/// How long something has taken: in virtual time where threads are simulated, otherwise by the
/// real clock, for then virtual time jumps while they work.
pub(crate) struct Stopwatch {
    real: std::time::Instant,
    virtual_time: Instant,
    is_simulated: bool,
}

impl Stopwatch {
    pub(crate) fn begin() -> Stopwatch {
        let is_simulated = threads().is_simulated();
        Stopwatch { real: std::time::Instant::now(), virtual_time: Instant::now(), is_simulated }
    }

    pub(crate) fn is_over(&self) -> bool {
        let passed =
            if self.is_simulated { self.virtual_time.elapsed() } else { self.real.elapsed() };
        passed > super::TIMEOUT
    }
}
