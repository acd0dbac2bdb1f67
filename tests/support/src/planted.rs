//! Checks that tests notice planted bugs.

use std::panic::{AssertUnwindSafe, catch_unwind};

/// How many seeds may pass before the bug counts as unnoticed.
const SEEDS_MAX: u64 = 200;
/// The same for a long search.
const SEEDS_MAX_LONG: u64 = 1000;

/// Checks that one of 200 seeds notices a planted bug, and prints which.
///
/// The search begins at `known`, the seed that noticed the bug last, because each seed before it
/// takes time. If `ISTHMUS_SEEDS` is set, it begins at 0 and goes through 1,000.
///
/// # Panics
/// If no seed notices the bug.
pub fn must_be_noticed<T>(what: &str, known: u64, run: impl Fn(u64) -> Result<T, String>) {
    let is_long = std::env::var_os("ISTHMUS_SEEDS").is_some();
    let (first, most) = if is_long { (0, SEEDS_MAX_LONG) } else { (known, SEEDS_MAX) };
    let noticed = (first..first + most).find_map(|seed| {
        // A panic in a turn aborts the process.
        eprintln!("{what}: trying seed {seed}");
        // A panic because of missing data counts as noticed.
        match catch_unwind(AssertUnwindSafe(|| run(seed))) {
            Ok(Ok(_)) => None,
            Ok(Err(broken)) => Some((seed, broken)),
            Err(_) => Some((seed, "a panic".to_owned())),
        }
    });
    let Some((seed, broken)) = noticed else {
        panic!("{most} seeds from {first} do not notice {what}")
    };
    let broken: String = broken.chars().take(200).collect();
    eprintln!("{what}: noticed by seed {seed}: {broken}");
}
