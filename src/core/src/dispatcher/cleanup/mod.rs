//! Cleaning up connections that have ended and queues that were deleted.
//!
//! A connection may leave 100,000 consumers, as many exclusive queues and a million unsettled
//! messages; a queue, as many consumers. Removing them in one turn would stall other clients, so
//! [`Cleanup`] carries the remaining work over to later turns. It touches every part, so the
//! dispatcher itself does it.

mod abandoned_queues;
mod deleted_queues;
mod departures;
mod idle_queues;
mod reconnects;
mod rules;

use std::collections::{BTreeSet, VecDeque};

use isthmus_model::{SessionId, Time};

use self::deleted_queues::DeletedQueue;

pub(crate) use self::departures::DepartureProgress;
pub(crate) use self::rules::{DeliveryRule, Departure, Rules};

/// Cleanup work that is left for later turns.
#[derive(Default)]
pub(crate) struct Cleanup {
    /// Connections that have ended and are not cleaned up yet.
    departing: BTreeSet<SessionId>,
    /// What is left of deleted queues, the oldest first.
    deleted_queues: VecDeque<DeletedQueue>,
    /// Since when clients can connect again, in monotonic time.
    pub(super) outage_ended_at: Option<Time>,
}

#[cfg(test)]
impl Cleanup {
    pub(crate) fn has_departing(&self) -> bool {
        !self.departing.is_empty()
    }
}
