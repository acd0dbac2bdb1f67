//! The dispatcher's state for one connection.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_model::{ConsumerId, QueueId, WindowId};

use super::requests::Requests;
use super::unread::Unread;
use crate::dispatcher::cleanup::{Departure, Rules};
use crate::dispatcher::clients::OpenClient;
use crate::dispatcher::consumers::CreditWindow;
use crate::dispatcher::queues::Keys;
use crate::dispatcher::transactions::SessionTransactions;
use crate::dispatcher::turn::Proposals;
use crate::few::FewMap;

type Queues = BTreeSet<QueueId>;

/// One connection. There are many, so what only few of them need is boxed.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) vhost: Arc<str>,
    pub(crate) user: Arc<str>,
    /// Its protocol, as an index into [`crate::Dispatcher::protocol_counters`].
    pub(crate) protocol: u8,
    /// The persistent session that it has open.
    pub(crate) client: Option<OpenClient>,
    /// Keys in the table of consumers.
    pub(crate) consumers: FewMap<ConsumerId, usize>,
    pub(crate) windows: FewMap<WindowId, CreditWindow>,
    pub(crate) unread: Unread,
    /// Consumers that got nothing because the outbox was full.
    pub(crate) paused: Keys,
    /// The number of the latest log entry that holds an effect of this session, or one that it has
    /// seen an effect of: what it is told waits for that entry.
    pub(super) last_entry: u64,
    /// Requests that wait, if any do.
    pub(crate) waiting: Option<Box<Requests>>,
    /// How its connection ends, once that is reported.
    pub(crate) departure: Option<Departure>,
    /// Whether its connection has ended. It gets no more messages, and is cleaned up.
    pub(crate) has_left: bool,
    /// Whether that is done at once, so that nothing can be left for later.
    pub(crate) closing: bool,
    /// Transactions that were begun, if any ever was.
    pub(crate) transactions: Option<Box<SessionTransactions>>,
    /// Queues that are deleted with the session.
    pub(crate) exclusive_queues: FewMap<QueueId, ()>,
    /// Queues that it has deliveries of, if it ever had any.
    pub(crate) checked_out: Option<Box<CheckedOut>>,
    /// Queues in which its own messages are not enqueued, if there ever were any.
    pub(crate) no_local: Option<Box<Queues>>,
}

/// A size class of allocators.
const _: () = assert!(size_of::<Session>() <= 224);

/// The queues that a session has unsettled deliveries of.
#[derive(Debug, Default)]
pub(crate) struct CheckedOut {
    /// The queues.
    pub(crate) from: Queues,
    /// How many these may be before deleted ones are forgotten.
    pub(crate) max: usize,
}

impl Session {
    /// The rules for what it gives up. Until its end is reported, the client is responsible.
    pub(crate) fn rules(&self) -> Rules {
        self.departure.unwrap_or_default().rules()
    }

    /// Whether an effect of it waits for a commit.
    pub(crate) fn has_outstanding(&self, proposals: &Proposals) -> bool {
        !proposals.is_committed(self.last_entry)
    }

    /// Whether requests wait, so that later ones have to wait behind them.
    pub(crate) fn has_waiting(&self) -> bool {
        self.waiting.as_ref().is_some_and(|waiting| !waiting.is_empty())
    }
}
