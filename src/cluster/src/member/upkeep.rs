//! The membership changes that a leader makes by itself.

use std::collections::BTreeMap;

use openraft::ChangeMembers;
use tokio::time::{sleep, timeout};

use super::changes::no_change;
use super::membership::node_of;
use super::{ChangeError, Member, MemberId};
use crate::raft::MemberNode;

impl Member {
    /// Watches for a successor, and keeps the membership current, until consensus ends.
    pub async fn maintain_membership(self) {
        let upkeep = async {
            while self.role_state.borrow().ended.is_none() {
                if self.lease.holds()
                    && let Err(error) = self.update_membership().await
                {
                    tracing::debug!(%error, "cannot update the membership yet");
                }
                sleep(self.changes.election_timeout / 4).await;
            }
        };
        futures_util::future::join(upkeep, self.watch_for_successors()).await;
    }

    async fn update_membership(&self) -> Result<(), ChangeError> {
        let (_, members) = self.newest_members().await?;
        self.store_fence(&members).await?;
        // An interrupted change needs the majorities of both the old and the new voters.
        if members.get_joint_config().len() > 1 && self.changes.is_idle() {
            return self.change(|_| Ok(no_change())).await;
        }
        for (id, node) in members.nodes() {
            let Some(addr) = self.new_address(MemberId(*id), &node.addr).await else { continue };
            // openraft warns that another node may respond there. The handshake rules that out.
            self.change(|members| {
                let node = MemberNode { addr: addr.clone(), ..node_of(members, MemberId(*id))? };
                Ok(ChangeMembers::SetNodes(BTreeMap::from([(*id, node)])))
            })
            .await?;
            tracing::info!(node = MemberId(*id).node(), addr, "stored a member's new address");
        }
        Ok(())
    }

    /// Only a member's own configuration counts, so leaders with different lists agree.
    async fn new_address(&self, id: MemberId, stored: &str) -> Option<String> {
        let addresses = self.directory.addresses();
        if id == self.id {
            return addresses.configured(id.node()).filter(|addr| addr != stored);
        }
        let addr = addresses.advertised(id).filter(|addr| addr != stored)?;
        let probe = self.dialer.responds_at(id, &addr);
        let responds = timeout(self.changes.response_timeout(), probe).await.unwrap_or(false);
        responds.then_some(addr)
    }
}
