//! Evaluates the filters of bindings in the publisher's task; see [`isthmus_core::filtering`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use isthmus_core::Dispatcher;
use isthmus_core::filtering::Readers;
use isthmus_core::topology::Topology;
use isthmus_model::{Command, ExchangeKind};
use parking_lot::Mutex;

/// The leader's topology as of its last turn, once any binding has had a filter or somebody
/// needs [`ExchangeKinds`].
pub(crate) struct Prefilter {
    readers: Readers,
    /// Spares publishers the lock in a broker without filters.
    has_filters: AtomicBool,
    is_watched: AtomicBool,
    topology: Mutex<Option<Topology>>,
}

/// Looks up the types of exchanges without waiting for the engine.
pub struct ExchangeKinds(Arc<Prefilter>);

impl ExchangeKinds {
    pub(crate) fn new(prefilter: &Arc<Prefilter>) -> ExchangeKinds {
        prefilter.is_watched.store(true, Ordering::Relaxed);
        ExchangeKinds(Arc::clone(prefilter))
    }

    /// The type of an exchange as of the leader's last turn; `None` if it is unknown.
    pub fn of(&self, vhost: &str, exchange: &str) -> Option<ExchangeKind> {
        Some(self.0.topology.lock().as_ref()?.exchange(vhost, exchange).ok()?.kind)
    }
}

impl Prefilter {
    pub(crate) fn new(readers: Readers) -> Prefilter {
        let (has_filters, is_watched) = Default::default();
        Prefilter { readers, has_filters, is_watched, topology: Mutex::default() }
    }

    /// How the leader reads messages for routing.
    pub(crate) fn readers(&self) -> Readers {
        self.readers
    }

    /// Follows the leader's topology. Called in each turn, before clients are answered.
    pub(crate) fn follow(&self, dispatcher: &Dispatcher) {
        let current = dispatcher.topology();
        if !current.has_had_filters() && !self.is_watched.load(Ordering::Relaxed) {
            return;
        }
        let mut topology = self.topology.lock();
        if topology.as_ref().is_none_or(|old| old.revision() != current.revision()) {
            *topology = Some(current.clone());
            self.has_filters.store(current.has_had_filters(), Ordering::Relaxed);
        }
    }

    /// The node no longer leads.
    pub(crate) fn clear(&self) {
        self.has_filters.store(false, Ordering::Relaxed);
        *self.topology.lock() = None;
    }

    /// Leaves the verdicts of filters with what `commands` publish in `vhost`.
    #[inline]
    pub(crate) fn apply(&self, vhost: Option<&Arc<str>>, commands: &[Command]) {
        let Some(vhost) = vhost.filter(|_| self.has_filters.load(Ordering::Relaxed)) else {
            return;
        };
        for command in commands {
            let Command::Publish(publish) = command else { continue };
            let Some(topology) = self.topology.lock().clone() else { return };
            self.readers().prefilter(&topology, vhost, &publish.batch);
        }
    }
}
