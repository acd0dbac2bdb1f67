//! Receiving without a consumer, as in Amazon SQS: takes, and the leases that hide taken messages.
//!
//! [`Takes`] owns the requests that wait for messages; the leases themselves belong to their queue.
//! [`LeaseManager`] borrows all that delivery does, through which it finds and requeues messages.

mod changes;
mod expiry;
mod final_receives;
mod takes;

use super::clients::ClientSessions;
use super::consumers::Consumers;
use super::queues::Queues;
use super::routing::Routing;
use super::sessions::Sessions;
use super::stats::Stats;
use super::topology::Catalog;
use super::turn::Turn;

pub(crate) use self::takes::Takes;

/// Serves takes, and changes and ends leases.
pub(crate) struct LeaseManager<'a> {
    pub(crate) turn: &'a mut Turn,
    pub(crate) queues: &'a mut Queues,
    pub(crate) stats: &'a mut Stats,
    pub(crate) catalog: &'a mut Catalog,
    pub(crate) routing: &'a mut Routing,
    pub(crate) sessions: &'a mut Sessions,
    pub(crate) consumers: &'a mut Consumers,
    pub(crate) takes: &'a mut Takes,
    pub(crate) clients: &'a ClientSessions,
}
