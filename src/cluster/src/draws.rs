//! A source of random numbers that a simulation sets, so that it can be replayed.

use std::cell::RefCell;

/// A source of random numbers.
type Source = Box<dyn FnMut() -> u64>;

thread_local! {
    static SOURCE: RefCell<Option<Source>> = const { RefCell::new(None) };
}

/// Makes openraft and bridges use random numbers from `source` on this thread. With `None`, the
/// default, they use a generator seeded by the operating system.
pub fn draw_from(source: Option<Source>) {
    SOURCE.set(source);
}

/// A number from the source of this thread, if there is one.
pub fn drawn() -> Option<u64> {
    SOURCE.with_borrow_mut(|source| source.as_mut().map(|draw| draw()))
}
