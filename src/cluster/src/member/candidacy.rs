//! Keeps an unfit member from leading.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use super::{Member, MemberId};
use crate::peer::Condition;

impl Member {
    /// Allows or forbids this member to start elections. It votes either way.
    pub fn allow_campaigns(&self, is_allowed: bool) {
        self.raft.runtime_config().elect(is_allowed && !self.has_vote_floor());
    }

    /// Sends no appends of `term` for `duration`, beginning after `delay`. A leader whose transfer
    /// has failed keeps retrying them, and each one that arrives postpones the election.
    pub fn suspend_replication(&self, term: u64, delay: Duration, duration: Duration) {
        let from = Instant::now() + delay;
        self.heard.suspend(term, from..from + duration);
    }

    /// Whether this member has voted in an election that may still be waiting for a disk.
    pub fn is_electing(&self) -> bool {
        self.directory.vote_timer().is_running()
    }

    /// The condition of any member, if it is known.
    pub fn condition_of(&self, member: MemberId) -> Option<Condition> {
        match member == self.id {
            true => Some(self.health().own()),
            false => self.health().of(member).map(|report| report.condition),
        }
    }

    /// The last entry that was passed to the state machine.
    pub fn applied(&self) -> u64 {
        self.raft.metrics().borrow_watched().last_applied.map_or(0, |id| id.index + 1)
    }

    /// The highest commit index that a leader has sent since this process started.
    pub fn leader_commit(&self) -> Option<u64> {
        self.directory.leader_commit()
    }
}
