//! Detects a leader whose log contradicts an entry that this node has committed.
//!
//! Raft rules that out, so openraft takes any entry up to its commit index as matching, and would
//! continue on top of different data. It still happens if data directories are rolled back, or
//! written outside of the cluster.
//!
//! Comparing with the last committed entry is enough: a leader cannot replicate past its index
//! without naming an entry there or one that follows it, and equal entries have equal predecessors.

use std::cmp::Ordering;

use isthmus_storage::LogId;
use openraft::{Raft, async_runtime::watch::WatchReceiver, storage::RaftStateMachine};
use tokio::sync::watch;

use super::{identity::MemberId, rpc::Append};
use crate::raft::{RaftTypes, Vote, convert::id_to_log};

/// Two entries that cannot be in the same log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the leader, node {}, has entry {} of term {}, which contradicts entry {} of term {} that this \
     node has committed",
    .leader.node(), .received.index, .received.term, .committed.index, .committed.term
)]
pub struct Divergence {
    /// The member that has sent the other entry.
    pub leader: MemberId,
    received: LogId,
    committed: LogId,
}

/// openraft, behind a check of what leaders send.
pub(super) struct Guarded<SM: RaftStateMachine<RaftTypes>> {
    pub(super) raft: Raft<RaftTypes, SM>,
    pub(super) divergence: watch::Sender<Option<Divergence>>,
}

impl<SM: RaftStateMachine<RaftTypes>> Clone for Guarded<SM> {
    fn clone(&self) -> Self {
        Self { raft: self.raft.clone(), divergence: self.divergence.clone() }
    }
}

impl<SM: RaftStateMachine<RaftTypes>> Guarded<SM> {
    /// Whether openraft may get a request that names `ids` of the leader's log. After a divergence
    /// it gets none.
    pub(super) async fn accepts(&self, leader: Vote, ids: Vec<LogId>) -> bool {
        if self.divergence.borrow().is_some() {
            return false;
        }
        let committed = self.raft.metrics().borrow_watched().local_committed;
        if committed.is_some_and(|own| ids.iter().all(|id| fits(*id, id_to_log(&own)))) {
            return true;
        }
        // The metrics are empty at first, and their vote can be older than their commit index.
        let found = self.raft.with_raft_state(move |state| {
            let committed = id_to_log(state.local_committed()?);
            // A faulty disk can lose a vote and keep the entries of its term.
            let term = state.vote_ref().leader_id.term.max(state.log_ids.last()?.leader_id.term);
            find(term, committed, leader, &ids)
        });
        match found.await {
            Ok(None) => true,
            Ok(found) => {
                self.divergence.send_replace(found);
                false
            }
            // openraft has stopped.
            Err(_) => false,
        }
    }
}

/// The entries of the leader's log that `append` names.
pub(super) fn ids_in(append: &Append) -> Vec<LogId> {
    let entries = append.entries.iter().map(|entry| &entry.log_id);
    append.prev_log_id.iter().chain(entries).chain(&append.leader_commit).map(id_to_log).collect()
}

fn find(own_term: u64, committed: LogId, leader: Vote, ids: &[LogId]) -> Option<Divergence> {
    // A deposed leader may lack what was committed since. openraft refuses it.
    if leader.leader_id.term < own_term {
        return None;
    }
    let received = *ids.iter().find(|id| !fits(**id, committed))?;
    Some(Divergence { leader: MemberId(leader.leader_id.voted_for), received, committed })
}

/// Whether one log can have both entries: its terms never decrease.
fn fits(id: LogId, committed: LogId) -> bool {
    match id.index.cmp(&committed.index) {
        Ordering::Less => id.term <= committed.term,
        Ordering::Equal => id.term == committed.term,
        Ordering::Greater => id.term >= committed.term,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For a node in term 6 that has committed entry 20 of term 4.
    fn diverges(leader_term: u64, (index, term): (u64, u64)) -> bool {
        let leader = Vote::new_committed(leader_term, 2);
        find(6, LogId { index: 20, term: 4 }, leader, &[LogId { index, term }]).is_some()
    }

    #[test]
    fn resent_and_new_entries_fit() {
        for id in [(1, 0), (19, 3), (19, 4), (20, 4), (21, 4), (21, 6)] {
            assert!(!diverges(6, id), "{id:?}");
        }
    }

    #[test]
    fn only_a_current_leader_can_contradict() {
        for id in [(19, 5), (20, 3), (20, 5), (21, 3)] {
            assert!(diverges(6, id) && diverges(7, id), "{id:?}");
            assert!(!diverges(5, id), "{id:?}");
        }
    }
}
