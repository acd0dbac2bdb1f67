//! Random numbers, which a simulation can replace so that it replays.

use std::cell::RefCell;

/// A source of random numbers.
type Source = Box<dyn FnMut() -> u64>;

thread_local! {
    static SOURCE: RefCell<Option<Source>> = const { RefCell::new(None) };
}

/// Makes bridges on this thread use random numbers from `source`. With `None`, the default, they use
/// a generator seeded by the operating system.
pub fn draw_from(source: Option<Source>) {
    SOURCE.set(source);
}

pub(crate) fn number() -> u64 {
    SOURCE.with_borrow_mut(|source| source.as_mut().map_or_else(rand::random, |draw| draw()))
}

/// An id that nothing else has.
pub(crate) fn id() -> u128 {
    u128::from(number()) << 64 | u128::from(number())
}
