//! What a member with damaged data needs from consensus and from its peers.

use std::io;

use futures_util::future::BoxFuture;
use isthmus_storage::LogId;

use super::machine::committed_of;
use super::{Committed, Member, MemberAddress};
use crate::raft::{Incoming, Install, RaftLogReader};

/// Stores a snapshot that ends at the given entry, without installing it.
pub type Stage<'a> =
    Box<dyn FnOnce(LogId, Incoming) -> BoxFuture<'a, io::Result<Install>> + Send + 'a>;

impl Member {
    /// Requests a snapshot from `peer`, which need not be the leader. Consensus is not involved,
    /// because it ignores a snapshot of entries that are already committed here.
    ///
    /// # Errors
    /// If the peer refuses, the transfer fails, or `stage` does.
    pub fn fetch_snapshot<'a>(
        &'a self,
        peer: &'a MemberAddress,
        stage: Stage<'a>,
    ) -> BoxFuture<'a, io::Result<Install>> {
        Box::pin(self.dialer.fetch_snapshot(peer, stage))
    }

    /// Whether this member lost its log and has not caught up yet.
    pub fn has_vote_floor(&self) -> bool {
        self.directory.vote_floor().is_some()
    }

    /// Whether a log that is committed and durable up to `last` replaces the one that was lost.
    pub fn reaches_vote_floor(&self, last: LogId) -> bool {
        let Some(floor) = self.directory.vote_floor() else { return true };
        // The leader of the floor's term knows which acknowledgements it has counted.
        let has_leader_reported =
            self.role_state.borrow().term == floor.term && self.directory.leader_silent().is_some();
        let has_reported_entries = last.term == floor.term && last >= self.directory.acknowledged();
        last >= floor || (has_leader_reported && has_reported_entries)
    }

    /// Lets this member vote by its own log again, and campaign.
    pub fn clear_vote_floor(&self) {
        if self.has_vote_floor() {
            self.directory.set_vote_floor(None);
            self.raft.runtime_config().elect(true);
        }
    }
}

impl RaftLogReader {
    /// Reads the first few of the committed entries `from..=last`.
    ///
    /// # Errors
    /// If the log cannot be read.
    pub async fn read_committed(&self, from: u64, last: u64) -> io::Result<Vec<Committed>> {
        Ok(self.read_to_apply(from, last + 1).await?.into_iter().map(committed_of).collect())
    }
}
