//! Keeps a follower from filling its disk with log entries.
//!
//! It counts what arrives between two measurements, so it does not depend on how soon the leader
//! hears of an alarm. Entries that wait for the disk are in no measurement, so they hold a promise of
//! their space. Heartbeats and votes always pass.

use std::sync::Arc;
use std::time::Duration;

use isthmus_storage::fs::{Reserve, SpacePromise};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::rpc::Append;
use crate::raft::convert::id_to_log;

/// How long an append waits for space; less than the leader waits for its response.
const HOLD: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);

/// A leader that still wants an append stored has sent it again by then.
const REFUSAL_EXPIRY: Duration = Duration::from_secs(10);

/// How many more bytes of entries a follower accepts.
#[derive(Clone, Debug)]
pub struct Allowance {
    /// An append is accepted while any of this is left,
    pub soft_bytes: u64,
    /// and only if it leaves this much available.
    pub floor_bytes: u64,
    /// The reserve of the follower's disk.
    pub reserve: Arc<Reserve>,
}

impl Allowance {
    fn promise(&self, bytes: u64) -> Option<SpacePromise> {
        (self.soft_bytes > 0).then(|| self.reserve.promise(bytes, self.floor_bytes))?
    }
}

/// An append with the space for it, which must be kept until the append is answered.
pub(super) type Admitted = (Append, Option<SpacePromise>);

#[derive(Clone, Copy, Debug)]
struct Refused {
    /// The append's first entry.
    index: u64,
    bytes: u64,
    at: Instant,
}

#[derive(Debug, Default)]
struct State {
    /// `None` for no limit.
    allowance: Option<Allowance>,
    refused: Option<Refused>,
}

/// Admits appends within an [`Allowance`].
#[derive(Debug, Default)]
pub(crate) struct SpaceGate(Mutex<State>);

impl SpaceGate {
    pub(crate) fn allow(&self, allowance: Allowance) {
        let mut state = self.0.lock();
        let fits = |bytes| allowance.promise(bytes).is_some();
        state.refused.take_if(|it| fits(it.bytes) || it.at.elapsed() > REFUSAL_EXPIRY);
        state.allowance = Some(allowance);
    }

    /// The entry that this node has no space for.
    pub(crate) fn refused_index(&self) -> Option<u64> {
        self.0.lock().refused.map(|refused| refused.index)
    }

    /// Waits until there is space for `append`, which has `bytes`; `None` if there is none in time.
    pub(super) async fn admit(&self, append: Append, bytes: u64) -> Option<Admitted> {
        if append.entries.is_empty() || self.0.lock().allowance.is_none() {
            return Some((append, None));
        }
        let mut waited = Duration::ZERO;
        loop {
            if let Some(promise) = self.take(bytes) {
                return Some((append, Some(promise)));
            }
            if waited >= HOLD {
                let index = append.prev_log_id.as_ref().map_or(0, |id| id_to_log(id).index) + 1;
                self.0.lock().refused = Some(Refused { index, bytes, at: Instant::now() });
                return None;
            }
            sleep(POLL).await;
            waited += POLL;
        }
    }

    fn take(&self, bytes: u64) -> Option<SpacePromise> {
        let mut state = self.0.lock();
        let allowance = state.allowance.as_mut()?;
        let promise = allowance.promise(bytes)?;
        // Messages are stored twice for a while: in the log and in pages.
        allowance.soft_bytes = allowance.soft_bytes.saturating_sub(2 * bytes);
        state.refused = None;
        Some(promise)
    }
}
