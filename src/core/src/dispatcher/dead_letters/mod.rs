//! Messages that leave a queue without being accepted: they expire, overflow or are rejected, and are
//! dropped, dead-lettered or parked.
//!
//! This part owns only the dead letters that a queue holds for a later attempt. [`DeadLetters`] borrows
//! what routing needs, and no session or consumer.

mod deaths;
mod discard;
mod expiry;
mod expiry_scan;
mod forward;
mod held;
mod jms;
mod linked;
mod mqtt;
mod named;
mod parking;
mod slow_subscribers;

use isthmus_model::DeathReason;

use super::clients::ClientSessions;
use super::queues::Queues;
use super::routing::Routing;
use super::stats::Stats;
use super::topology::Catalog;
use super::turn::Turn;

pub(crate) use self::expiry_scan::ExpiryScan;
pub(crate) use self::held::HeldDeadLetters;

/// Drops and dead-letters messages.
pub(crate) struct DeadLetters<'a> {
    pub(crate) turn: &'a mut Turn,
    pub(crate) queues: &'a mut Queues,
    pub(crate) stats: &'a mut Stats,
    pub(crate) catalog: &'a mut Catalog,
    pub(crate) routing: &'a mut Routing,
    pub(crate) clients: &'a ClientSessions,
}

/// Why a message leaves its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Plain(DeathReason),
    /// A JMS consumer has rejected it.
    Poison,
    /// Its delay has ended, and its queue is full.
    FullWhenDue,
    /// It has crossed an exchange link, which no longer waits for its full queue.
    FullForLink,
    /// A FIFO topic has confirmed it, and its queue is full.
    FullForTopic,
    /// Its subscriber is beyond the `pending-message-limit`.
    SlowSubscriber,
    /// It is older than its queue's retention period, which dead-letters nothing.
    Retention,
}

impl From<DeathReason> for Cause {
    fn from(reason: DeathReason) -> Cause {
        Cause::Plain(reason)
    }
}

impl Cause {
    pub(crate) fn reason(self) -> DeathReason {
        match self {
            Cause::Plain(reason) => reason,
            Cause::Poison => DeathReason::Rejected,
            Cause::Retention => DeathReason::Expired,
            Cause::FullWhenDue
            | Cause::FullForLink
            | Cause::FullForTopic
            | Cause::SlowSubscriber => DeathReason::MaxLength,
        }
    }
}
