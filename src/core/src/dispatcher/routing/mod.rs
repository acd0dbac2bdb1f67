//! Where a message goes, and whether a queue takes it.
//!
//! [`Routing`] owns what exchanges and queues remember of earlier messages: deduplication windows and
//! retained messages. [`Router`] borrows the catalog and the queues as well, and knows no connection and no
//! consumer. Every message enters its queue through [`admission`].

mod admission;
mod dedup;
mod fan_outs;
mod forwarding;
mod marks;
mod moves;
mod recalls;
mod relayed;
mod retained;
mod retained_shares;
mod route;
mod rules;
mod selector_aware;

use std::sync::Arc;

use isthmus_model::{QueueId, Stamp, Time};

use self::dedup::DedupWindows;
use self::fan_outs::FanOuts;
use self::recalls::Recalls;
use self::retained::RetainedView;
use super::clients::ClientSessions;
use super::queues::Queues;
use super::stats::Stats;
use super::topology::Catalog;
use super::turn::{DispatcherOptions, Turn};
use crate::Ledger;
use crate::dedup::DedupScope;
use crate::retained::Retained;

pub(crate) use self::admission::{Admission, Admitted, add_placement};
pub(crate) use self::fan_outs::FanOutJob;
pub(crate) use self::moves::{Move, Origin, Targets, copied_bytes};
pub(crate) use self::recalls::RecallTicket;
pub(crate) use self::retained::RetainTarget;
pub use self::retained_shares::RetainedUsage;
pub(crate) use self::retained_shares::UNCOUNTED_BYTES;
pub(crate) use self::route::{Route, headers_of};
pub(crate) use self::rules::Arrival;

/// Deduplication windows and retained messages.
pub(crate) struct Routing {
    windows: DedupWindows,
    retained: RetainedView,
    pub(crate) recalls: Recalls,
    pub(crate) fan_outs: FanOuts,
    /// The latest announcement of each key, for all virtual hosts.
    announced: Retained,
    last_stamp: Stamp,
    /// Reused to save allocations on the hot path.
    buffer: Vec<QueueId>,
}

/// Routes, retains and moves messages.
pub(crate) struct Router<'a> {
    pub(crate) turn: &'a mut Turn,
    pub(crate) queues: &'a mut Queues,
    pub(crate) stats: &'a mut Stats,
    pub(crate) catalog: &'a mut Catalog,
    pub(crate) routing: &'a mut Routing,
    pub(crate) clients: &'a ClientSessions,
}

impl Routing {
    /// The state at the beginning of a term.
    pub(crate) fn recover(options: &DispatcherOptions, ledger: &Ledger) -> Routing {
        Routing {
            windows: DedupWindows::recover(ledger),
            retained: RetainedView::recover(ledger),
            recalls: Recalls::default(),
            fan_outs: FanOuts::recover(ledger),
            announced: Retained::default(),
            last_stamp: Stamp { salt: options.salt(ledger.term()), at: Time(0) },
            buffer: Vec::new(),
        }
    }

    /// An empty vector for the queues of a route, to be returned with [`Routing::return_buffer`].
    #[inline]
    pub(crate) fn take_buffer(&mut self) -> Vec<QueueId> {
        self.buffer.clear();
        std::mem::take(&mut self.buffer)
    }

    #[inline]
    pub(crate) fn return_buffer(&mut self, buffer: Vec<QueueId>) {
        self.buffer = buffer;
    }

    /// The log time at which the next retained message expires.
    pub(crate) fn next_expiry(&self) -> Time {
        self.retained.next_expiry()
    }

    pub(crate) fn forget_queue(&mut self, id: QueueId) {
        self.windows.forget(&DedupScope::Queue(id));
    }

    pub(crate) fn forget_exchange(&mut self, vhost: &Arc<str>, name: &Arc<str>) {
        self.retained.forget_exchange(vhost, name);
        let (vhost, name) = (Arc::clone(vhost), Arc::clone(name));
        self.windows.forget(&DedupScope::Exchange { vhost, name });
    }

    pub(crate) fn forget_vhost(&mut self, vhost: &str) {
        self.windows.forget_exchanges_of(vhost);
        self.retained.forget_vhost(vhost);
    }
}
