//! New messages: publishes, direct enqueues, delayed and scheduled messages, recalls of retained messages,
//! and the broker's announcements.
//!
//! This part owns only the timetables of holding queues. [`Ingress`] borrows what routing needs, and the
//! sessions, to keep each one's order. It knows no consumer: it marks a queue, which is served at the
//! end of the turn.

mod announcements;
mod delayed;
mod enqueue;
mod fan_out;
mod firing;
mod job_owners;
mod jobs;
mod limited;
mod publish;
mod recall;
mod recreate;
mod refusals;
mod sender;
mod timetable;

use super::clients::ClientSessions;
use super::queues::Queues;
use super::routing::Routing;
use super::sessions::Sessions;
use super::stats::Stats;
use super::topology::Catalog;
use super::turn::Turn;

pub(crate) use self::publish::{PublishProgress, RoutedBatch};
pub(crate) use self::recall::RecallProgress;
pub(crate) use self::timetable::Delays;

/// Puts new messages into queues.
pub(crate) struct Ingress<'a> {
    pub(crate) turn: &'a mut Turn,
    pub(crate) queues: &'a mut Queues,
    pub(crate) stats: &'a mut Stats,
    pub(crate) catalog: &'a mut Catalog,
    pub(crate) routing: &'a mut Routing,
    pub(crate) sessions: &'a mut Sessions,
    pub(crate) clients: &'a ClientSessions,
}
