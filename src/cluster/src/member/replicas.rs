//! Disaster-recovery replicas: learners that never become voters.

use std::collections::BTreeMap;

use openraft::ChangeMembers;

use super::changes::replaced_by;
use super::{ChangeError, Member, MemberAddress, MemberId, Role};
use crate::raft::{Drain, MemberNode, drain_of};

impl Member {
    /// Checks that `id` may join as a replica, or as a voter. A node number keeps its role, so that
    /// a mistake in a configuration neither replaces a voter nor gives a distant node a vote.
    ///
    /// # Errors
    /// [`ChangeError::Refused`], with the reason.
    pub fn check_join(&self, id: MemberId, as_replica: bool) -> Result<(), ChangeError> {
        if let Some(successor) = self.fenced_by() {
            return Err(ChangeError::Fenced(successor.node()));
        }
        let (status, node) = (self.status(), id.node());
        let mut same_node = status.peers.iter().filter(|peer| peer.peer.id.node() == node);
        let reason = match (same_node.any(|peer| peer.is_replica != as_replica), as_replica) {
            (true, true) => format!(
                "node {node} is a voter of this cluster: give the replica a node number of its \
                 own, or remove cluster.role from its configuration"
            ),
            (true, false) => format!(
                "node {node} is a replica of this cluster: set cluster.role to \"replica\", or \
                 first run `isthmus cluster remove {node}`"
            ),
            (false, true) if status.drain != Drain::Off => return Err(drained()),
            (false, _) => return Ok(()),
        };
        Err(ChangeError::Refused(reason))
    }

    /// Adds `peer` as a replica. It replaces earlier incarnations of the same node, unless one is
    /// running.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn add_replica(&self, peer: &MemberAddress) -> Result<(), ChangeError> {
        self.check_join(peer.id, true)?;
        let stopped = self.check_eviction(peer.id).await?;
        self.change(|members| {
            self.check_join(peer.id, true)?;
            let node = MemberNode { addr: peer.addr.clone(), replica: Some(Drain::Off) };
            Ok(ChangeMembers::Batch(vec![
                ChangeMembers::RemoveNodes(replaced_by(peer.id, members, &stopped)?),
                ChangeMembers::AddNodes(BTreeMap::from([(peer.id.0, node)])),
            ]))
        })
        .await
    }

    /// Sets the drain state of the cluster.
    ///
    /// # Errors
    /// See [`ChangeError`]. Also fails if the cluster has no replica.
    pub async fn set_drain(&self, drain: Drain) -> Result<(), ChangeError> {
        self.leader_status()?;
        self.change(|members| {
            self.check_not_fenced(members)?;
            if drain == Drain::Complete && drain_of(members) == Drain::Off {
                return Err(ChangeError::Refused("the cluster has been resumed".to_owned()));
            }
            let replicas = members.nodes().filter(|(_, node)| node.is_replica());
            let nodes: BTreeMap<u64, MemberNode> = replicas
                .map(|(id, node)| (*id, MemberNode { replica: Some(drain), ..node.clone() }))
                .collect();
            if nodes.is_empty() {
                return Err(ChangeError::Refused("the cluster has no replica".to_owned()));
            }
            Ok(ChangeMembers::SetNodes(nodes))
        })
        .await
    }

    /// The last entry that all replicas are known to have; `None` unless this member leads a
    /// cluster with replicas.
    pub fn replicated_upto(&self) -> Option<u64> {
        let status = self.status();
        let replicas = status.peers.iter().filter(|peer| peer.is_replica);
        replicas.map(|peer| peer.matched.unwrap_or(0)).min().filter(|_| status.role == Role::Leader)
    }

    /// Stops sending the entries up to `index` to replicas, so that they can be purged. Call it
    /// after [`Member::checkpointed`] has requested that purge.
    pub fn cut_off_replicas(&self, index: u64) {
        self.cutoff.raise(index);
    }
}

/// Replicas carry the drain state, so they must not change while it is set.
pub(super) fn drained() -> ChangeError {
    ChangeError::Refused("the cluster is drained: run `isthmus cluster resume` first".to_owned())
}
