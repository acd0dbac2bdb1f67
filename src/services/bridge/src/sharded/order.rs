//! Keeps shards from overtaking each other in a backlog, which would make records late for a query
//! that reads the destination.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Fetched;

/// A shard that cannot be read stops the others for this long.
const PATIENCE: Duration = Duration::from_secs(30);

/// Live records do not wait for the next poll of a shard that had none.
const POLL_SLACK_MS: u64 = 2_000;

/// Stands for the children of the shards that have ended. No shard has this ID.
const CHILDREN: &str = "";

/// A read that is under way, or is about to be.
struct Awaited {
    /// It returns no record that arrived before this time.
    from_ms: u64,
    /// When the other shards stop waiting for it, once they have begun.
    deadline: Option<Instant>,
}

#[derive(Default)]
pub(super) struct ArrivalOrder(HashMap<Arc<str>, Awaited>);

impl ArrivalOrder {
    /// Nothing is known of the next records of `shard`.
    pub(super) fn start(&mut self, shard: &Arc<str>) {
        self.0.insert(Arc::clone(shard), Awaited { from_ms: 0, deadline: None });
    }

    /// The children of a shard cannot start until its end is stored, and their records come next.
    pub(super) fn await_children(&mut self) {
        self.start(&CHILDREN.into());
    }

    pub(super) fn children_have_started(&mut self) {
        self.0.remove(CHILDREN);
    }

    /// Notes what is left of a shard's last read.
    pub(super) fn update(&mut self, shard: &Arc<str>, fetched: &Fetched) {
        let (is_caught_up, read_ms) = (fetched.behind_ms == Some(0), fetched.read_ms.end);
        // A feed without times reports new records at once.
        if !fetched.records.is_empty() || fetched.is_end || (is_caught_up && read_ms == 0) {
            self.0.remove(shard);
            return;
        }
        let from_ms = read_ms.max(fetched.arrivals.last().copied().unwrap_or(0));
        let from_ms = from_ms + if is_caught_up { POLL_SLACK_MS } else { 0 };
        self.0.insert(Arc::clone(shard), Awaited { from_ms, deadline: None });
    }

    /// The latest arrival time that may be forwarded, if the next record has `next_ms`.
    pub(super) fn limit(&mut self, next_ms: u64, now: Instant) -> u64 {
        self.0.retain(|_, read| {
            read.from_ms >= next_ms || now < *read.deadline.get_or_insert(now + PATIENCE)
        });
        self.0.values().map(|read| read.from_ms).min().unwrap_or(u64::MAX)
    }

    /// When the limit rises without a read.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.values().filter_map(|read| read.deadline).min()
    }
}
