//! Long work for operators gives way to messages.
//!
//! A list of 100,000 queues takes a thread some milliseconds. Linux may wake the thread that has a
//! message to deliver on the same processor, and lets it wait until the time slice ends: up to 4 ms.
//! A lower nice value does not shorten that wait, and a thread of the idle class starves when the
//! broker is overloaded, just when operators look. So the work offers its processor twenty times a
//! millisecond.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// How long work goes on before it offers its processor.
const SLICE: Duration = Duration::from_micros(50);

/// Steps between two looks at the clock. A step takes from 10 ns to a few microseconds.
const STEPS: u32 = 32;

/// If others keep the processor for this long, they have more to do than pass on a message. Then
/// the work goes on for as long as they did, so that it still gets its share.
const BUSY_FROM: Duration = Duration::from_millis(1);

thread_local! {
    /// When to offer the processor next; `None` outside of [`run`].
    static OFFER_AT: Cell<Option<Instant>> = const { Cell::new(None) };
    static STEPS_DONE: Cell<u32> = const { Cell::new(0) };
}

/// Does `work` on this thread, which must not be one of the runtime's workers.
pub(crate) fn run<T>(work: impl FnOnce() -> T) -> T {
    OFFER_AT.set(Some(Instant::now() + SLICE));
    let done = work();
    OFFER_AT.set(None);
    done
}

/// Counts a step of a long loop. Outside of [`run`] it has no effect.
#[inline]
pub(crate) fn step() {
    if STEPS_DONE.with(|done| done.replace(done.get().wrapping_add(1))).is_multiple_of(STEPS) {
        offer_if_due();
    }
}

/// `items`, each of which counts as a step.
pub(crate) fn each<I: IntoIterator>(items: I) -> impl Iterator<Item = I::Item> {
    let mut steps = 0_u32;
    items.into_iter().inspect(move |_| {
        steps = steps.wrapping_add(1);
        if steps.is_multiple_of(STEPS) {
            offer_if_due();
        }
    })
}

fn offer_if_due() {
    let Some(at) = OFFER_AT.get() else { return };
    let offered = Instant::now();
    if offered >= at {
        std::thread::yield_now();
        let back = Instant::now();
        OFFER_AT.set(Some(back + next_slice(back - offered)));
    }
}

/// How long to work after others had the processor for the time `away`.
fn next_slice(away: Duration) -> Duration {
    if away >= BUSY_FROM { away } else { SLICE }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paced_work_offers_its_processor() {
        let work = || {
            let before = OFFER_AT.get();
            std::thread::sleep(SLICE);
            each(0..STEPS).for_each(drop);
            OFFER_AT.get() != before
        };
        assert!(run(work));
        assert!(!work());
    }

    #[test]
    fn work_keeps_its_share_of_a_busy_processor() {
        assert_eq!(next_slice(BUSY_FROM / 2), SLICE);
        assert_eq!(next_slice(BUSY_FROM * 7), BUSY_FROM * 7);
    }
}
