//! Drains a cluster that a promoted or recovered member has replaced.
//!
//! Every node asks the members that it misses, and is fenced as soon as one says that it is the
//! successor. The leader stores that in the membership. The fence lasts as long as the successor is
//! a member.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{sleep, timeout};

use super::membership::node_of;
use super::{ChangeError, Member, MemberId};
use crate::peer::Succession;
use crate::raft::{Drain, MemberNode, Membership, drain_of};

/// How long an unreachable replica may delay the service after a start.
const START_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a member may take to respond later on.
const TIMEOUT: Duration = Duration::from_secs(5);

fn successor_in(members: &Membership, succession: &Succession) -> Option<MemberId> {
    members.nodes().find_map(|(id, node)| {
        let id = MemberId(*id);
        (node.replica == Some(Drain::Fenced) || succession.is_successor(id)).then_some(id)
    })
}

/// The drain state, including a fence that is not stored yet.
pub(super) fn drain_with_fence(members: &Membership, succession: &Succession) -> Drain {
    successor_in(members, succession).map_or_else(|| drain_of(members), |_| Drain::Fenced)
}

impl Member {
    /// The member that has replaced and fenced this cluster.
    pub fn fenced_by(&self) -> Option<MemberId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        successor_in(metrics.membership_config.membership(), &self.directory.succession())
    }

    /// How many nodes of the cluster that this one has replaced are running.
    pub fn fenced_nodes(&self) -> usize {
        let peers = self.status().peers;
        let reports = peers.iter().filter_map(|peer| self.health().of(peer.peer.id));
        let own = self.health().own().fenced_nodes;
        reports.map(|report| report.condition.fenced_nodes).fold(own, usize::max)
    }

    /// Asks the other members once whether they have replaced this cluster. Call it before the node
    /// first serves clients.
    pub async fn check_for_successor(&self) {
        self.ask_missing(self.changes.election_timeout.min(START_TIMEOUT), START_TIMEOUT).await;
        if self.fenced_by().is_some() {
            // Another task publishes the role state, by which the caller decides to serve.
            let mut role_state = self.role_state();
            let published = role_state.wait_for(|state| state.drain == Drain::Fenced);
            drop(timeout(TIMEOUT, published).await);
        }
    }

    pub(super) async fn watch_for_successors(&self) {
        let interval = self.changes.election_timeout;
        while self.role_state.borrow().ended.is_none() {
            sleep(interval).await;
            self.ask_missing(TIMEOUT, TIMEOUT).await;
            let fenced = self.directory.succession().count_fenced((interval + TIMEOUT) * 2);
            self.health().update(|condition| condition.fenced_nodes = fenced);
        }
    }

    async fn ask_missing(&self, voter_timeout: Duration, replica_timeout: Duration) {
        let Ok((_, members)) = self.newest_members().await else { return };
        let mut requests = Vec::new();
        for (id, node) in members.nodes() {
            let id = MemberId(*id);
            if id != self.id && !self.health().is_reachable(id) {
                let limit = if node.is_replica() { replica_timeout } else { voter_timeout };
                requests.push(timeout(limit, self.ask_if_successor(id, &node.addr)));
            }
        }
        join_all(requests).await;
    }

    async fn ask_if_successor(&self, id: MemberId, addr: &str) {
        let is_replaced = self.dialer.is_replaced_by(id, addr).await.unwrap_or(false);
        if is_replaced && self.directory.succession().add_successor(id) {
            tracing::error!("{}", ChangeError::Fenced(id.node()));
            // Updates the role state.
            self.lease.changed.notify_one();
        }
    }

    /// Makes the fence independent of further contact with the successor.
    pub(super) async fn store_fence(&self, members: &Membership) -> Result<(), ChangeError> {
        let Some(id) = successor_in(members, &self.directory.succession()) else { return Ok(()) };
        if drain_of(members) == Drain::Fenced {
            return Ok(());
        }
        self.change(|members| {
            let node = MemberNode { replica: Some(Drain::Fenced), ..node_of(members, id)? };
            Ok(ChangeMembers::SetNodes(BTreeMap::from([(id.0, node)])))
        })
        .await?;
        tracing::info!("the fence is stored, and lasts across restarts");
        Ok(())
    }

    pub(super) fn check_not_fenced(&self, members: &Membership) -> Result<(), ChangeError> {
        let successor = successor_in(members, &self.directory.succession());
        successor.map_or(Ok(()), |id| Err(ChangeError::Fenced(id.node())))
    }

    /// Ends a fence and any drain permanently, by removing the successor from the membership.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn unfence(&self) -> Result<(), ChangeError> {
        loop {
            let (_, members) = self.newest_members().await?;
            match successor_in(&members, &self.directory.succession()) {
                Some(id) => self.remove_if(id, |_| Ok(())).await?,
                None if drain_of(&members) == Drain::Off => return Ok(()),
                None => return self.set_drain(Drain::Off).await,
            }
        }
    }
}
