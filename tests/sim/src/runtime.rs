//! Runs a whole cluster in virtual time, with random numbers from the seed too.

use std::future::Future;
use std::time::SystemTime;

use isthmus_cluster::draws::draw_from;
use isthmus_storage::fs::Rng;
use isthmus_storage::threads::Simulation;

pub(crate) use isthmus_test_simulation::virtual_time;

/// The time of day, without the offsets of nodes.
pub(crate) fn wall_clock() -> SystemTime {
    isthmus_test_simulation::threads().wall_clock()
}

/// Runs `test` in virtual time. `seed` determines the order of threads and the random numbers of
/// elections and bridges. Returns the result and a hash of the schedule.
///
/// # Errors
/// The names of threads that are stuck at the end.
pub(crate) fn simulated<T, F: Future<Output = T>>(
    seed: u64,
    test: impl FnOnce(Simulation) -> F,
) -> Result<(T, u64), String> {
    let mut drawn = Rng::new(!seed);
    draw_from(Some(Box::new(move || drawn.next_u64())));
    let result = isthmus_test_simulation::simulated(seed, test);
    draw_from(None);
    result
}
