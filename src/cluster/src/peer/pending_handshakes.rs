//! Limits how many connections are in their handshake.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};

/// A real peer finishes in a few round trips.
const STALLED_AFTER: Duration = Duration::from_millis(250);

/// The connections in their handshake. Further ones wait in the listen backlog. Only a stalled
/// connection is evicted, so that silent ones cannot block others and a storm makes progress.
#[derive(Debug)]
pub(super) struct PendingHandshakes {
    max: usize,
    state: Mutex<State>,
    finished: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// How many handshakes have begun so far.
    count: u64,
    /// The pending ones with their numbers and starts, oldest first. Dropping the sender evicts one.
    pending: VecDeque<(u64, Instant, oneshot::Sender<()>)>,
}

/// A connection in its handshake, until dropped.
#[derive(Debug)]
pub(super) struct PendingHandshake {
    all: Arc<PendingHandshakes>,
    number: u64,
    evicted: oneshot::Receiver<()>,
}

impl PendingHandshakes {
    /// Allows `max` at the same time.
    pub(super) fn new(max: usize) -> Self {
        Self { max: max.max(1), state: Mutex::default(), finished: Notify::new() }
    }

    /// Waits until another connection may be added.
    pub(super) async fn ready(&self) {
        loop {
            let finished = self.finished.notified();
            let oldest = match &self.state.lock().pending {
                pending if pending.len() < self.max => return,
                pending => pending[0].1,
            };
            if timeout_at(oldest + STALLED_AFTER, finished).await.is_err() {
                return;
            }
        }
    }

    /// Adds a connection, and evicts the oldest if there are too many.
    pub(super) fn add(self: &Arc<Self>) -> PendingHandshake {
        let (sender, evicted) = oneshot::channel();
        let mut state = self.state.lock();
        if state.pending.len() >= self.max {
            state.pending.pop_front();
        }
        state.count += 1;
        let number = state.count;
        state.pending.push_back((number, Instant::now(), sender));
        PendingHandshake { all: Arc::clone(self), number, evicted }
    }
}

impl PendingHandshake {
    /// Waits until this connection is evicted.
    pub(super) async fn evicted(&mut self) {
        // The sender is only ever dropped.
        drop((&mut self.evicted).await);
    }
}

impl Drop for PendingHandshake {
    fn drop(&mut self) {
        self.all.state.lock().pending.retain(|(number, ..)| *number != self.number);
        self.all.finished.notify_waiters();
    }
}
