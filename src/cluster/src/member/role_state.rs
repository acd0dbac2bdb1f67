//! The current role of a member, and the renewal of its lease.

use std::sync::Arc;

use openraft::Instant as _;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;
use tokio::time::Instant;

use super::fencing::drain_with_fence;
use super::{Lease, MemberId, Raft};
use crate::peer::{LastContact, Succession};
use crate::raft::Drain;

/// The role of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// It leads, or will as soon as it has applied earlier entries.
    Leader,
    /// It votes and does not lead.
    #[default]
    Follower,
    /// It receives entries but does not vote.
    Learner,
}

/// The role of a member, and who leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoleState {
    /// The role of this member.
    pub role: Role,
    /// The consensus term.
    pub term: u64,
    /// The leader and its address, if known.
    pub leader: Option<(MemberId, String)>,
    /// Whether the cluster is drained for a switchover.
    pub drain: Drain,
    /// Why openraft has ended, if it has: the log failed, or the node is shutting down. It does not
    /// start again.
    pub ended: Option<String>,
}

/// Watches openraft and the answers of the other members. Publishes changes and renews the lease.
pub(super) fn watch(
    raft: &Raft,
    heard: LastContact,
    lease: &Arc<Lease>,
    succession: Arc<Succession>,
) -> watch::Receiver<RoleState> {
    let (tell, told) = watch::channel(RoleState::default());
    let mut metrics = raft.metrics();
    let lease = Arc::clone(lease);
    isthmus_tasks::critical("role-state", async move {
        loop {
            let role_state = {
                let metrics = metrics.borrow_watched();
                let leads = metrics.state == ServerState::Leader && metrics.running_state.is_ok();
                // While it begins a cluster, openraft reports that it leads term 0.
                let leads = leads && metrics.current_term > 0;
                // After a transfer openraft reports itself as the leader until another one is
                // elected, although it refuses all proposals.
                let leads = leads && !lease.is_given_up(metrics.current_term);
                let members = metrics.membership_config.membership();
                if leads && members.voter_ids().eq([metrics.id]) {
                    lease.keep();
                } else {
                    // A leader without a vote was removed. Others may be elected as soon as they
                    // know that: openraft starts a transfer, and an only voter needs no other
                    // votes.
                    let votes = members.voter_ids().any(|id| id == metrics.id);
                    let acknowledged = || {
                        let configs = members.get_joint_config();
                        let heard = heard.of_majority(metrics.current_term, metrics.id, configs)?;
                        // openraft decides by its own time when this node may vote again.
                        let reckoned = metrics.last_quorum_acked?;
                        Some(heard.min(Instant::now() - reckoned.elapsed()))
                    };
                    lease.renew((leads && votes).then(acknowledged).flatten());
                }
                let leader = metrics.current_leader.and_then(|id| {
                    let node = members.get_node(&id)?;
                    Some((MemberId(id), node.addr.clone()))
                });
                RoleState {
                    role: match metrics.state {
                        _ if leads => Role::Leader,
                        ServerState::Learner => Role::Learner,
                        _ => Role::Follower,
                    },
                    term: metrics.current_term,
                    leader: leader.filter(|_| metrics.running_state.is_ok()),
                    drain: drain_with_fence(members, &succession),
                    ended: metrics.running_state.as_ref().err().map(ToString::to_string),
                }
            };
            tell.send_if_modified(|known| {
                let is_new = *known != role_state;
                *known = role_state;
                is_new
            });
            tokio::select! {
                // In this order, so that a simulation replays.
                biased;
                changed = metrics.changed() => {
                    if changed.is_err() {
                        break;
                    }
                }
                () = lease.changed.notified() => {}
                () = heard.changed() => {}
            }
        }
        lease.renew(None);
        tell.send_modify(|role_state| {
            // After a normal end openraft has reported the reason.
            let ended = role_state.ended.take().or_else(|| Some("consensus panicked".to_owned()));
            *role_state = RoleState { term: role_state.term, ended, ..RoleState::default() };
        });
    })
    .spawn();
    told
}
