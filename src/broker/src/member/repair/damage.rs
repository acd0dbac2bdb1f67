//! Collects reports of damage, and publishes the state of the repair.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use isthmus_cluster::peer::Directory;
use isthmus_storage::Error;
use parking_lot::Mutex;

use crate::engine::Engine;

/// The damage of one member. It changes only within turns, so it agrees with the engine.
pub(crate) struct Damage {
    directory: Directory,
    /// Whether the cluster has other voters. Otherwise damage is fatal, as on a single broker.
    has_peers: AtomicBool,
    /// An error that is not in the damage note yet.
    unnoted: Mutex<Option<Error>>,
    repairs: AtomicU64,
}

impl Damage {
    pub(crate) fn new(directory: Directory, has_peers: bool) -> Damage {
        let (has_peers, repairs) = (has_peers.into(), AtomicU64::new(0));
        Damage { directory, has_peers, unnoted: Mutex::default(), repairs }
    }

    pub(super) fn set_has_peers(&self, has_peers: bool) {
        self.has_peers.store(has_peers, Ordering::Relaxed);
    }

    pub(crate) fn can_repair(&self) -> bool {
        super::is_enabled() && self.has_peers.load(Ordering::Relaxed)
    }

    /// Whether `error` is damage that peers can repair.
    pub(crate) fn is_repairable(&self, error: &Error) -> bool {
        self.can_repair() && error.damage().is_some()
    }

    /// Suspends the engine until a snapshot with entry `needed` has replaced its ledger.
    pub(crate) fn report(&self, engine: &mut Engine, error: Error, needed: u64) {
        self.announce(error.damage().unwrap_or_default());
        self.unnoted.lock().get_or_insert(error);
        engine.suspend(needed);
    }

    /// Marks the node as damaged.
    pub(crate) fn announce(&self, damage: String) {
        if self.is_present() {
            return;
        }
        tracing::error!(%damage, "found damaged data; repairing it from the other nodes. Check this node's disk");
        self.directory.health().update(|own| (own.is_damaged, own.damage) = (true, Some(damage)));
    }

    pub(crate) fn is_present(&self) -> bool {
        self.directory.health().own().is_damaged
    }

    pub(super) fn take_unnoted(&self) -> Option<Error> {
        self.unnoted.lock().take()
    }

    /// Publishes why the repair is not making progress.
    pub(super) fn set_obstacle(&self, reason: Option<String>) {
        self.directory.health().update(|own| own.repair_error = reason);
    }

    pub(super) fn clear(&self) {
        self.repairs.fetch_add(1, Ordering::Relaxed);
        self.directory.health().update(|own| {
            (own.is_damaged, own.damage, own.repair_error) = (false, None, None);
        });
        tracing::info!("the damaged data has been repaired");
    }

    /// Repairs completed since the start.
    pub(crate) fn repairs(&self) -> u64 {
        self.repairs.load(Ordering::Relaxed)
    }
}
