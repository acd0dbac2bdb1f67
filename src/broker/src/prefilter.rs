//! Evaluates the filters of bindings in the publisher's task; see [`isthmus_core::filtering`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use isthmus_core::filtering::Readers;
use isthmus_core::topology::Topology;
use isthmus_model::Command;
use parking_lot::Mutex;

/// The leader's topology as of its last turn, once any binding has had a filter.
pub(crate) struct Prefilter {
    pub(crate) readers: Readers,
    /// Spares publishers the lock in a broker without filters.
    has_topology: AtomicBool,
    topology: Mutex<Option<Topology>>,
}

impl Prefilter {
    pub(crate) fn new(readers: Readers) -> Prefilter {
        Prefilter { readers, has_topology: AtomicBool::new(false), topology: Mutex::default() }
    }

    /// Follows the leader's topology. Called in each turn, before clients are answered.
    pub(crate) fn follow(&self, current: &Topology) {
        if !current.has_had_filters() {
            return;
        }
        let mut topology = self.topology.lock();
        if topology.as_ref().is_none_or(|old| old.revision() != current.revision()) {
            *topology = Some(current.clone());
            self.has_topology.store(true, Ordering::Relaxed);
        }
    }

    /// The node no longer leads.
    pub(crate) fn clear(&self) {
        self.has_topology.store(false, Ordering::Relaxed);
        *self.topology.lock() = None;
    }

    /// Leaves the verdicts of filters with what `commands` publish in `vhost`.
    #[inline]
    pub(crate) fn apply(&self, vhost: Option<&Arc<str>>, commands: &[Command]) {
        let Some(vhost) = vhost.filter(|_| self.has_topology.load(Ordering::Relaxed)) else {
            return;
        };
        for command in commands {
            let Command::Publish(publish) = command else { continue };
            let Some(topology) = self.topology.lock().clone() else { return };
            self.readers.prefilter(&topology, vhost, &publish.batch);
        }
    }
}
