//! Why a bridge removes a message from its source without delivering or keeping it.

use isthmus_model::Author;

/// The reasons for a discard. A default of the bridge is none: such a message is held, dead-lettered
/// or parked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Discard {
    /// A filter does not select it.
    Filtered,
    /// It would return to where it came from, which has it already.
    Echo,
    /// It has crossed as many subscribing bridges as the definition's `hops` allows.
    HopLimit,
    /// It reaches no queue, and `unroutable` is `drop`.
    Unroutable,
    /// It goes from one topic to another, which has no subscribers.
    NoSubscribers,
    /// Its time to live has ended, and it is a subscription's copy.
    Expired,
    /// It may be in a loop, and a policy asks for discarding instead of parking.
    Undeliverable,
}

impl Discard {
    /// Who asks for discards with this reason.
    pub fn author(self) -> Author {
        match self {
            Discard::Filtered
            | Discard::Echo
            | Discard::HopLimit
            | Discard::Unroutable
            | Discard::Expired
            | Discard::Undeliverable => Author::User,
            Discard::NoSubscribers => Author::Specification,
        }
    }
}
