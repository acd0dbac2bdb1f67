//! Faults that last: the cluster must serve clients again while they are still there.

mod operator;
mod probe;
mod readiness;

use std::time::Duration;

use isthmus_storage::fs::Rng;
use tokio::time::Instant;

use self::probe::Probe;
use crate::cluster::Cluster;
use crate::disk::{self, Speed};
use crate::faults::{others, some_node};
use crate::oracle::{Oracle, Violation};

/// The longest interruption of service that one fault may cause.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// How long nodes may take to be healthy again after a fault has ended.
const RECOVERY_MAX: Duration = Duration::from_secs(60);

const CHECK_INTERVAL: Duration = Duration::from_millis(50);
const UNTIL_HEALED: Duration = Duration::from_secs(3600);
const HOUR_MS: i64 = 3_600_000;

/// A fault that does not end by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastingFault {
    /// A wall clock steps forwards or backwards by hours or days.
    ClockStep,
    /// Operations on a disk do not return.
    HangingDisk,
    /// Each sync of a disk takes seconds.
    SlowDisk,
    /// All disks are equally slow, which must not move leadership.
    SlowCluster,
    /// Another program takes all free space of a disk.
    FullDisk,
    /// A bit flips in a file.
    BitRot,
    /// A node loses one or all of its peers, in one direction or both.
    Partition,
    /// A node's network passes only small packets.
    SmallPackets,
    /// The same for the leader, from a moment when one voter lags.
    SmallPacketsAndLag,
    /// The leader's disk hangs while one voter lags.
    HangingDiskAndLag,
    /// All voters but one stop, so no node may be ready.
    LostMajority,
    /// An operator runs random commands, sometimes while a node has failed.
    Operator,
    /// The leader restarts while each sync of every disk takes up to a second.
    SlowElection,
}

impl LastingFault {
    /// Every kind.
    pub const ALL: &[LastingFault] = &[
        Self::ClockStep,
        Self::HangingDisk,
        Self::SlowDisk,
        Self::SlowCluster,
        Self::FullDisk,
        Self::BitRot,
        Self::Partition,
        Self::SmallPackets,
        Self::SmallPacketsAndLag,
        Self::HangingDiskAndLag,
        Self::LostMajority,
        Self::Operator,
        Self::SlowElection,
    ];
}

/// Injects `count` faults, each into a healthy cluster.
pub(crate) async fn run(
    cluster: &mut Cluster<'_>,
    rng: &mut Rng,
    kinds: &[LastingFault],
    count: u64,
    oracle: &Oracle,
) -> Result<(), Violation> {
    if rng.chance(40) {
        cluster.add_node(true);
    }
    let probe = Probe::start(&cluster.running, oracle, Rng::new(rng.next_u64()));
    let mut trial = Trial { cluster, rng, oracle, probe };
    trial.heal().await?;
    trial.expect_service().await?;
    for _ in 0..count {
        let fault = kinds[trial.rng.below(kinds.len() as u64) as usize];
        let node = some_node(trial.cluster, trial.rng);
        tracing::info!(?fault, node, "injecting a lasting fault");
        let context = |violation| format!("{fault:?} of node {node}: {violation}");
        trial.inject(fault, node).await.map_err(context)?;
        trial.expect_service().await.map_err(context)?;
        trial.heal().await.map_err(context)?;
    }
    Ok(())
}

struct Trial<'a, 'b> {
    cluster: &'a mut Cluster<'b>,
    rng: &'a mut Rng,
    oracle: &'a Oracle,
    probe: Probe,
}

impl Trial<'_, '_> {
    async fn inject(&mut self, fault: LastingFault, node: usize) -> Result<(), Violation> {
        match fault {
            LastingFault::ClockStep => {
                let direction = if self.rng.chance(60) { 1 } else { -1 };
                self.cluster
                    .set_clock(node, direction * (2 + self.rng.below(200) as i64) * HOUR_MS);
                self.maybe_restart(node);
                self.provoke_election(node).await?;
            }
            LastingFault::HangingDisk => self.hang_disk(node).await?,
            LastingFault::SlowDisk => {
                let sync = Duration::from_millis(2000 + self.rng.below(3000));
                self.cluster.set_speed(node, Speed::Slow(sync));
                self.expect_other_leader(node).await?;
            }
            LastingFault::SlowCluster => self.slow_down_all().await?,
            LastingFault::SlowElection => self.elect_slowly().await?,
            LastingFault::FullDisk => {
                let disk = self.cluster.disk(node);
                disk.set_capacity(disk.used());
                self.maybe_restart(node);
                self.expect_other_leader(node).await?;
            }
            LastingFault::BitRot => self.damage(node).await?,
            LastingFault::Partition => {
                let paths = self.paths_of(node);
                self.cluster.net.block(paths);
            }
            LastingFault::SmallPackets => {
                let paths = self.paths_of(node);
                self.cluster.net.drop_large_packets(paths);
            }
            LastingFault::SmallPacketsAndLag => {
                if let Some(leader) = self.strand_voter().await? {
                    let voters = others(self.cluster.setup.nodes, leader);
                    self.cluster.net.drop_large_packets(voters.map(|to| (leader, to)).collect());
                }
            }
            LastingFault::HangingDiskAndLag => {
                if let Some(leader) = self.strand_voter().await? {
                    self.hang_disk(leader).await?;
                }
            }
            LastingFault::LostMajority => {
                for other in others(self.cluster.setup.nodes, node) {
                    self.cluster.end(other, self.rng.chance(50), UNTIL_HEALED);
                }
                self.wait(Duration::from_secs(1)).await?;
                self.expect("no node is ready", OUTAGE_MAX, |trial| {
                    let nodes = trial.cluster.running.all();
                    nodes.iter().all(|(_, node)| node.membership().readiness().is_err())
                })
                .await?;
                self.cluster.resume_nodes();
            }
            LastingFault::Operator => self.operate(node).await?,
        }
        // Sometimes long enough for every timeout, and for the checks of readiness.
        let longest = if self.rng.chance(15) { 30_000 } else { 1000 };
        let time = Duration::from_millis(self.rng.below(longest));
        self.wait(time).await
    }

    fn maybe_restart(&mut self, node: usize) {
        if self.rng.chance(40) {
            self.restart(node);
        }
    }

    fn restart(&mut self, node: usize) {
        self.cluster.end(node, self.rng.chance(50), Duration::from_millis(self.rng.below(1500)));
    }

    /// Gives `node` a chance to lead.
    async fn provoke_election(&mut self, node: usize) -> Result<(), Violation> {
        if self.rng.chance(30) {
            (0..self.cluster.nodes()).for_each(|node| self.restart(node));
        } else if let Some(leader) = self.leader() {
            let to = Some(self.cluster.members.of(node).member());
            // A refusal is right too.
            leader.membership().hand_over(to, Duration::from_millis(500)).await.ok();
        }
        self.wait(Duration::from_secs(1)).await
    }

    /// Some or all of the directions between `node` and its peers.
    fn paths_of(&mut self, node: usize) -> Vec<(usize, usize)> {
        let mut peers: Vec<usize> = others(self.cluster.nodes(), node).collect();
        if self.rng.chance(40) {
            peers = vec![peers[self.rng.below(peers.len() as u64) as usize]];
        }
        let directions = [0..1, 1..2, 0..2][self.rng.below(3) as usize].clone();
        let paths = |peer| [(node, peer), (peer, node)][directions.clone()].to_vec();
        let paths = peers.into_iter().flat_map(paths).collect();
        tracing::info!(?paths, "affected paths");
        paths
    }

    async fn hang_disk(&mut self, node: usize) -> Result<(), Violation> {
        let speed = if self.rng.chance(50) { Speed::Hanging } else { Speed::HangingSyncs };
        self.cluster.set_speed(node, speed);
        self.expect_other_leader(node).await
    }

    /// Makes one voter lag, and returns the leader if there is one.
    async fn strand_voter(&mut self) -> Result<Option<usize>, Violation> {
        let Some(&leader) = self.cluster.running.acting().first() else { return Ok(None) };
        let voter = others(self.cluster.setup.nodes, leader).take(1);
        self.cluster.net.drop_large_packets(voter.map(|to| (leader, to)).collect());
        self.wait(Duration::from_millis(500)).await?;
        Ok(Some(leader))
    }

    async fn slow_down_all(&mut self) -> Result<(), Violation> {
        let (nodes, before) = (0..self.cluster.nodes(), self.oracle.tally().terms);
        let sync = Duration::from_millis(200 + self.rng.below(1500));
        nodes.clone().for_each(|node| self.cluster.set_speed(node, Speed::Slow(sync)));
        self.wait(OUTAGE_MAX).await?;
        let elections = self.oracle.tally().terms - before;
        if elections > 1 {
            return Err(format!("{elections} new leaders while all syncs took {sync:?}"));
        }
        nodes.for_each(|node| self.cluster.set_speed(node, Speed::Normal));
        self.probe.excuse_outage();
        Ok(())
    }

    async fn elect_slowly(&mut self) -> Result<(), Violation> {
        let nodes = 0..self.cluster.nodes();
        for node in nodes.clone() {
            let sync = Duration::from_millis([100, 250, 1000, 1000][self.rng.below(4) as usize]);
            self.cluster.set_speed(node, Speed::Slow(sync));
        }
        let before = self.oracle.tally().terms;
        if let Some(leader) = self.cluster.running.acting().first() {
            self.restart(*leader);
            let has_begun = |trial: &mut Self| trial.oracle.tally().terms > before;
            self.expect("a new leader serves", RECOVERY_MAX, has_begun).await?;
        }
        nodes.for_each(|node| self.cluster.set_speed(node, Speed::Normal));
        self.probe.excuse_outage();
        Ok(())
    }

    async fn damage(&mut self, node: usize) -> Result<(), Violation> {
        let flipped = disk::flip_bit(&self.cluster.disk(node), self.rng);
        tracing::info!(node, ?flipped, "flipped a bit");
        if self.rng.chance(60) {
            self.provoke_election(node).await?;
            self.expect_service().await?;
        }
        // A start reads everything, so no damage stays hidden until the next fault.
        self.restart(node);
        if self.rng.chance(40) {
            // This may interrupt the repair.
            let time = Duration::from_millis(self.rng.below(2500));
            self.wait(time).await?;
            self.restart(node);
        }
        Ok(())
    }

    /// Ends the fault, and waits until every node is a ready member without problems.
    async fn heal(&mut self) -> Result<(), Violation> {
        tracing::info!("ending the fault");
        self.cluster.net.block(Vec::new());
        self.cluster.resume_nodes();
        for node in 0..self.cluster.nodes() {
            self.cluster.set_clock(node, 0);
            self.cluster.set_speed(node, Speed::Normal);
            self.cluster.disk(node).set_capacity(u64::MAX);
        }
        self.expect("all nodes recover", RECOVERY_MAX, |trial| {
            let are_members = trial.replace_removed_nodes();
            let nodes = trial.cluster.running.all();
            let mut members = nodes.iter().map(|(_, node)| node.membership());
            are_members
                && nodes.len() == trial.cluster.nodes()
                && trial.cluster.is_settled()
                && members.all(|membership| {
                    let condition = membership.member().health().own();
                    membership.readiness().is_ok()
                        && condition.progress.is_in_sync
                        && condition.problems().next().is_none()
                })
        })
        .await
    }

    async fn expect_other_leader(&mut self, node: usize) -> Result<(), Violation> {
        self.expect("another node leads", OUTAGE_MAX, |trial| {
            trial.cluster.running.acting().iter().any(|leader| *leader != node)
        })
        .await
    }

    /// Waits for a whole round of the probe that begins after this call.
    async fn expect_service(&mut self) -> Result<(), Violation> {
        let goal = self.probe.rounds() + 2;
        self.expect("clients are served", RECOVERY_MAX, |trial| trial.probe.rounds() >= goal)
            .await?;
        let outage = self.probe.longest_outage();
        if outage > OUTAGE_MAX { Err(format!("no confirms for {outage:?}")) } else { Ok(()) }
    }

    async fn expect(
        &mut self,
        what: &str,
        timeout: Duration,
        is_so: impl Fn(&mut Self) -> bool,
    ) -> Result<(), Violation> {
        let deadline = Instant::now() + timeout;
        while !is_so(self) {
            if Instant::now() > deadline {
                let nodes = readiness::describe(&self.cluster.running);
                return Err(format!("expected that {what} within {timeout:?}: {nodes}"));
            }
            self.wait(CHECK_INTERVAL).await?;
        }
        Ok(())
    }

    async fn wait(&mut self, time: Duration) -> Result<(), Violation> {
        self.cluster.run_until(Instant::now() + time).await?;
        self.oracle.broken().map_or(Ok(()), Err)
    }
}
