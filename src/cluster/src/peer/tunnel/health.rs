//! Whether the other node of a tunnel responds.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Far above a round trip within a cluster.
const PONG_LATE: Duration = Duration::from_millis(250);

/// Tells a silent client from a silent node that forwards it. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct TunnelHealth {
    /// When the unanswered ping was sent.
    pinged_at: Arc<Mutex<Option<Instant>>>,
}

impl TunnelHealth {
    pub(super) fn ping_sent(&self) {
        *self.pinged_at.lock() = Some(Instant::now());
    }

    pub(super) fn pong_received(&self) {
        *self.pinged_at.lock() = None;
    }

    /// Whether a ping is overdue, or was when the tunnel ended.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        self.pinged_at.lock().is_some_and(|at| at.elapsed() > PONG_LATE)
    }
}
