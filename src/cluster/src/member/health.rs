//! Collects the health reports of the current members.

use std::time::Duration;

use futures_util::future::{OptionFuture, join3};
use isthmus_storage::Threads;
use tokio::task::{AbortHandle, JoinSet};

use super::{Member, MemberAddress, MemberId};
use crate::peer::{ForwardingStats, Health};

impl Member {
    /// The condition of this node, and the reports of the other members.
    pub fn health(&self) -> &Health {
        self.directory.health()
    }

    /// Whether `from` reports that its new connections to `to` fail.
    pub fn cannot_connect(&self, from: MemberId, to: MemberId) -> bool {
        self.condition_of(from).is_some_and(|it| it.connect_errors.contains_key(&to.0))
    }

    /// Whether this node can forward another client to a reachable `leader`.
    pub fn can_forward_to(&self, leader: MemberId) -> bool {
        !self.cannot_connect(self.id, leader) || self.directory.forwarding().has_capacity(leader)
    }

    /// The statistics of this node's tunnels.
    pub fn forwarding_stats(&self) -> ForwardingStats {
        self.directory.forwarding().stats()
    }

    /// Exchanges reports with all other members at every `interval`, until consensus ends.
    pub async fn exchange_health(self, threads: Threads, interval: Duration) {
        self.health().start(threads);
        let mut tasks = JoinSet::new();
        let mut polled: Vec<(MemberAddress, AbortHandle)> = Vec::new();
        while self.role_state.borrow().ended.is_none() {
            let members = self.status().peers.into_iter().map(|status| status.peer);
            let others: Vec<_> = members.filter(|peer| peer.id != self.id).collect();
            for (peer, task) in polled.extract_if(.., |(peer, _)| !others.contains(peer)) {
                task.abort();
                self.health().forget(peer.id);
                self.health().clear_probe_errors(peer.id);
            }
            self.health().retain_encryption(|id| others.iter().any(|peer| peer.id == id));
            while tasks.try_join_next().is_some() {}
            for peer in others {
                if polled.iter().all(|(known, _)| *known != peer) {
                    let poll =
                        self.dialer.clone().poll_health(peer.id, peer.addr.clone(), interval);
                    let probe = self.dialer.clone().probe_mtu(peer.id, peer.addr.clone());
                    // A replica never leads, and traffic between regions is expensive.
                    let is_remote = self.status().peers.iter().any(|member| {
                        member.is_replica && [self.id, peer.id].contains(&member.peer.id)
                    });
                    let probe = OptionFuture::from((!is_remote).then_some(probe));
                    let connect = self.dialer.clone().probe_connections(peer.id, peer.addr.clone());
                    polled.push((
                        peer,
                        isthmus_tasks::critical("peer-probes", async {
                            join3(poll, probe, connect).await;
                        })
                        .spawn_in(&mut tasks),
                    ));
                }
            }
            tokio::time::sleep(interval).await;
        }
    }
}
