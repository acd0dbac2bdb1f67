//! Gives an election as much time as the disks need (ADR 48).
//!
//! Candidate and voters store their votes in turn, twice. On slow disks, each step outlasts the
//! election timeout. So a node that has just stored a vote supports no new campaign until the others
//! have had time to store theirs.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a node may take to store a vote: two syncs, after those that are already queued.
pub(crate) const VOTE_TIMEOUT: Duration = Duration::from_secs(6);

/// Times this node's votes. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct VoteTimer(Arc<Mutex<Option<Instant>>>);

impl VoteTimer {
    pub(super) async fn time<T>(&self, store: impl Future<Output = T>) -> T {
        let started = Instant::now();
        *self.0.lock() = Some(started + VOTE_TIMEOUT);
        let stored = store.await;
        *self.0.lock() = Some(Instant::now() + (started.elapsed() * 2).min(VOTE_TIMEOUT));
        stored
    }

    /// Whether the election of this node's last vote may still be waiting for a disk.
    pub(crate) fn is_running(&self) -> bool {
        self.0.lock().is_some_and(|until| Instant::now() < until)
    }
}
