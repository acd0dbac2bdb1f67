//! Shows and changes the membership of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{ChangeMembers, Instant};
use thiserror::Error;

use super::changes::replaced_by;
use super::fencing::drain_with_fence;
use super::replicas::drained;
use super::{Lag, Member, MemberId, Role};
use crate::raft::convert::id_to_log;
use crate::raft::{Drain, MemberNode, Membership, drain_of};

/// How many entries a learner may lack when it becomes a voter: as many as are in flight under
/// load.
const LEARNER_LAG_MAX: u64 = 256;

/// A member and its address for other members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAddress {
    /// The member.
    pub id: MemberId,
    /// Its host and port.
    pub addr: String,
}

/// The state of a member as this node knows it. Only the leader knows everything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// Its id, and the address at which this node last reached it, or else the stored one.
    pub peer: MemberAddress,
    /// Whether it votes.
    pub is_voter: bool,
    /// Whether it votes and has finished joining. Until then, the change may be undone or
    /// still needs a majority of the earlier voters, so operators must not count on it.
    pub is_established_voter: bool,
    /// Whether it is a disaster-recovery replica.
    pub is_replica: bool,
    /// How far a replica is behind; only the leader knows, once `matched` is known.
    pub lag: Option<Lag>,
    /// The last entry that it is known to have; only the leader knows.
    pub matched: Option<u64>,
    /// How long ago it last answered; only the leader knows.
    pub silent: Option<Duration>,
}

/// The state of the cluster as a node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterStatus {
    /// The id of this member.
    pub id: MemberId,
    /// The role of this member.
    pub role: Role,
    /// The consensus term.
    pub term: u64,
    /// The leader, if known.
    pub leader: Option<MemberId>,
    /// How long ago a leader last reached this member.
    pub leader_silent: Option<Duration>,
    /// Whether the cluster is drained for a switchover.
    pub drain: Drain,
    /// The last entry in this member's log; 0 if it has none.
    pub last: u64,
    /// The last entry that this member knows to be committed.
    pub committed: u64,
    /// All members, by id.
    pub peers: Vec<PeerStatus>,
}

/// The newest log format that each member reads, as far as this node has heard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberFormats {
    /// The log entry that made them the members.
    pub members_since: u64,
    /// All members but replicas, with the format; `None` for one that this process has not been connected with.
    pub members: Vec<(MemberId, Option<u16>)>,
}

/// Why the membership was not changed.
#[derive(Debug, Error)]
pub enum ChangeError {
    /// Only the leader can change it.
    #[error("this node is not the leader: send the request to the leader")]
    NotLeader,
    /// Another change is in progress.
    #[error("another membership change is in progress: try again in a moment")]
    Busy,
    /// No entry can be committed.
    #[error("a majority of the voters does not respond: see `isthmus cluster status`")]
    NoMajority,
    /// The node with this number has replaced the cluster.
    #[error(
        "this cluster is fenced, because node {0} was promoted or recovered and has replaced it. \
         Use the new cluster, or run `isthmus cluster resume --force` to serve clients beside it"
    )]
    Fenced(u16),
    /// An empty node has the number of this running member.
    #[error("node {} is already running at {}", .0.id.node(), .0.addr)]
    Duplicate(MemberAddress),
    /// The change is invalid.
    #[error("{0}")]
    Refused(String),
    /// openraft has ended. A leader that removes itself may stop before it learns of the commit.
    #[error(
        "this node is shutting down, and the change may have taken effect: see `isthmus cluster \
         status` on another node"
    )]
    Ended,
}

impl Member {
    /// Begins a cluster of `peers`. Each of them may call this, with the same list.
    ///
    /// # Errors
    /// If the node's log is not empty.
    pub async fn initialize(&self, peers: &[MemberAddress]) -> Result<(), ChangeError> {
        let nodes: BTreeMap<u64, MemberNode> =
            peers.iter().map(|peer| (peer.id.0, MemberNode::new(peer.addr.clone()))).collect();
        let done = self.raft.initialize(nodes).await;
        done.map_err(|error| ChangeError::Refused(error.to_string()))
    }

    /// Whether the node belongs to a cluster.
    pub async fn is_initialized(&self) -> bool {
        self.raft.is_initialized().await.unwrap_or(false)
    }

    /// Whether the log of this node has entries, or had some before a purge.
    pub async fn has_entries(&self) -> bool {
        let has = self.raft.with_raft_state(|state| state.log_ids.last().is_some()).await;
        // If openraft has ended, it had been started with entries.
        has.unwrap_or(true) || self.has_vote_floor()
    }

    /// Adds `peer` to the cluster: as a learner until it has caught up, then as a voter. It
    /// replaces earlier incarnations of the same node, unless one is running.
    ///
    /// # Errors
    /// See [`ChangeError`]. Also fails if a later incarnation of the node joins meanwhile.
    pub async fn join(&self, peer: &MemberAddress) -> Result<(), ChangeError> {
        self.check_join(peer.id, false)?;
        let stopped = self.check_eviction(peer.id).await?;
        // Checked for each step, because other changes may come in between.
        let replaced = |members: &Membership| {
            self.check_join(peer.id, false)?;
            replaced_by(peer.id, members, &stopped)
        };
        let add = |members: &Membership| {
            let node = MemberNode::new(peer.addr.clone());
            replaced(members).map(|_| ChangeMembers::AddNodes(BTreeMap::from([(peer.id.0, node)])))
        };
        if stopped.is_empty() {
            self.change(add).await?;
        } else {
            // This locks out the earlier incarnations, so the majority must not depend on them.
            self.change_voters(|members| Ok((add(members)?, members.voter_ids().collect())))
                .await?;
        }
        self.caught_up(peer.id).await?;
        self.change_voters(|members| {
            node_of(members, peer.id)?;
            let (earlier, before) =
                (replaced(members)?, members.voter_ids().collect::<BTreeSet<_>>());
            let mut voters = &before - &earlier;
            voters.insert(peer.id.0);
            // One step, so that the cluster never lacks a voter in between.
            let change = ChangeMembers::Batch(vec![
                ChangeMembers::ReplaceAllVoters(voters.clone()),
                // Incarnations that never became voters.
                ChangeMembers::RemoveNodes(&earlier - &before),
            ]);
            Ok((change, voters))
        })
        .await
    }

    pub(super) fn leader_status(&self) -> Result<ClusterStatus, ChangeError> {
        Some(self.status())
            .filter(|status| status.role == Role::Leader)
            .ok_or(ChangeError::NotLeader)
    }

    /// Waits until a learner lacks no more than the entries in flight. openraft itself would accept
    /// a lag of a few thousand entries. Here an entry is a batch of up to megabytes, and even a new
    /// node without data may lack fewer than that.
    async fn caught_up(&self, id: MemberId) -> Result<(), ChangeError> {
        let mut metrics = self.raft.metrics();
        loop {
            // Marked as seen before the check, so that no change is missed.
            drop(metrics.borrow_and_update());
            let status = self.leader_status()?;
            let Some(peer) = status.peers.iter().find(|peer| peer.peer.id == id) else {
                return Err(ChangeError::Refused(format!("member {id} was removed")));
            };
            if status.peers.iter().any(|other| is_later(other.peer.id, id)) {
                return Err(ChangeError::Refused(format!("member {id} has been replaced")));
            }
            let is_there = |matched: u64| matched + LEARNER_LAG_MAX >= status.last;
            if peer.matched.is_some_and(is_there) {
                return Ok(());
            }
            metrics.changed().await.map_err(|_| ChangeError::Ended)?;
        }
    }

    /// Removes a member permanently, unless the remaining voters would have no working majority.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn remove(&self, id: MemberId) -> Result<(), ChangeError> {
        self.remove_if(id, |members| {
            self.check_not_fenced(members)?;
            if node_of(members, id)?.is_replica() && drain_of(members) != Drain::Off {
                return Err(drained());
            }
            Ok(())
        })
        .await
    }

    pub(super) async fn remove_if(
        &self,
        id: MemberId,
        check: impl Fn(&Membership) -> Result<(), ChangeError>,
    ) -> Result<(), ChangeError> {
        self.change_voters(|members| {
            check(members)?;
            let mut voters: BTreeSet<u64> = members.voter_ids().collect();
            let change = match voters.remove(&id.0) {
                true => ChangeMembers::RemoveVoters(BTreeSet::from([id.0])),
                false => ChangeMembers::RemoveNodes(BTreeSet::from([id.0])),
            };
            if voters.is_empty() {
                let reason = format!("node {} is the only voter, and cannot be removed", id.node());
                return Err(ChangeError::Refused(reason));
            }
            Ok((change, voters))
        })
        .await
    }

    /// Hands leadership to another member, if this one leads. It stops acting as the leader at
    /// once. If the other member is not elected, a normal election follows.
    ///
    /// # Errors
    /// If openraft has ended.
    pub async fn transfer(&self, to: MemberId) -> io::Result<()> {
        let role_state = self.role_state.borrow().clone();
        if role_state.role == Role::Leader {
            self.lease.give_up(role_state.term);
        }
        self.raft.trigger().transfer_leader(to.0).await.map_err(io::Error::other)
    }

    /// Starts an election at once, for a node that is the only voter.
    ///
    /// # Errors
    /// If openraft has ended.
    pub async fn elect(&self) -> io::Result<()> {
        if self.has_vote_floor() {
            return Ok(());
        }
        self.raft.trigger().elect(false).await.map_err(io::Error::other)
    }

    /// The newest log format that this node reads.
    pub fn newest_format(&self) -> u16 {
        self.newest_format
    }

    /// The log format that peers must read.
    pub fn format(&self) -> u16 {
        self.directory.format()
    }

    /// Notes the format of the log. From now on members that do not read it are refused.
    pub fn set_format(&self, format: u16) {
        self.directory.set_format(format);
    }

    /// The newest log format that each member reads, but none that this node does not read itself.
    /// Replicas are left out, so that an absent one does not delay an upgrade.
    pub fn formats(&self) -> MemberFormats {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let stored = &metrics.membership_config;
        let read = |member| match member {
            own if own == self.id => Some(self.newest_format),
            other => self.directory.format_of(other),
        };
        let members = stored.membership().nodes().filter(|(_, node)| !node.is_replica());
        let members = members.map(|(id, _)| MemberId(*id));
        MemberFormats {
            members_since: stored.log_id().as_ref().map_or(0, |id| id_to_log(id).index),
            members: members.map(|member| (member, read(member))).collect(),
        }
    }

    /// The cluster as this node sees it.
    pub fn status(&self) -> ClusterStatus {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let role_state = self.role_state.borrow();
        let stored = &metrics.membership_config;
        let committed = metrics.committed_membership_config.membership();
        let voters: BTreeSet<u64> = stored.membership().voter_ids().collect();
        let matched = |id: &u64| {
            let log_id = (*metrics.replication.as_ref()?.get(id)?)?;
            Some(log_id.index + 1)
        };
        let silent = |id: &u64| {
            let heard = (*metrics.heartbeat.as_ref()?.get(id)?)?;
            Some(heard.elapsed())
        };
        let lag = |matched| self.history.lock().lag(matched, tokio::time::Instant::now());
        let addresses = self.directory.addresses();
        let peers = stored.membership().nodes().map(|(id, node)| PeerStatus {
            peer: MemberAddress {
                id: MemberId(*id),
                addr: addresses.reached(MemberId(*id)).unwrap_or_else(|| node.addr.clone()),
            },
            is_voter: voters.contains(id),
            is_established_voter: is_established_voter(stored.membership(), committed, *id),
            is_replica: node.is_replica(),
            lag: matched(id).filter(|_| node.is_replica()).map(lag),
            matched: matched(id),
            silent: silent(id),
        });
        ClusterStatus {
            id: self.id,
            role: role_state.role,
            term: metrics.current_term,
            leader: metrics.current_leader.map(MemberId),
            leader_silent: self.directory.leader_silent(),
            drain: drain_with_fence(stored.membership(), &self.directory.succession()),
            last: metrics.last_log_index.map_or(0, |index| index + 1),
            committed: metrics.local_committed.map_or(0, |id| id.index + 1),
            peers: peers.collect(),
        }
    }
}

fn is_established_voter(newest: &Membership, committed: &Membership, id: u64) -> bool {
    // The first voters of a cluster do not join it.
    let is_first = committed.voter_ids().next().is_none();
    let is_committed = is_first || committed.voter_ids().any(|voter| voter == id);
    is_committed && newest.get_joint_config().first().is_some_and(|voters| voters.contains(&id))
}

/// Whether `a` is a later incarnation of the same node as `b`.
fn is_later(a: MemberId, b: MemberId) -> bool {
    a.node() == b.node() && a > b
}

pub(super) fn node_of(members: &Membership, id: MemberId) -> Result<MemberNode, ChangeError> {
    let node = members.get_node(&id.0).cloned();
    node.ok_or_else(|| ChangeError::Refused(format!("there is no member {id}")))
}

pub(super) fn refused(
    error: openraft::errors::RaftError<
        crate::raft::RaftTypes,
        openraft::errors::ClientWriteError<crate::raft::RaftTypes>,
    >,
) -> ChangeError {
    use openraft::errors::{ChangeMembershipError, ClientWriteError, ForwardReason, RaftError};
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(refusal))
            if refusal.reason == ForwardReason::LeaseExpired =>
        {
            ChangeError::NoMajority
        }
        RaftError::APIError(
            ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_),
        ) => ChangeError::NotLeader,
        // A new leader must first commit an entry of its own. A change also fails if something
        // happens between its two steps. In both cases it is tried again.
        RaftError::APIError(
            ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_)
                | ChangeMembershipError::UncommittedLeaderLog(_),
            )
            | ClientWriteError::PreconditionFailed(_),
        ) => ChangeError::Busy,
        RaftError::APIError(error) => ChangeError::Refused(error.to_string()),
        RaftError::Fatal(_) => ChangeError::Ended,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_joining_node_is_not_established_until_the_change_is_complete() {
        let members = |configs: &[&[u64]]| {
            let nodes: BTreeMap<u64, MemberNode> =
                (1..=4).map(|id| (id, MemberNode::new(String::new()))).collect();
            let configs = configs.iter().map(|voters| voters.iter().copied().collect()).collect();
            Membership::new(configs, nodes).expect("valid")
        };
        let established = |newest, committed| {
            (1..=4).filter(|id| is_established_voter(newest, committed, *id)).collect::<Vec<u64>>()
        };
        let (before, added) = (members(&[&[1, 2, 3]]), members(&[&[1, 2, 3, 4]]));
        let (joint, replaced) = (members(&[&[1, 2, 3], &[1, 2, 4]]), members(&[&[1, 2, 4]]));
        assert_eq!(established(&joint, &joint), [1, 2, 3]);
        assert_eq!(established(&replaced, &joint), [1, 2, 4]);
        assert_eq!(established(&added, &before), [1, 2, 3]);
        assert_eq!(established(&added, &added), [1, 2, 3, 4]);
        let none = Membership::default();
        assert_eq!(established(&before, &none), [1, 2, 3]);
    }
}
