//! Sessions: what the dispatcher has of each connection.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_model::{CommandError, ConsumerId, QueueId, SessionId, WindowId};

use super::Dispatcher;
use super::clients::OpenClient;
use super::commands::Requests;
use super::consumer::CreditWindow;
use super::keys::Keys;
use super::transaction::Transactions;
use super::unread::Unread;
use crate::few::FewMap;

type Queues = BTreeSet<QueueId>;

/// One connection. There are many, so what only few of them need is boxed.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) vhost: Arc<str>,
    pub(super) user: Arc<str>,
    /// The lasting session that it has open.
    pub(super) client: Option<OpenClient>,
    /// Whether its virtual host was deleted. It may not use a new one of the same name.
    pub(super) has_lost_vhost: bool,
    /// Keys in the table of consumers.
    pub(super) consumers: FewMap<ConsumerId, usize>,
    pub(super) windows: FewMap<WindowId, CreditWindow>,
    pub(super) unread: Unread,
    /// Consumers that got nothing because the outbox was full.
    pub(super) paused: Keys,
    /// The number of the latest log entry that holds an effect of this session, or one that it has
    /// seen an effect of: what it is told waits for that entry.
    pub(super) last_entry: u64,
    /// Requests that wait, if any do.
    pub(super) waiting: Option<Box<Requests>>,
    /// Whether the first of them was begun and goes on with a later turn.
    pub(super) is_unfinished: bool,
    /// Whether its connection has ended. It gets no more messages, and is cleared away.
    pub(super) has_left: bool,
    /// Whether that is done at once, so that nothing can be left for later.
    pub(super) closing: bool,
    /// Transactions that were begun, if any ever was.
    pub(super) transactions: Option<Box<Transactions>>,
    /// Queues that are deleted with the session.
    pub(super) exclusive_queues: FewMap<QueueId, ()>,
    /// Queues that it has deliveries of, if it ever had any.
    pub(super) checked_out: Option<Box<CheckedOut>>,
    /// Queues in which its own messages are not enqueued, if there ever were any.
    pub(super) no_local: Option<Box<Queues>>,
}

/// A size class of allocators.
const _: () = assert!(size_of::<Session>() <= 224);

/// The queues that a session has unsettled deliveries of.
#[derive(Debug, Default)]
pub(super) struct CheckedOut {
    /// The queues.
    pub(super) from: Queues,
    /// How many these may be before deleted ones are forgotten.
    pub(super) max: usize,
}

impl Session {
    /// Whether requests wait, so that later ones have to wait behind them.
    pub(super) fn has_waiting(&self) -> bool {
        self.waiting.as_ref().is_some_and(|waiting| !waiting.is_empty())
    }
}

impl Dispatcher {
    /// Opens a session of `user` in `vhost`.
    pub fn open_session(&mut self, id: SessionId, vhost: &Arc<str>, user: &Arc<str>) {
        let session = Session {
            // Every publish reads the name. One that all sessions share stays in the cache.
            vhost: Arc::clone(self.topology.vhost_name(vhost).unwrap_or(vhost)),
            user: Arc::clone(user),
            client: None,
            has_lost_vhost: false,
            consumers: FewMap::default(),
            windows: FewMap::default(),
            unread: Unread::default(),
            paused: Keys::default(),
            last_entry: 0,
            waiting: None,
            is_unfinished: false,
            has_left: false,
            closing: false,
            transactions: None,
            exclusive_queues: FewMap::default(),
            checked_out: None,
            no_local: None,
        };
        self.sessions.insert(id, Box::new(session));
    }

    /// The virtual host that a session may use.
    pub(super) fn vhost_of(&self, id: SessionId) -> Result<Arc<str>, CommandError> {
        match self.sessions.get(&id) {
            None => Err(CommandError::Invalid("the session is over".into())),
            Some(session) if session.has_lost_vhost => {
                Err(CommandError::NotFound(format!("vhost '{}' is deleted", session.vhost)))
            }
            Some(session) => Ok(Arc::clone(&session.vhost)),
        }
    }

    /// `bytes` of the session's deliveries have been written to its client.
    pub fn written(&mut self, id: SessionId, bytes: u64) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        session.unread.written(&mut self.unread, bytes, self.clock.monotonic);
        let paused = std::mem::take(&mut session.paused);
        self.wake_waiting(&paused, |consumer| consumer.waits_for_outbox = false);
    }
}
