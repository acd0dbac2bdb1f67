//! Starts and kills nodes of a cluster in one process.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use isthmus_cluster::raft::{MemberNode, RaftLog, RaftLogOptions, RaftTypes, settings};
use isthmus_storage::SharedStorage;
use openraft::{Config, storage::RaftStateMachine};

use super::{
    fold::Fold,
    network::{Raft, Switch},
};

/// How long a test waits for anything before it fails.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// A running node.
pub(crate) struct Node<M: RaftStateMachine<RaftTypes> = Fold> {
    /// The consensus of this node.
    pub(crate) raft: openraft::Raft<RaftTypes, M>,
    /// What it has applied.
    pub(crate) fold: Fold,
    /// Its log. The test keeps it open, so that openraft does not close it cleanly at its end.
    pub(crate) log: RaftLog,
}

/// The settings with timeouts that suit a test on a busy machine: when it stands still for a
/// second, all nodes do, and whoever wakes first must not depose the leader.
pub(crate) fn test_settings() -> Config {
    Config {
        heartbeat_interval: 100,
        election_timeout_min: 2_000,
        election_timeout_max: 3_000,
        ..settings()
    }
}

/// Starts node `id` from the files in `storage` and connects it.
pub(crate) async fn start(
    id: u64,
    storage: SharedStorage,
    options: RaftLogOptions,
    config: Config,
    switch: &Switch,
) -> Node {
    let opened = RaftLog::open(storage, options, |_| {});
    let (log, _) = opened.expect("the log opens");
    let fold = Fold::default();
    let config = Arc::new(config.validate().expect("valid settings"));
    let port = switch.port(id);
    let raft = Raft::new(id, config, port, log.clone(), fold.clone()).await.expect("starts");
    switch.plug(id, raft.clone());
    Node { raft, fold, log }
}

/// Initializes a cluster of the nodes `ids`, and waits until `first` leads it.
pub(crate) async fn initialize(first: &Node, ids: &[u64]) {
    let members: BTreeMap<_, _> =
        ids.iter().map(|&id| (id, MemberNode::new(format!("node-{id}")))).collect();
    first.raft.initialize(members).await.expect("a new cluster");
    lead(first, 0).await;
}

/// Waits until `node` leads a term later than `term` and accepts proposals. It does once a quorum
/// has acknowledged the term, because its lease begins then.
pub(crate) async fn lead<M: RaftStateMachine<RaftTypes>>(node: &Node<M>, term: u64) {
    let id = *node.raft.node_id();
    let leads = move |m: &openraft::RaftMetrics<_>| {
        // While a node appends the first membership, openraft reports it as the leader of term 0.
        m.current_leader == Some(id) && m.current_term > term && m.last_quorum_acked.is_some()
    };
    node.raft.wait(Some(TIMEOUT)).metrics(leads, "a new leader").await.expect("elected");
}
