//! A member's view of itself: its progress, and whether it is ready.

use std::collections::VecDeque;
use std::time::Duration;

use isthmus_cluster::member::{ClusterStatus, Drain, Member, MemberId, Role};
use isthmus_cluster::peer::Progress;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::succession::{majority, other_voters};
use crate::progress::{self, Monitors, NotReady, STALL_TIMEOUT};

/// The lower limits of how long a standby and a replica may go without hearing from a leader.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(2);
const REPLICA_CONTACT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Readiness {
    member: Member,
    monitors: Monitors,
    /// Whether the engine leads.
    leads: watch::Receiver<bool>,
    election_timeout: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The leader's recent commit indexes. Under load a standby is always behind the latest, so it
    /// is compared with the oldest.
    commits: VecDeque<(Instant, u64)>,
    /// Whether this node has been in sync since it started or was last cut off.
    has_caught_up: bool,
    lease_held_at: Option<Instant>,
    unready_leader_since: Option<Instant>,
    is_stalled: bool,
}

impl Readiness {
    pub(super) fn new(
        member: Member,
        monitors: Monitors,
        leads: watch::Receiver<bool>,
        election_timeout: Duration,
    ) -> Readiness {
        Readiness { member, monitors, leads, election_timeout, state: Mutex::default() }
    }

    /// Measures this node's progress, and decides whether it is ready.
    pub(super) fn assess(&self, status: &ClusterStatus) -> (Progress, Result<(), NotReady>) {
        let mut progress = self.monitors.measure(STALL_TIMEOUT.max(self.election_timeout * 4));
        self.assess_network(status, &mut progress);
        let mut state = self.state.lock();
        let result = match status.role {
            Role::Leader => self.assess_leader(status, &mut state, &mut progress),
            _ => self.assess_follower(status, &mut state, &mut progress),
        };
        (
            progress,
            if self.member.health().own().is_damaged { Err(NotReady::Damaged) } else { result },
        )
    }

    fn assess_network(&self, status: &ClusterStatus, progress: &mut Progress) {
        if !status.peers.iter().any(|peer| peer.peer.id == status.id && peer.is_voter) {
            return;
        }
        let health = self.member.health();
        let others = other_voters(status).map(|peer| peer.peer.id);
        let reachable: Vec<MemberId> = others.filter(|id| health.is_reachable(*id)).collect();
        let usable = reachable.iter().filter(|id| !health.loses_large_packets(**id)).count();
        progress.is_isolated = reachable.len() + 1 < majority(status);
        progress.loses_large_packets = !progress.is_isolated && usable + 1 < majority(status);
    }

    /// Unlike heartbeats, health reports do not wait for a disk.
    fn majority_responds(&self, status: &ClusterStatus) -> bool {
        let reports = other_voters(status).filter_map(|peer| self.member.health().of(peer.peer.id));
        let recent = reports.filter(|report| report.received.elapsed() < self.election_timeout);
        recent.count() + 1 >= majority(status)
    }

    fn assess_leader(
        &self,
        status: &ClusterStatus,
        state: &mut State,
        progress: &mut Progress,
    ) -> Result<(), NotReady> {
        let now = Instant::now();
        state.commits.clear();
        // A new leader that is still applying committed entries is busy, as its successor would be.
        progress.is_stalled &= *self.leads.borrow() || status.committed < status.last;
        state.is_stalled = progress.is_stalled;
        if self.member.lease().holds() {
            state.lease_held_at = Some(now);
        }
        // Clients are held, not refused, during a gap in the lease. Slow disks cause longer gaps,
        // which the engine tolerates for `cluster.hold`.
        progress.is_in_sync =
            state.lease_held_at.is_some_and(|at| now - at < self.election_timeout)
                || *self.leads.borrow() && self.majority_responds(status);
        let result = progress::check(progress).and(if !progress.is_in_sync {
            Err(NotReady::NoMajority)
        } else if !*self.leads.borrow() && status.drain == Drain::Off {
            Err(NotReady::TakingOver)
        } else {
            Ok(())
        });
        state.has_caught_up = result.is_ok();
        state.unready_leader_since =
            result.is_err().then_some(state.unready_leader_since.unwrap_or(now));
        // Reports arrive late, so a normal takeover would make standbys unready after its end.
        progress.is_unready_leader =
            state.unready_leader_since.is_some_and(|since| now - since >= self.election_timeout);
        result
    }

    fn assess_follower(
        &self,
        status: &ClusterStatus,
        state: &mut State,
        progress: &mut Progress,
    ) -> Result<(), NotReady> {
        (state.lease_held_at, state.unready_leader_since) = (None, None);
        let own = status.peers.iter().find(|peer| peer.peer.id == status.id);
        let is_replica = own.is_some_and(|own| own.is_replica);
        let timeout = if is_replica { REPLICA_CONTACT_TIMEOUT } else { CONTACT_TIMEOUT };
        let timeout = timeout.max(self.election_timeout * 2);
        let has_contact = status.leader_silent.is_some_and(|silent| silent < timeout);
        let leader = status.leader.filter(|leader| has_contact && *leader != status.id);
        state.is_stalled &= leader.is_none();
        progress.is_stalled = state.is_stalled;
        if has_contact && let Some(commit) = self.member.leader_commit() {
            state.commits.retain(|(at, _)| at.elapsed() < timeout);
            let oldest = state.commits.front().map_or(commit, |(_, oldest)| *oldest);
            state.commits.push_back((Instant::now(), commit));
            progress.is_in_sync = self.member.applied() >= oldest;
            state.has_caught_up |= progress.is_in_sync;
        } else {
            state.commits.clear();
            state.has_caught_up = false;
        }

        progress::check(progress)?;
        let (leader, health) = (leader.ok_or(NotReady::NoLeader)?, self.member.health());
        if !state.has_caught_up {
            Err(NotReady::CatchingUp)
        } else if health.of(leader).is_some_and(|it| it.condition.progress.is_unready_leader) {
            Err(NotReady::LeaderNotReady(leader.node()))
        } else if is_replica {
            Ok(())
        } else if !own.is_some_and(|own| own.is_voter) {
            Err(NotReady::NotVoter)
        } else if !health.is_reachable(leader) {
            // Clients are passed through in this direction; heartbeats use the other.
            Err(NotReady::LeaderUnreachable(leader.node()))
        } else if health.loses_large_packets(leader) {
            Err(NotReady::LargePacketLoss)
        } else if !self.member.can_forward_to(leader) {
            Err(NotReady::CannotForward(leader.node()))
        } else {
            Ok(())
        }
    }
}
