//! Three nodes in one process with our log store: they elect a leader, replicate, continue without
//! a killed node, restart it from its files, and transfer leadership.

use std::sync::Arc;

use crate::common::{
    load::{converge, propose},
    network::Switch,
    nodes::{Node, TIMEOUT, initialize, lead, start, test_settings},
};
use isthmus_cluster::raft::RaftLogOptions;
use isthmus_storage::{LogOptions, RealStorage, SharedStorage, SimStorage};
use openraft::async_runtime::watch::WatchReceiver;

const PROPOSALS: u64 = 10_000;
const IDS: [u64; 3] = [1, 2, 3];

/// The disks of the nodes.
trait Disks {
    fn storage(&mut self, id: u64) -> SharedStorage;
    /// What happens to a node's disk when the node is killed.
    fn kill(&mut self, id: u64);
}

/// Real files. A killed node cannot die like a process here: its log is closed cleanly.
struct RealDisks(tempfile::TempDir);

impl Disks for RealDisks {
    fn storage(&mut self, id: u64) -> SharedStorage {
        let dir = self.0.path().join(id.to_string());
        std::fs::create_dir_all(&dir).expect("a directory");
        Arc::new(RealStorage::open(dir).expect("the directory opens"))
    }

    fn kill(&mut self, _id: u64) {}
}

/// Simulated disks. A kill is a power cut: writes that were not synced are lost or torn.
struct SimDisks([SimStorage; 3]);

impl Disks for SimDisks {
    fn storage(&mut self, id: u64) -> SharedStorage {
        Arc::new(self.0[id as usize - 1].clone())
    }

    fn kill(&mut self, id: u64) {
        let disk = &mut self.0[id as usize - 1];
        *disk = disk.crash(id);
    }
}

/// Little memory, so that a restarted node gets most entries from the leader's files.
fn options() -> RaftLogOptions {
    let log = LogOptions { segment_bytes: 256 << 10, ..LogOptions::default() };
    RaftLogOptions { log, memory_bytes: 64 << 10, ..RaftLogOptions::default() }
}

async fn start_node(id: u64, disks: &mut impl Disks, switch: &Switch) -> Node {
    start(id, disks.storage(id), options(), test_settings(), switch).await
}

/// Kills a node: disconnects it first, then stops its disk, then the node.
async fn kill(node: Node, disks: &mut impl Disks, switch: &Switch) {
    let id = *node.raft.node_id();
    switch.unplug(id);
    disks.kill(id);
    node.raft.shutdown().await.expect("openraft ends");
    // After a power cut this writes to the old copy of the disk, which nobody reads.
    node.log.close().expect("the log closes");
}

async fn life_of_a_cluster(mut disks: impl Disks) {
    let switch = Switch::default();
    let one = start_node(1, &mut disks, &switch).await;
    let two = start_node(2, &mut disks, &switch).await;
    let three = start_node(3, &mut disks, &switch).await;
    initialize(&one, &IDS).await;

    // The third node dies during proposals; the other two continue.
    let third = PROPOSALS / 3;
    let dies = async {
        let wait = three.raft.wait(Some(TIMEOUT));
        wait.applied_index_at_least(Some(third / 2), "half of them").await.expect("it follows");
        kill(three, &mut disks, &switch).await;
    };
    futures_util::join!(propose(&one.raft, 0, third), dies);
    propose(&one.raft, third, 2 * third).await;

    // It restarts from its files during further proposals.
    let three = start_node(3, &mut disks, &switch).await;
    propose(&one.raft, 2 * third, PROPOSALS - 1000).await;
    converge(&one, &[&two, &three], PROPOSALS - 1000).await;

    // The leader transfers leadership to it.
    let term = one.raft.metrics().borrow_watched().current_term;
    one.raft.trigger().transfer_leader(3).await.expect("openraft runs");
    for node in [&one, &two, &three] {
        node.raft.wait(Some(TIMEOUT)).current_leader(3, "the new leader").await.expect("led");
    }
    lead(&three, term).await;
    propose(&three.raft, PROPOSALS - 1000, PROPOSALS - 500).await;

    // The new leader dies, and the others elect another one. It restarts as a follower.
    let term = three.raft.metrics().borrow_watched().current_term;
    kill(three, &mut disks, &switch).await;
    let elected = |m: &openraft::RaftMetrics<_>| {
        m.current_term > term && matches!(m.current_leader, Some(1 | 2))
    };
    let metrics = two.raft.wait(Some(TIMEOUT)).metrics(elected, "a leader among two").await;
    let elected = metrics.expect("elected").current_leader;
    let leader = if elected == Some(1) { &one } else { &two };
    lead(leader, term).await;
    let three = start_node(3, &mut disks, &switch).await;
    propose(&leader.raft, PROPOSALS - 500, PROPOSALS).await;
    converge(leader, &[&one, &two, &three], PROPOSALS).await;
    let metrics = three.raft.metrics().borrow_watched().clone();
    assert_eq!(metrics.current_leader, Some(*leader.raft.node_id()));

    for node in [one, two, three] {
        node.raft.shutdown().await.expect("openraft ends");
        node.log.close().expect("the log closes");
    }
}

fn run(disks: impl Disks) {
    // One thread for all three nodes is enough: each log writer has its own.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    runtime.expect("a runtime").block_on(life_of_a_cluster(disks));
}

#[test]
fn three_nodes_on_real_files() {
    run(RealDisks(tempfile::tempdir().expect("a directory")));
}

#[test]
fn three_nodes_with_power_cuts() {
    run(SimDisks([1, 2, 3].map(SimStorage::new)));
}
