//! Cleaning up connections that have ended and queues that were deleted.
//!
//! A connection may have had a hundred thousand consumers, as many exclusive queues and a million
//! unsettled messages; a queue, as many consumers. All others would wait if that were cleaned up in
//! one turn, so [`Cleanup`] keeps what is left for the next ones. The work touches every part, so it is
//! done by the dispatcher itself.

mod deleted_queues;
mod departures;
mod idle_queues;
mod reconnects;

use std::collections::{BTreeSet, VecDeque};

use isthmus_model::SessionId;

use self::deleted_queues::DeletedQueue;

pub(crate) use self::departures::Departure;

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct Cleanup {
    /// Connections that have ended and are not cleaned up yet.
    departing: BTreeSet<SessionId>,
    /// What is left of deleted queues, the oldest first.
    deleted_queues: VecDeque<DeletedQueue>,
}

#[cfg(test)]
impl Cleanup {
    pub(crate) fn has_departing(&self) -> bool {
        !self.departing.is_empty()
    }
}
