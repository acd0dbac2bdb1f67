//! Passes the dispatcher's notices about queues on to the service that waits for them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use isthmus_core::{Dispatcher, Ledger};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::federation::FederationNotices;

/// The virtual host and the name of a queue.
pub type QueueName = (Arc<str>, Arc<str>);

/// Queues that need a service's attention. Each kind of notice has one reader.
#[derive(Debug, Default)]
pub struct QueueNotices {
    /// Durable queues that were created or deleted, or whose attributes were set. A change is here
    /// before its author is answered.
    pub redefined: Notices,
    /// Queues of services with messages that are ready and that nobody takes.
    pub unattended: Notices,
    /// What federation links must follow.
    pub federation: FederationNotices,
    /// The committed virtual hosts, also on a standby.
    pub(crate) vhosts: Mutex<Arc<BTreeSet<Arc<str>>>>,
    /// Whether `redefined` has a reader; otherwise it would grow for ever.
    keeps_redefined: AtomicBool,
}

impl QueueNotices {
    /// Fills [`QueueNotices::redefined`] from now on.
    pub fn keep_redefined(&self) {
        self.keeps_redefined.store(true, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn follow_vhosts(&self, ledger: &Ledger) {
        let (mut known, names) = (self.vhosts.lock(), ledger.topology().vhost_names());
        if !Arc::ptr_eq(&known, names) {
            *known = Arc::clone(names);
        }
    }

    /// Called in each turn, before clients are answered.
    #[inline]
    pub(crate) fn follow(&self, dispatcher: &mut Dispatcher) {
        self.federation.follow(dispatcher);
        let redefined = dispatcher.take_redefined_queues();
        if !redefined.is_empty() && self.keeps_redefined.load(Ordering::Relaxed) {
            self.redefined.add(redefined);
        }
        let unattended = dispatcher.take_unattended_queues();
        if !unattended.is_empty() {
            self.unattended.add(unattended);
        }
    }
}

/// Queues that the reader has not taken yet.
#[derive(Debug, Default)]
pub struct Notices {
    queues: Mutex<BTreeSet<QueueName>>,
    added: Notify,
}

impl Notices {
    /// Adds queues, and wakes the reader.
    pub fn add(&self, queues: impl IntoIterator<Item = QueueName>) {
        self.queues.lock().extend(queues);
        self.added.notify_one();
    }

    /// The queues that were added since the last call.
    pub fn take(&self) -> BTreeSet<QueueName> {
        std::mem::take(&mut *self.queues.lock())
    }

    /// Completes once there are queues to take.
    pub async fn wait(&self) {
        while self.queues.lock().is_empty() {
            self.added.notified().await;
        }
    }
}
