//! An operator who runs membership commands without looking at the cluster.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use isthmus_cluster::member::{Drain, MemberAddress};
use tokio::time::timeout;

use super::{OUTAGE_MAX, Trial, UNTIL_HEALED};
use crate::disk::Speed;
use crate::net::address;
use crate::node::{Node, NodeIncarnation};
use crate::oracle::Violation;

/// A machine that does not belong to the cluster.
const STRANGER: usize = 99;

#[derive(Clone, Copy, Debug)]
enum Command {
    Remove,
    Transfer,
    /// Starts an empty node with the number of a running member.
    Duplicate,
    DrainAndResume,
}

impl Trial<'_, '_> {
    pub(super) fn leader(&self) -> Option<Arc<Node>> {
        self.cluster.running.get(*self.cluster.running.acting().first()?)
    }

    pub(super) async fn operate(&mut self, failed: usize) -> Result<(), Violation> {
        match self.rng.below(5) {
            0 | 1 => self.cluster.end(failed, self.rng.chance(50), UNTIL_HEALED),
            2 => self.cluster.set_speed(failed, Speed::HangingSyncs),
            _ => {}
        }
        for _ in 0..=self.rng.below(3) {
            self.expect("a node leads", OUTAGE_MAX, |trial| trial.leader().is_some()).await?;
            let Some(leader) = self.leader() else { continue };
            let mut commands = Vec::new();
            for _ in 0..=self.rng.below(2) {
                let node = self.rng.below(self.cluster.nodes() as u64) as usize;
                let command = match self.rng.below(10) {
                    0 | 1 => Command::Transfer,
                    2 | 3 if node != failed && commands.is_empty() => Command::Duplicate,
                    4 => Command::DrainAndResume,
                    _ => Command::Remove,
                };
                commands.push(run(&leader, command, self.cluster.members.of(node)));
                if matches!(command, Command::Duplicate) {
                    // A concurrent removal would make the number available.
                    break;
                }
            }
            join_all(commands).await.into_iter().collect::<Result<(), _>>()?;
            self.resume().await?;
            self.expect_service().await?;
        }
        Ok(())
    }

    /// Ends a drain, whichever node leads by now.
    async fn resume(&mut self) -> Result<(), Violation> {
        let (rounds, since) = (self.probe.rounds(), tokio::time::Instant::now());
        while self.probe.rounds() < rounds + 2 && since.elapsed() < OUTAGE_MAX {
            for (_, node) in self.cluster.running.all() {
                let member = node.membership().member();
                if member.status().drain != Drain::Off {
                    timeout(Duration::from_secs(1), member.set_drain(Drain::Off)).await.ok();
                }
            }
            self.wait(Duration::from_millis(200)).await?;
        }
        Ok(())
    }

    /// Empties the nodes that are no longer members, so that they join again. Returns whether all
    /// are members: a removed replica stays ready for some seconds.
    pub(super) fn replace_removed_nodes(&mut self) -> bool {
        let Some(leader) = self.leader().filter(|_| self.cluster.is_settled()) else {
            return false;
        };
        let (status, mut are_members) = (leader.membership().status(), true);
        for node in 0..self.cluster.nodes() {
            let id = self.cluster.members.of(node).member();
            let is_member = status.peers.iter().any(|it| it.peer.id == id);
            are_members &= is_member;
            if status.committed == status.last && !is_member {
                self.cluster.end(node, false, Duration::ZERO);
                self.cluster.empty(node);
            }
        }
        are_members
    }
}

async fn run(leader: &Node, command: Command, target: NodeIncarnation) -> Result<(), Violation> {
    let (membership, id) = (leader.membership(), target.member());
    let member = membership.member();
    let is_member = |id| member.status().peers.iter().any(|it| it.peer.id == id);
    let duplicate = NodeIncarnation { incarnation: target.incarnation + 1, ..target }.member();
    let running = async {
        match command {
            Command::Remove => member.remove(id).await.is_ok(),
            Command::Transfer => {
                membership.hand_over(Some(id), Duration::from_secs(2)).await.is_ok()
            }
            Command::DrainAndResume => member.set_drain(Drain::Requested).await.is_ok(),
            Command::Duplicate if !is_member(id) => false,
            Command::Duplicate => {
                let peer = MemberAddress { id: duplicate, addr: address(STRANGER) };
                match target.is_replica {
                    true => member.add_replica(&peer).await.is_ok(),
                    false => member.join(&peer).await.is_ok(),
                }
            }
        }
    };
    let succeeded = timeout(Duration::from_secs(10), running).await;
    tracing::info!(?command, node = target.node, ?succeeded, "the operator ran a command");
    if is_member(duplicate) {
        return Err(format!("an empty node has evicted the running node {}", target.node));
    }
    Ok(())
}
