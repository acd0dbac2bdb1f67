//! Keeps a follower from filling its disk with log entries.
//!
//! It counts what arrives between two measurements, so it does not depend on how soon the leader
//! hears of an alarm. Heartbeats and votes always pass.

use std::time::Duration;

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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowance {
    /// An append is accepted while any of this is left,
    pub soft_bytes: u64,
    /// and only if it fits into this.
    pub hard_bytes: u64,
}

impl Allowance {
    fn covers(self, bytes: u64) -> bool {
        self.soft_bytes > 0 && self.hard_bytes >= bytes
    }
}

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
        state.allowance = Some(allowance);
        state.refused.take_if(|it| allowance.covers(it.bytes) || it.at.elapsed() > REFUSAL_EXPIRY);
    }

    /// The entry that this node has no space for.
    pub(crate) fn refused_index(&self) -> Option<u64> {
        self.0.lock().refused.map(|refused| refused.index)
    }

    /// Waits until there is space for `append`, which has `bytes`; `None` if there is none in time.
    pub(super) async fn admit(&self, append: Append, bytes: u64) -> Option<Append> {
        let mut waited = Duration::ZERO;
        while !append.entries.is_empty() && !self.take(bytes) {
            if waited >= HOLD {
                let index = append.prev_log_id.as_ref().map_or(0, |id| id_to_log(id).index) + 1;
                self.0.lock().refused = Some(Refused { index, bytes, at: Instant::now() });
                return None;
            }
            sleep(POLL).await;
            waited += POLL;
        }
        Some(append)
    }

    fn take(&self, bytes: u64) -> bool {
        let mut state = self.0.lock();
        let Some(allowance) = &mut state.allowance else { return true };
        if !allowance.covers(bytes) {
            return false;
        }
        // Messages are stored twice for a while: in the log and in pages.
        allowance.soft_bytes = allowance.soft_bytes.saturating_sub(2 * bytes);
        allowance.hard_bytes -= bytes;
        state.refused = None;
        true
    }
}
