//! Events for subscribers of ActiveMQ's advisory topics (ADR 21).
//!
//! A virtual host is *watched* while it has such a subscriber. Then other parts note what changes
//! ([`Advisories::note`]), and the end of each turn applies the changes to an [`Index`] of the virtual
//! host and reports them. Otherwise a note costs a look-up in an empty map.

mod commands;
mod index;
mod registrations;
mod report;
mod subjects;
mod subscribers;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::advisory::{ProducerId, Subject, Target};
use isthmus_model::{BindingDef, Destination, QueueId, SessionId, Time};

use self::index::{Index, Position};
use self::registrations::Registrations;
use self::subscribers::Subscribers;
use super::queues::Queue;
use crate::MessageRun;

pub use self::commands::SilentSubscription;
pub(crate) use self::index::Source;
pub use self::subjects::ConsumerStatistics;

/// Advisories that may wait for a subscriber, in addition to a replay.
const BACKLOG_MAX: u64 = 10_000;

/// How long a new connection has to claim a client id before it is reported without one.
const NAMING_TIME: Duration = Duration::from_millis(250);

/// The state of advisory topics in all virtual hosts.
#[derive(Default)]
pub(crate) struct Advisories {
    watched: BTreeMap<Arc<str>, Watched>,
    /// The watched virtual hosts that have changes.
    changed: BTreeSet<Arc<str>>,
    /// New connections, and when each is reported at the latest.
    arrivals: VecDeque<(Time, Arc<str>, SessionId)>,
    /// The state of virtual hosts that are no longer watched. Each step frees some of it.
    retired: Vec<Box<dyn Iterator<Item = ()> + Send>>,
    registrations: Registrations,
    silent: BTreeMap<QueueId, SilentSubscription>,
}

#[derive(Default)]
struct Watched {
    changes: VecDeque<Change>,
    /// How many were noted in this turn. A turn takes at least as many steps, so that it keeps up.
    noted: usize,
    /// How many messages are among them.
    messages: u64,
    /// Whether anybody has subscribed to advisories about messages.
    wants_messages: bool,
    index: Index,
    subscribers: Subscribers,
}

/// What has happened to a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Expired,
    DeadLettered,
}

/// Something to apply to the index. What is given by its id is skipped if it has ended meanwhile.
#[derive(Debug)]
pub(crate) enum Change {
    Connection(SessionId),
    /// A connection has ended, possibly before it was reported.
    Departure(SessionId, Arc<Subject>),
    Queue(QueueId),
    /// A consumer's key and number.
    Consumer(usize, u64),
    Producer(SessionId, ProducerId, Target),
    TemporaryTopic(SessionId, Target),
    Ended(Source),
    Bound(BindingDef),
    Unbound(BindingDef),
    Messages(QueueId, MessageRun, Fate),
    /// The replay for one pattern of a subscription; it continues behind the position.
    Replay(QueueId, usize, Option<Position>),
}

impl Advisories {
    /// Notes a change if `vhost` is watched.
    #[inline]
    pub(crate) fn note(&mut self, vhost: &Arc<str>, change: impl FnOnce() -> Change) {
        if let Some(watched) = self.watched.get_mut(vhost) {
            watched.changes.push_back(change());
            watched.noted += 1;
            self.changed.insert(Arc::clone(vhost));
        }
    }

    /// Notes a binding that was added or removed.
    #[inline]
    pub(crate) fn note_binding(
        &mut self,
        vhost: &Arc<str>,
        def: &BindingDef,
        change: fn(BindingDef) -> Change,
    ) {
        if !self.watched.is_empty()
            && matches!(def.destination, Destination::Queue(_))
            && subjects::topic_of(def).is_some()
        {
            self.note(vhost, || change(def.clone()));
        }
    }

    /// Notes a new connection. Most protocols claim a client id right afterwards.
    #[inline]
    pub(crate) fn note_arrival(&mut self, vhost: &Arc<str>, id: SessionId, now: Time) {
        if self.watched.contains_key(vhost) {
            self.arrivals.push_back((now + NAMING_TIME, Arc::clone(vhost), id));
        }
    }

    /// Notes messages of a queue; returns how many were left out because too many are waiting.
    #[inline]
    pub(super) fn note_messages(&mut self, queue: &Queue, run: &MessageRun, fate: Fate) -> u64 {
        let watched = self.watched.get_mut(&queue.vhost);
        let Some(watched) = watched.filter(|watched| watched.wants_messages) else { return 0 };
        let len = u64::from(run.len).min(BACKLOG_MAX - watched.messages);
        watched.messages += len;
        if len > 0 {
            let run = MessageRun { len: len as u32, ..run.clone() };
            self.note(&queue.vhost, || Change::Messages(queue.id, run, fate));
        }
        u64::from(run.len) - len
    }

    /// A queue is deleted. If it was a subscription to advisories, that ends.
    pub(super) fn forget_queue(&mut self, queue: &Queue) {
        self.silent.remove(&queue.id);
        let Some(watched) = self.watched.get_mut(&queue.vhost) else { return };
        watched.subscribers.remove(queue);
        if !watched.subscribers.is_empty() {
            return self.note(&queue.vhost, || Change::Ended(Source::Queue(queue.id)));
        }
        if let Some(Watched { changes, index, .. }) = self.watched.remove(&queue.vhost) {
            self.retired.push(Box::new(changes.into_iter().map(drop).chain(index.into_steps())));
        }
    }

    /// When there is something to report or to free; [`Time::NEVER`] if there is nothing.
    #[inline]
    pub(crate) fn next_due(&self) -> Time {
        if !self.changed.is_empty() || !self.retired.is_empty() {
            return Time(0);
        }
        self.arrivals.front().map_or(Time::NEVER, |(at, ..)| *at)
    }
}
