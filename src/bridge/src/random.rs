//! Random numbers, which a simulation can replace so that it replays.

use isthmus_broker::cluster::draws::drawn;

pub(crate) fn number() -> u64 {
    drawn().unwrap_or_else(rand::random)
}

/// An id that nothing else has.
pub(crate) fn id() -> u128 {
    u128::from(number()) << 64 | u128::from(number())
}
