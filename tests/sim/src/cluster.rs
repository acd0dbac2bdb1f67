//! The simulated cluster: starts, crashes and replaces its nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use isthmus_broker::Broker;
use isthmus_cluster::member::Role;
use isthmus_storage::fs::{Fault, OpKind, Rng};
use isthmus_storage::threads::Simulation;
use isthmus_storage::{Error as StorageError, SimStorage};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::disk::{self, DiskReader, SlowDisk, Slowness, Speed};
use crate::encryption::Encryption;
use crate::mesh::Site;
use crate::net::{CloseMode, Net};
use crate::node::{Node, NodeIncarnation, OLD_FORMAT, Setup};
use crate::oracle::{Oracle, Tally, Violation};

/// How long healed nodes may take until all of them are voters.
const TIMEOUT: Duration = Duration::from_secs(20);

/// How long one attempt to add a member may take.
const JOIN_TIMEOUT: Duration = Duration::from_secs(8);

/// How often the leader is checked.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// The running nodes by number. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Running(Arc<Mutex<BTreeMap<usize, Arc<Node>>>>);

impl Running {
    pub(crate) fn get(&self, node: usize) -> Option<Arc<Node>> {
        self.0.lock().get(&node).cloned()
    }

    pub(crate) fn all(&self) -> Vec<(usize, Arc<Node>)> {
        self.0.lock().iter().map(|(number, node)| (*number, Arc::clone(node))).collect()
    }

    /// The nodes that may act as the leader now.
    pub(crate) fn acting(&self) -> Vec<usize> {
        let acts = |broker: &Broker| {
            let may = broker.membership().is_some_and(|m| m.member().lease().holds());
            may && *broker.leads().borrow()
        };
        self.all().into_iter().filter(|(_, node)| acts(&node.broker)).map(|(n, _)| n).collect()
    }
}

/// Checks that two nodes never act as the leader at the same time, and that each term has one
/// leader.
pub(crate) async fn watch_leaders(running: Running, oracle: Oracle) {
    loop {
        let acting = running.acting();
        for (number, node) in running.all() {
            let format = node.broker.format();
            if format.in_use > format.newest {
                oracle.report_violation(format!(
                    "node {number} got entries of format {}, and reads only {}",
                    format.in_use, format.newest
                ));
            }
        }
        if acting.len() > 1 {
            oracle.report_violation(format!("nodes {acting:?} may all act as the leader"));
        }
        for (_, node) in running.all() {
            let Some(membership) = node.broker.membership() else { continue };
            let role_state = membership.member().role_state().borrow().clone();
            if role_state.role == Role::Leader {
                oracle.leads(role_state.term, membership.member().id().0);
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// The current incarnation of each node. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Members(Arc<Mutex<MembersState>>);

#[derive(Default)]
struct MembersState {
    all: Vec<NodeIncarnation>,
    /// Those that are not known to be voters.
    joining: Vec<NodeIncarnation>,
    /// How many have joined.
    joined: u64,
}

impl Members {
    fn add(&self, incarnation: NodeIncarnation) {
        let mut state = self.0.lock();
        match state.all.get_mut(incarnation.node) {
            Some(earlier) => *earlier = incarnation,
            // Nodes are added in order.
            None => state.all.push(incarnation),
        }
        if !incarnation.founds {
            state.joining.push(incarnation);
        }
    }

    /// How many nodes have joined.
    pub(crate) fn joined(&self) -> u64 {
        self.0.lock().joined
    }

    fn upgrade(&self, node: usize) {
        let mut state = self.0.lock();
        state.all[node].is_old = false;
        for joining in state.joining.iter_mut().filter(|joining| joining.node == node) {
            joining.is_old = false;
        }
    }

    pub(crate) fn of(&self, node: usize) -> NodeIncarnation {
        self.0.lock().all[node]
    }
}

/// How many of a hundred nodes of the release before are upgraded when they restart.
const UPGRADED_PERCENT: u64 = 60;

/// Lets the leader add joining nodes, one at a time.
pub(crate) async fn add_members(running: Running, members: Members) {
    loop {
        let next = members.0.lock().joining.first().copied();
        let leader = running.acting().first().and_then(|node| running.get(*node));
        if let (Some(incarnation), Some(leader)) = (next, leader)
            && let Some(membership) = leader.broker.membership()
        {
            // Success means that the change is committed; otherwise it is tried again.
            let (member, peer) = (membership.member(), incarnation.peer());
            let join = async {
                match incarnation.is_replica {
                    true => member.add_replica(&peer).await,
                    false => member.join(&peer).await,
                }
            };
            let joined = tokio::time::timeout(JOIN_TIMEOUT, join).await;
            tracing::info!(?incarnation, result = ?joined, "tried to add a member");
            if matches!(joined, Ok(Ok(()))) {
                let mut state = members.0.lock();
                state.joining.retain(|joining| *joining != incarnation);
                state.joined += 1;
            }
        }
        tokio::time::sleep(5 * LOOK_EVERY).await;
    }
}

/// All nodes of a run.
pub(crate) struct Cluster<'a> {
    pub(crate) setup: Setup,
    pub(crate) simulation: Simulation,
    pub(crate) net: Net,
    pub(crate) running: Running,
    rng: Rng,
    disks: Vec<SlowDisk>,
    /// How far each wall clock is ahead, in milliseconds.
    clocks: Vec<Arc<AtomicI64>>,
    pub(crate) members: Members,
    /// `None` if all nodes stay plain.
    pub(crate) encryption: Option<Encryption>,
    /// `None` unless the cluster is a member of a mesh.
    pub(crate) site: Option<Site>,
    /// Nodes with a scheduled disk error.
    failing: BTreeSet<usize>,
    prepare: &'a dyn Fn(&SimStorage),
    /// Nodes whose disk lost synced entries.
    torn: BTreeSet<usize>,
    /// Whether the injection of faults has ended.
    is_healed: bool,
    /// Stopped nodes, and when they start again.
    down: BTreeMap<usize, Instant>,
    failed: mpsc::UnboundedReceiver<(usize, u64, StorageError)>,
    fail: mpsc::UnboundedSender<(usize, u64, StorageError)>,
    /// How often each node has restarted.
    restarts: Vec<u64>,
    /// Digests of replaced disks.
    pub(crate) digests: Vec<u64>,
    /// What nodes wrote to replaced disks.
    pub(crate) written: Tally,
}

impl<'a> Cluster<'a> {
    pub(crate) fn new(
        setup: Setup,
        simulation: Simulation,
        rng: &mut Rng,
        prepare: &'a dyn Fn(&SimStorage),
    ) -> Cluster<'a> {
        let net = Net::new(rng.next_u64());
        let (fail, failed) = mpsc::unbounded_channel();
        let mut this = Cluster {
            setup,
            simulation,
            net,
            running: Running::default(),
            rng: Rng::new(rng.next_u64()),
            disks: Vec::new(),
            clocks: Vec::new(),
            members: Members::default(),
            encryption: None,
            site: None,
            failing: BTreeSet::new(),
            prepare,
            torn: BTreeSet::new(),
            is_healed: false,
            down: BTreeMap::new(),
            failed,
            fail,
            restarts: Vec::new(),
            digests: Vec::new(),
            written: Tally::default(),
        };
        for _ in 0..setup.nodes {
            let is_old = setup.begins_old;
            this.add(rng.next_u64(), |new| NodeIncarnation { founds: true, is_old, ..new });
        }
        this
    }

    /// How many nodes there are.
    pub(crate) fn nodes(&self) -> usize {
        self.disks.len()
    }

    /// Whether all nodes are voters, so that none is joining.
    pub(crate) fn is_settled(&self) -> bool {
        self.members.0.lock().joining.is_empty()
    }

    /// The disk of a node.
    pub(crate) fn disk(&self, node: usize) -> SimStorage {
        self.disks[node].disk.clone()
    }

    /// Reads the files of a node, which may be encrypted.
    pub(crate) fn reader(&self, node: usize) -> DiskReader {
        let master = self.encryption.as_ref().and_then(|encryption| encryption.for_reading(node));
        DiskReader { disk: self.disk(node), master }
    }

    fn new_disk(&self, seed: u64) -> SlowDisk {
        let disk = SimStorage::new(seed);
        (self.prepare)(&disk);
        let simulation = self.simulation.clone();
        SlowDisk { disk, slowness: Slowness::default(), simulation }
    }

    fn add(&mut self, seed: u64, customise: impl FnOnce(NodeIncarnation) -> NodeIncarnation) {
        let node = self.nodes();
        self.disks.push(self.new_disk(seed));
        self.restarts.push(0);
        self.clocks.push(Arc::default());
        self.members.add(customise(NodeIncarnation { node, ..NodeIncarnation::default() }));
        self.down.insert(node, Instant::now());
    }

    /// Starts another node, which joins the cluster.
    pub(crate) fn add_node(&mut self, is_replica: bool) {
        let seed = self.rng.next_u64();
        tracing::info!(node = self.nodes(), "adding a node");
        self.add(seed, |new| NodeIncarnation { is_replica, ..new });
    }

    /// Makes a node lose all its data and return as a new member. Only if all nodes are voters: if
    /// a second node lost its data before the first has caught up, the cluster could not survive.
    pub(crate) fn lose_data(&mut self, node: usize, back_in: Duration) {
        if !self.is_settled() || !self.running.0.lock().contains_key(&node) {
            return;
        }
        self.end(node, true, back_in);
        self.empty(node);
    }

    /// Empties the disk of a node, which becomes a new member.
    pub(crate) fn empty(&mut self, node: usize) {
        tracing::info!(node, "node lost its data");
        self.digests.push(self.disks[node].disk.digest());
        let seed = self.rng.next_u64();
        self.disks[node] = self.new_disk(seed);
        let before = self.members.of(node);
        let incarnation = before.incarnation + 1;
        self.members.add(NodeIncarnation { incarnation, founds: false, ..before });
    }

    /// Stops a node and restarts it after `back_in`. After a power cut its disk has lost unsynced
    /// data.
    pub(crate) fn end(&mut self, node: usize, is_power_cut: bool, back_in: Duration) {
        let Some(ended) = self.running.0.lock().remove(&node) else { return };
        let close_mode =
            if is_power_cut && self.rng.chance(70) { CloseMode::Silence } else { CloseMode::Reset };
        self.net.end(node, close_mode);
        self.site.iter().for_each(|site| site.stopped(node, close_mode));
        self.encryption.iter().for_each(|encryption| encryption.stopped(&ended));
        self.exchange_disk(node, is_power_cut);
        ended.kill(&self.simulation);
        tracing::info!(node, is_power_cut, ?back_in, "node stopped");
        self.down.insert(node, Instant::now() + back_in);
    }

    /// Stops a node, and its disk loses up to `bytes` at the end of the log, even synced ones.
    pub(crate) fn lose_tail(&mut self, node: usize, bytes: u64, back_in: Duration) {
        if self.running.get(node).is_none() {
            return;
        }
        self.end(node, true, back_in);
        let lost = disk::lose_tail(&self.disks[node].disk, bytes);
        tracing::info!(node, ?lost, "node lost the end of its log");
        self.written.tails_lost += u64::from(lost.is_some());
        self.torn.insert(node);
    }

    /// Whether `node` is running, and `other` has reported to it what it had acknowledged.
    pub(crate) fn has_reported(&self, node: usize, other: usize) -> bool {
        let other = self.members.of(other).member();
        self.running.get(node).is_some_and(|node| node.has_reported(other))
    }

    /// Waits until all nodes are running voters and have all committed entries. Returns the leader,
    /// or `None` if that takes longer than `timeout`.
    pub(crate) async fn wait_until_replicated(
        &mut self,
        timeout: Duration,
    ) -> Result<Option<usize>, Violation> {
        let begun = Instant::now();
        while begun.elapsed() < timeout {
            self.run_until(Instant::now() + LOOK_EVERY).await?;
            let leader = self.running.acting().first().copied();
            if let Some(leader) = leader.filter(|_| self.down.is_empty() && self.is_settled())
                && let Some(node) = self.running.get(leader)
                && let Some(membership) = node.broker.membership()
            {
                let status = membership.status();
                let has_all = |matched: Option<u64>| matched >= Some(status.committed);
                if status.peers.iter().all(|peer| peer.is_voter && has_all(peer.matched)) {
                    self.torn.clear();
                    return Ok(Some(leader));
                }
            }
        }
        Ok(None)
    }

    fn exchange_disk(&mut self, node: usize, is_power_cut: bool) {
        self.restarts[node] += 1;
        let slow = &mut self.disks[node];
        self.digests.push(slow.disk.digest());
        self.written = self.written.and(written(&slow.disk));
        slow.disk =
            if is_power_cut { slow.disk.crash(self.rng.next_u64()) } else { slow.disk.fork() };
        // Releases the threads of the stopped node.
        std::mem::take(&mut slow.slowness).set(Speed::Normal);
        (self.prepare)(&slow.disk);
    }

    /// Lets time pass until `until`. Meanwhile starts nodes that are due and stops those with a
    /// failed disk.
    pub(crate) async fn run_until(&mut self, until: Instant) -> Result<(), Violation> {
        loop {
            let due = self.down.iter().min_by_key(|(node, at)| (**at, **node));
            let due = due.map(|(node, at)| (*at, *node)).filter(|(at, _)| *at <= until);
            let next = due.map_or(until, |(at, _)| at).min(Instant::now() + LOOK_EVERY);
            tokio::select! {
                biased;
                Some((node, restart, error)) = self.failed.recv() => {
                    if self.restarts[node] == restart {
                        tracing::info!(node, %error, "node failed");
                        // Damage must be repaired, and a restart could hide it.
                        if self.encryption.is_some() && matches!(error, StorageError::Corrupt { .. }) {
                            return Err(format!("node {node} has failed: {error}"));
                        }
                        let back_in = Duration::from_millis(self.rng.below(500));
                        // After a failed sync, lost data may still read back until a power cut.
                        let is_power_cut = !self.failing.remove(&node) || self.rng.chance(50);
                        self.end(node, is_power_cut, back_in);
                    }
                    continue;
                }
                () = tokio::time::sleep_until(next) => {}
            }
            for (number, node) in self.running.0.lock().iter() {
                if let Some(divergence) = node.divergence.get() {
                    return Err(format!("node {number} has diverged: {divergence}"));
                }
            }
            if let Some(encryption) = &mut self.encryption {
                for (number, node) in self.running.all() {
                    encryption.inspect(number, &node, &self.disks[number].disk)?;
                }
            }
            let is_cut = |(node, _): &(usize, Arc<Node>)| self.disks[*node].disk.is_cut();
            if let Some((node, _)) = self.running.all().into_iter().find(is_cut) {
                let back_in = Duration::from_millis(self.rng.below(500));
                self.end(node, true, back_in);
                continue;
            }
            match due {
                Some((at, node)) if at <= Instant::now() => self.start(node).await?,
                _ if Instant::now() >= until => return Ok(()),
                _ => {}
            }
        }
    }

    async fn start(&mut self, node: usize) -> Result<(), Violation> {
        let power_fails = self.setup.power_fails && !self.is_healed && self.restarts[node] > 0;
        if power_fails && self.rng.chance(10) {
            let disk = &self.disks[node].disk;
            disk.inject(disk.operations() + self.rng.below(60), Fault::PowerCut);
        }
        // A cluster is founded with one release.
        let has_format =
            |(_, node): &(_, Arc<Node>)| node.broker.format().in_use >= OLD_FORMAT.into();
        let is_founded = self.running.all().iter().any(has_format);
        if self.members.of(node).is_old
            && (self.is_healed || is_founded && self.rng.chance(UPGRADED_PERCENT))
        {
            tracing::info!(node, "upgrading a node");
            self.members.upgrade(node);
        }
        self.failing.remove(&node);
        if !self.is_healed && self.setup.disks_fail && self.rng.chance(15) {
            let faults = [Fault::Eio, Fault::Eio, Fault::Enospc, Fault::ShortWriteThenFull];
            let fault = faults[self.rng.below(4) as usize];
            let disk = &self.disks[node].disk;
            disk.inject(disk.operations() + self.rng.below(150), fault);
            self.failing.insert(node);
        }
        // A new random value each time, so the clock may jump in both directions.
        let jumped = if self.setup.clocks_jump { self.rng.below(60_000) } else { 0 };
        let ahead = self.setup.clocks_apart * node as u32 + Duration::from_millis(jumped);
        if !ahead.is_zero() {
            self.set_clock(node, ahead.as_millis() as i64);
        }
        loop {
            let (fail, restart) = (self.fail.clone(), self.restarts[node]);
            let on_failure =
                Box::new(move |error| fail.send((node, restart, error)).unwrap_or_default());
            let context = (&self.net, &self.disks[node], self.rng.next_u64());
            let (who, setup) =
                (self.members.of(node), (self.setup, Arc::clone(&self.clocks[node])));
            let keys = self.encryption.as_mut();
            let keys = keys.and_then(|keys| keys.starting(node, &context.1.disk, power_fails));
            let started =
                Node::start(who, setup, context, keys, &self.simulation, on_failure).await;
            match started {
                Ok(started) => {
                    tracing::info!(node, "node started");
                    self.encryption.iter_mut().for_each(|encryption| encryption.started(node));
                    if let Some(site) = &self.site {
                        site.started(node, &started, &self.simulation, self.rng.next_u64());
                    }
                    self.down.remove(&node);
                    self.running.0.lock().insert(node, Arc::new(started));
                    return Ok(());
                }
                Err(_) if self.disks[node].disk.is_cut() => self.exchange_disk(node, true),
                Err(_) if self.failing.remove(&node) => {
                    let is_power_cut = self.rng.chance(50);
                    self.exchange_disk(node, is_power_cut);
                }
                // The start reports the loss, and the operator follows the advice in the error.
                Err(_) if self.torn.remove(&node) => self.empty(node),
                Err(error) => return Err(format!("node {node} does not start: {error}")),
            }
        }
    }

    /// Ends all faults and starts all nodes.
    pub(crate) async fn heal(&mut self) -> Result<(), Violation> {
        self.is_healed = true;
        self.failing.clear();
        self.net.block(Vec::new());
        for disk in &self.disks {
            disk.slowness.set(Speed::Normal);
            disk.disk.forget_faults();
        }
        // Stops nodes whose disk has failed.
        self.run_until(Instant::now() + 2 * LOOK_EVERY).await?;
        while let Some(node) = self.down.keys().next().copied() {
            self.start(node).await?;
        }
        for node in 0..self.nodes() {
            if self.members.of(node).is_old {
                // As whoever upgrades a cluster does: who restarts all members at once may lose what
                // only a disk that has lost its tail had.
                self.wait_until_replicated(TIMEOUT).await?;
                // An upgraded leader gets the time to switch formats too early.
                self.run_until(Instant::now() + Duration::from_millis(300)).await?;
                self.end(node, false, Duration::ZERO);
                self.start(node).await?;
            }
        }
        let begun = Instant::now();
        while !self.is_settled() {
            if begun.elapsed() > TIMEOUT {
                let joining = self.members.0.lock().joining.clone();
                return Err(format!("nodes could not join: {joining:?}"));
            }
            self.run_until(Instant::now() + LOOK_EVERY).await?;
        }
        Ok(())
    }

    /// Changes the speed of a disk, until the node stops.
    pub(crate) fn set_speed(&self, node: usize, speed: Speed) {
        tracing::info!(node, ?speed, "changing the speed of a disk");
        self.disks[node].slowness.set(speed);
    }

    /// Steps a wall clock.
    pub(crate) fn set_clock(&self, node: usize, offset_ms: i64) {
        self.clocks[node].store(offset_ms, Ordering::Relaxed);
    }

    /// Starts the stopped nodes as soon as time passes.
    pub(crate) fn resume_nodes(&mut self) {
        self.down.values_mut().for_each(|at| *at = Instant::now());
    }

    /// Stops all nodes permanently and returns the digests of all disks.
    pub(crate) async fn end_all(&mut self) -> Vec<u64> {
        for node in 0..self.nodes() {
            self.end(node, false, Duration::from_secs(3600));
        }
        tokio::time::sleep(Duration::from_secs(2)).await;
        for slow in &self.disks {
            self.digests.push(slow.disk.digest());
            self.written = self.written.and(written(&slow.disk));
        }
        std::mem::take(&mut self.digests)
    }
}

/// Counts what was written to a disk besides the log.
fn written(disk: &SimStorage) -> Tally {
    let trace = disk.trace();
    let synced = |is_it: fn(&str) -> bool| {
        trace.iter().filter(|op| op.kind == OpKind::Sync && is_it(&op.file)).count() as u64
    };
    Tally {
        snapshots: synced(|name| name.starts_with("snapshot-installing")),
        checkpoints: synced(|name| name.ends_with(".ckp.tmp")),
        page_files: synced(|name| name.starts_with("pages-")),
        ..Tally::default()
    }
}
