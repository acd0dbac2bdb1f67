//! Messages leave their queues: they are delivered and settled, purged, or transferred.
//!
//! This part owns only the retention state of queues. [`Deliverer`] borrows the queues, consumers and
//! sessions. It borrows the catalog and routing too, because a message that expires or is rejected is
//! dead-lettered in the same step.

mod annotate;
mod choose;
mod deliver;
mod fair;
mod keyed;
mod last_values;
mod poison;
mod purge;
mod rejections;
mod retention;
mod returns;
mod scan;
mod settle;
mod strict;
mod timeouts;
mod transfer;

use super::clients::ClientSessions;
use super::consumers::Consumers;
use super::queues::Queues;
use super::routing::Routing;
use super::sessions::Sessions;
use super::stats::Stats;
use super::topology::Catalog;
use super::turn::Turn;

pub(crate) use self::choose::Served;
pub(crate) use self::deliver::{Found, Search, fits};
pub(crate) use self::purge::PurgeProgress;
pub(crate) use self::retention::Retention;

/// Delivers and settles messages.
pub(crate) struct Deliverer<'a> {
    pub(crate) turn: &'a mut Turn,
    pub(crate) queues: &'a mut Queues,
    pub(crate) stats: &'a mut Stats,
    pub(crate) catalog: &'a mut Catalog,
    pub(crate) routing: &'a mut Routing,
    pub(crate) sessions: &'a mut Sessions,
    pub(crate) consumers: &'a mut Consumers,
    pub(crate) clients: &'a ClientSessions,
}
