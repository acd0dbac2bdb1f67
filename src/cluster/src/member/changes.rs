//! Commits membership changes, one at a time, and refuses those that would stop the cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{ChangeMembers, Precondition};
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::membership::refused;
use super::{ChangeError, Member, MemberAddress, MemberId, PeerStatus};
#[cfg(debug_assertions)]
use crate::planted::skips_membership_guards;
use crate::raft::convert::id_to_log;
use crate::raft::{MemberNode, Membership, RaftLogId};

#[cfg(not(debug_assertions))]
const fn skips_membership_guards() -> bool {
    false
}

/// How long a change waits for another one to finish, and how often it tries.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
const CHANGE_AGAIN: Duration = Duration::from_millis(200);

pub(super) type Change = ChangeMembers<u64, MemberNode>;

/// The state that a member's changes share.
pub(super) struct Changes {
    running: Mutex<()>,
    pub(super) election_timeout: Duration,
}

impl Changes {
    pub(super) fn new(election_timeout: Duration) -> Changes {
        Changes { running: Mutex::new(()), election_timeout }
    }

    /// How long a member may take to respond: enough for a handshake with another region, and less
    /// than an operator's request may take.
    pub(super) fn response_timeout(&self) -> Duration {
        (self.election_timeout * 4).clamp(Duration::from_secs(2), Duration::from_secs(8))
    }

    pub(super) fn is_idle(&self) -> bool {
        self.running.try_lock().is_ok()
    }

    async fn lock(&self) -> Result<MutexGuard<'_, ()>, ChangeError> {
        let limit = CHANGE_TIMEOUT + self.response_timeout();
        timeout(limit, self.running.lock()).await.map_err(|_| ChangeError::Busy)
    }
}

/// Writes the current membership again, or completes a joint one.
pub(super) fn no_change() -> Change {
    ChangeMembers::AddVoterIds(BTreeSet::new())
}

impl Member {
    /// The newest membership in the log, and its entry. The metrics may lag behind it.
    pub(super) async fn newest_members(
        &self,
    ) -> Result<(Option<RaftLogId>, Membership), ChangeError> {
        let read = self.raft.with_raft_state(|state| {
            let newest = state.membership_state.effective();
            (*newest.log_id(), newest.membership().clone())
        });
        read.await.map_err(|_| ChangeError::Ended)
    }

    async fn members_to_change(&self) -> Result<(Option<RaftLogId>, Membership), ChangeError> {
        let (entry, members) = self.newest_members().await?;
        // openraft does not expect a change from a leader that has just removed itself.
        let votes = members.voter_ids().any(|id| id == self.id.0);
        votes.then_some((entry, members)).ok_or(ChangeError::NotLeader)
    }

    /// Commits the change that `plan` derives from the membership. It must not affect the voters.
    pub(super) async fn change(
        &self,
        plan: impl Fn(&Membership) -> Result<Change, ChangeError>,
    ) -> Result<(), ChangeError> {
        let _running = self.changes.lock().await?;
        self.commit_plan(plan).await.map(drop)
    }

    /// As [`Member::change`], if a majority of the resulting voters, which `plan` also returns,
    /// stores a new entry first. A heartbeat proves nothing about a disk, or about the present.
    pub(super) async fn change_voters(
        &self,
        plan: impl Fn(&Membership) -> Result<(Change, BTreeSet<u64>), ChangeError>,
    ) -> Result<(), ChangeError> {
        if skips_membership_guards() {
            return self.change(|members| Ok(plan(members)?.0)).await;
        }
        let _running = self.changes.lock().await?;
        let deadline = Instant::now() + self.changes.response_timeout();
        let probe = self.commit_plan(|members| plan(members).map(|_| no_change()));
        let probe = timeout_at(deadline, probe).await.map_err(|_| ChangeError::NoMajority)??;
        let (_, members) = self.members_to_change().await?;
        let (change, voters) = plan(&members)?;
        self.await_majority(&voters, id_to_log(&probe).index, deadline).await?;
        self.commit_after(Some(probe), change).await.map(drop)
    }

    async fn commit_plan(
        &self,
        plan: impl Fn(&Membership) -> Result<Change, ChangeError>,
    ) -> Result<RaftLogId, ChangeError> {
        let until = Instant::now() + CHANGE_TIMEOUT;
        loop {
            let (entry, members) = self.members_to_change().await?;
            match self.commit_after(entry, plan(&members)?).await {
                Err(ChangeError::Busy) if Instant::now() < until => sleep(CHANGE_AGAIN).await,
                result => return result,
            }
        }
    }

    /// Commits `change` unless the membership has changed since `entry`.
    async fn commit_after(
        &self,
        entry: Option<RaftLogId>,
        change: Change,
    ) -> Result<RaftLogId, ChangeError> {
        let until = Instant::now() + self.changes.election_timeout;
        loop {
            let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: entry };
            let changed = self.raft.change_membership_if(change.clone(), false, [unchanged]).await;
            match changed.map_err(refused) {
                // After a slow commit, only the next heartbeat renews the lease.
                Err(ChangeError::NoMajority) if Instant::now() < until => sleep(CHANGE_AGAIN).await,
                result => return result.map(|response| response.log_id),
            }
        }
    }

    /// Waits until a majority of `voters` has intact data and has stored the entry `index`.
    async fn await_majority(
        &self,
        voters: &BTreeSet<u64>,
        index: u64,
        deadline: Instant,
    ) -> Result<(), ChangeError> {
        let is_missing = |peer: &PeerStatus| {
            let is_damaged = match peer.peer.id {
                id if id == self.id => self.health().own().is_damaged,
                id => self.health().of(id).is_some_and(|health| health.condition.is_damaged),
            };
            is_damaged || peer.matched.is_none_or(|matched| matched < index)
        };
        let mut metrics = self.raft.metrics();
        loop {
            drop(metrics.borrow_and_update());
            let mut peers = self.leader_status()?.peers;
            peers.retain(|peer| voters.contains(&peer.peer.id.0));
            let (missing, present): (Vec<_>, Vec<_>) = peers.into_iter().partition(is_missing);
            if present.len() * 2 > voters.len() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let names = missing.iter().map(|peer| format!("node {}", peer.peer.id.node()));
                return Err(ChangeError::Refused(format!(
                    "the cluster would lose its majority: only {} of the {} resulting voters can \
                     store data. First start, repair or remove {}",
                    present.len(),
                    voters.len(),
                    names.collect::<Vec<_>>().join(", ")
                )));
            }
            if let Ok(Err(_)) = timeout_at(deadline, metrics.changed()).await {
                return Err(ChangeError::Ended);
            }
        }
    }

    /// Checks that the members which `id` would replace are not running, and returns them.
    ///
    /// # Errors
    /// [`ChangeError::Duplicate`] if one is, and [`ChangeError::NotLeader`].
    pub async fn check_eviction(&self, id: MemberId) -> Result<BTreeSet<u64>, ChangeError> {
        let members = self.leader_status()?.peers.into_iter().map(|status| status.peer);
        let mut earlier: Vec<_> = members.filter(|peer| peer.id.node() == id.node()).collect();
        // Once it is a learner, the others refuse the members that it replaces.
        let is_admitted = earlier.iter().any(|peer| peer.id == id);
        earlier.retain(|peer| peer.id < id);
        for peer in &earlier {
            if !is_admitted && !skips_membership_guards() && self.is_running(peer).await {
                return Err(ChangeError::Duplicate(peer.clone()));
            }
        }
        Ok(earlier.iter().map(|peer| peer.id.0).collect())
    }

    /// Whether `peer` responds to a request that is sent from now on.
    async fn is_running(&self, peer: &MemberAddress) -> bool {
        let start = Instant::now();
        if self.reach(peer).await.is_ok() {
            return true;
        }
        // It may accept no new connections, but still respond to heartbeats.
        loop {
            let status = self.status().peers.into_iter().find(|status| status.peer.id == peer.id);
            match status.and_then(|status| status.silent) {
                Some(silent) if silent < start.elapsed() => return true,
                Some(silent) if silent < self.changes.election_timeout => {}
                _ => return false,
            }
            sleep(self.changes.election_timeout / 10).await;
        }
    }

    /// Connects to `peer`, unless it is this member.
    pub(super) async fn reach(&self, peer: &MemberAddress) -> Result<(), String> {
        if peer.id == self.id {
            return Ok(());
        }
        let probe = self.dialer.probe(peer.id, &peer.addr);
        match timeout(self.changes.response_timeout(), probe).await {
            Ok(result) => result.map_err(|error| error.to_string()),
            Err(_) => Err(format!("{} does not respond", peer.addr)),
        }
    }
}

/// The other incarnations of the node of `id`. Fails if one is not among the `stopped` ones.
pub(super) fn replaced_by(
    id: MemberId,
    members: &Membership,
    stopped: &BTreeSet<u64>,
) -> Result<BTreeSet<u64>, ChangeError> {
    let ids = members.nodes().map(|(other, _)| *other);
    let others: BTreeSet<u64> =
        ids.filter(|other| MemberId(*other).node() == id.node() && *other != id.0).collect();
    if let Some(other) = others.difference(stopped).next() {
        let reason = format!("node {} has already joined as member {other}", id.node());
        return Err(ChangeError::Refused(reason));
    }
    Ok(others)
}
