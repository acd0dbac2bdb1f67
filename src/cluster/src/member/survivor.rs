//! Decides whether a member may replace its cluster because the majority is lost.

use futures_util::future::join_all;
use isthmus_storage::LogId;

use super::{ChangeError, Member, MemberAddress};
use crate::raft::convert::id_to_log;

/// The other members of a cluster that has lost its majority.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// Those that respond.
    pub running: Vec<MemberAddress>,
    /// The node numbers of the others, each with the error.
    pub unreachable: Vec<(u16, String)>,
}

impl Member {
    /// The last entry in this member's log.
    pub async fn last_entry(&self) -> LogId {
        let last = self.raft.with_raft_state(|state| state.log_ids.last().map(id_to_log)).await;
        last.ok().flatten().unwrap_or(LogId::ZERO)
    }

    /// Contacts all members, and checks that they cannot form a majority.
    ///
    /// # Errors
    /// If they can, if the cluster has been replaced already, or if this node lacks data.
    pub async fn check_recovery(&self) -> Result<Survey, ChangeError> {
        let refuse = |reason: &str| Err(ChangeError::Refused(reason.to_owned()));
        self.check_for_successor().await;
        let (_, members) = self.newest_members().await?;
        self.check_not_fenced(&members)?;
        if members.get_node(&self.id.0).is_none() {
            return refuse(
                "this node was removed, or has not received a complete copy of the data",
            );
        }
        let others = self.status().peers.into_iter().map(|status| status.peer);
        let others: Vec<_> = others.filter(|peer| peer.id != self.id).collect();
        let results = join_all(others.iter().map(|peer| self.reach(peer))).await;
        let mut survey = Survey::default();
        for (peer, result) in others.into_iter().zip(results) {
            match result {
                Ok(()) => survey.running.push(peer),
                Err(error) => survey.unreachable.push((peer.id.node(), error)),
            }
        }
        let runs = |id: u64| id == self.id.0 || survey.running.iter().any(|peer| peer.id.0 == id);
        let mut configs = members.get_joint_config().iter();
        if configs.all(|voters| voters.iter().filter(|id| runs(**id)).count() * 2 > voters.len()) {
            return refuse(
                "a majority of the voters is running, so the cluster needs no recovery: see \
                 `isthmus cluster status` and the nodes' logs",
            );
        }
        // The leader may reach voters that this node cannot.
        if self.directory.leader_silent().is_some_and(|time| time < self.changes.election_timeout) {
            return refuse(
                "a leader has just contacted this node: run the command there, or try again if it \
                 has stopped",
            );
        }
        if self.health().own().is_damaged {
            return refuse("this node has damaged data: salvage it, or restore a backup");
        }
        Ok(survey)
    }
}
