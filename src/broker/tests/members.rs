//! What a member of a cluster does when consensus ends.

use std::sync::Arc;
use std::time::Duration;

use isthmus_broker::cluster::SingleOptions;
use isthmus_broker::cluster::member::{self, MemberOptions};
use isthmus_broker::cluster::peer::{
    ClusterId, Dialer, Directory, Identity, Local, MemberId, Network, PeerOptions, Security,
    TcpDial,
};
use isthmus_broker::cluster::raft::RaftLogOptions;
use isthmus_broker::storage::SimStorage;
use isthmus_broker::{Broker, ClusterOptions, Combining, blocking};

use crate::common::{Failures, Setup, eventually, threads};

/// The member that [`start`] starts, which is its whole cluster once that is initialized.
pub(crate) fn only_peer() -> member::MemberAddress {
    member::MemberAddress { id: MemberId(1), addr: "127.0.0.1:1".to_owned() }
}

/// Starts a member that has no peers.
pub(crate) async fn start() -> (Broker, Failures) {
    start_on(&SimStorage::new(1)).await
}

/// Starts it on what its disk holds.
pub(crate) async fn start_on(disk: &SimStorage) -> (Broker, Failures) {
    let member = MemberId(1);
    let own = Identity { cluster: ClusterId([1; 16]), member, node: member.node() };
    let local = Local {
        directory: Directory::new(own),
        security: Security::default(),
        options: PeerOptions::default(),
        random: Arc::new(|nonce| nonce.fill(1)),
    };
    let network = Network::new(Dialer::new(local, TcpDial::default()));
    let (options, failures) = Setup::default().options(Arc::new(disk.clone()));
    let SingleOptions { log, writer } = options.node.clone();
    let cluster = ClusterOptions {
        member: MemberOptions {
            id: member,
            heartbeat: Duration::from_millis(50),
            election_timeout: Duration::from_millis(500),
        },
        log: RaftLogOptions { log, writer, ..RaftLogOptions::default() },
        hold: Duration::from_secs(1),
        replica_log_bytes: 0,
    };
    let runtime = tokio::runtime::Handle::current();
    let start = move || {
        let _entered = runtime.enter();
        Broker::start_member(options, cluster, network, &runtime, Combining::start)
    };
    (blocking(&threads(), "start", start).await.unwrap().unwrap(), failures)
}

pub(crate) async fn stop(broker: Broker) {
    blocking(&threads(), "stop", move || broker.stop()).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn end_of_consensus_is_a_failure() {
    let (broker, failures) = start().await;
    let member = broker.membership().unwrap().member().clone();
    member.shutdown().await.unwrap();
    eventually("the failure", || !failures.lock().is_empty()).await;
    let failure = failures.lock()[0].to_string();
    assert!(failure.contains("consensus has ended"), "{failure}");
    stop(broker).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_a_member_is_no_failure() {
    let (broker, failures) = start().await;
    let mut role_state = broker.membership().unwrap().member().role_state();
    stop(broker).await;
    role_state.wait_for(|role_state| role_state.ended.is_some()).await.unwrap();
    // Whoever would report it was woken by the same.
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert!(failures.lock().is_empty());
}
