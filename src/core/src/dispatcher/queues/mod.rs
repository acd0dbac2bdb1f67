//! The queues: which messages are ready, checked out or hidden, and when each queue is served next.
//!
//! [`Queues`] owns the table of queues, their timers and the cache of pages. It borrows only the
//! turn, to log what it changes. A [`Queue`] is a record that all parts work on; what only one part
//! needs of it has a type of that part, with private fields.

mod agenda;
mod annotations;
mod attributes;
mod browsing;
mod checkouts;
mod cursors;
mod cut;
mod delivery_delay;
mod effects;
mod exit;
mod fair;
mod federated;
mod group_line;
mod heads;
mod hidden;
mod identities;
mod idle;
mod keys;
mod last_values;
mod leased;
mod link_wait;
mod members;
mod messages;
mod moves;
mod order;
mod pages;
mod parking;
mod pollers;
mod priorities;
mod queue;
mod queued_keys;
mod ranges;
mod ready;
mod skipped;
mod throttle;
mod timers;
mod transient;
mod ttl;
mod turns;
mod watermark;

use std::collections::BTreeSet;

use isthmus_model::{IdMap, QueueId};

use self::agenda::Agenda;
use self::annotations::Annotating;
use self::attributes::is_dying;
use self::pages::Pages;
use self::parking::Parking;
use self::timers::Timers;
use crate::Ledger;
use crate::dedup::DedupScope;
use crate::groups::Groups;

pub(crate) use self::annotations::bytes_within_limits;
pub use self::attributes::PAUSED;
pub(crate) use self::attributes::{TRASH_RECORD, check_attributes, without_deletion};
pub use self::browsing::SEARCHES;
pub(crate) use self::browsing::{Next, is_search};
pub(crate) use self::checkouts::{Checkout, Holder, Timeout};
pub use self::cut::CUT_IDLE_TIME;
pub(crate) use self::cut::Cut;
pub(crate) use self::delivery_delay::{DelayChange, delay_lease};
pub(crate) use self::effects::QueueEffect;
pub(crate) use self::exit::{Exit, Removal};
pub use self::federated::Federated;
pub(crate) use self::hidden::{IN_DOUBT, TIMED_OUT};
pub(crate) use self::keys::Keys;
pub(crate) use self::leased::Attempt;
pub(crate) use self::pages::Need;
pub use self::parking::Parked;
pub(crate) use self::queue::{Expiry, Queue, Requeue};
pub(crate) use self::ranges::Ranges;
pub(crate) use self::ready::Range;

/// All queues, their timers and the page cache.
pub(crate) struct Queues {
    /// Boxed: the table has room for up to twice as many as there are, and moves all of them when it
    /// grows.
    table: IdMap<QueueId, Box<Queue>>,
    agenda: Agenda,
    timers: Timers,
    /// Queues whose first messages wait to be moved to other queues.
    movers: BTreeSet<QueueId>,
    /// Queues that have not read all deduplication keys of their backlog.
    reading_keys: BTreeSet<QueueId>,
    annotating: Annotating,
    parking: Parking,
    /// Queues whose limits may have changed in this step.
    pub(crate) reconfigured: Vec<QueueId>,
    pub(crate) pages: Pages,
}

impl Queues {
    pub(crate) fn new(page_bytes_max: u64) -> Queues {
        Queues {
            table: IdMap::default(),
            agenda: Agenda::default(),
            timers: Timers::default(),
            movers: BTreeSet::new(),
            reading_keys: BTreeSet::new(),
            annotating: Annotating::default(),
            parking: Parking::default(),
            reconfigured: Vec::new(),
            pages: Pages::new(page_bytes_max),
        }
    }

    #[inline]
    pub(crate) fn get(&self, id: QueueId) -> Option<&Queue> {
        self.table.get(&id).map(Box::as_ref)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, id: QueueId) -> Option<&mut Queue> {
        self.table.get_mut(&id).map(Box::as_mut)
    }

    pub(crate) fn contains(&self, id: QueueId) -> bool {
        self.table.contains_key(&id)
    }

    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = QueueId> {
        self.table.keys().copied()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Queue> {
        self.table.values().map(Box::as_ref)
    }

    pub(crate) fn reserve(&mut self, more: usize) {
        self.table.reserve(more);
    }

    pub(crate) fn insert(&mut self, queue: Queue) {
        self.parking.queues.extend(queue.is_parking().then_some(queue.id));
        self.table.insert(queue.id, Box::new(queue));
    }

    pub(crate) fn remove(&mut self, id: QueueId) -> Option<Box<Queue>> {
        self.reading_keys.remove(&id);
        self.parking.queues.remove(&id);
        self.table.remove(&id)
    }

    /// Adds a queue as the ledger has it, at the beginning of a term. Returns whether the log says that
    /// it is dying.
    pub(crate) fn recover(&mut self, ledger: &Ledger, mut queue: Queue) -> bool {
        let stored = ledger.queue(queue.id);
        if let Some(stored) = stored {
            queue.set_attributes(&stored.attributes);
            queue.recover(stored);
            queue.set_sticky(stored.groups() == Groups::Sticky);
        }
        if ledger.answers().contains_key(&DedupScope::Queue(queue.id)) {
            // It is served when they are to be forgotten.
            queue.leased_mut();
        }
        self.insert(queue);
        stored.is_some_and(|stored| is_dying(&stored.attributes))
    }

    /// Whether a message is routed to a holding queue: it is delayed.
    pub(crate) fn is_holding_queue(&self, routes: &[QueueId]) -> bool {
        let is_held = |id: &QueueId| self.table.get(id).is_some_and(|q| q.delays.is_some());
        routes.first().is_some_and(is_held)
    }
}
