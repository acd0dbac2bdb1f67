//! Nodes that join a cluster while other changes are in progress.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use crate::common::peers::{KeptPort, TestHandler, identity, local, serve};
use futures_util::future::BoxFuture;
use isthmus_cluster::{
    member::{Committed, Member, MemberAddress, MemberOptions, Point, Role, StateMachine},
    peer::{Dialer, MemberId, Network, PeerServer, Security, TcpDial, TcpListen},
    raft::{Outgoing, RaftLog, RaftLogOptions},
};
use isthmus_storage::SimStorage;
use tokio::{net::TcpListener, task::JoinHandle, time::sleep};

const TIMEOUT: Duration = Duration::from_secs(20);

/// A replica without state, and so without snapshots.
struct Nothing;

impl StateMachine for Nothing {
    fn start(&self) -> Point {
        Point::default()
    }

    fn apply(&self, _entries: Vec<Committed>) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    fn checkpoint(&self) -> Option<Point> {
        None
    }

    fn send_snapshot(&self) -> BoxFuture<'_, io::Result<(Point, Outgoing)>> {
        Box::pin(std::future::ready(Err(io::Error::other("there is none"))))
    }
}

struct Node {
    member: Member,
    port: KeptPort,
    server: PeerServer,
    task: JoinHandle<()>,
}

impl Node {
    async fn start(node: u16, incarnation: u64) -> Node {
        let id = MemberId::new(node, incarnation).expect("a valid incarnation");
        let port = KeptPort::new();
        let local = local(identity(id), &Security::default());
        let storage = Arc::new(SimStorage::new(id.0));
        let (log, _) = RaftLog::open(storage, RaftLogOptions::default(), |_| {}).expect("opens");
        let listener = listen(port.address).await;
        let (server, task) = serve(listener, local.clone(), Arc::new(TestHandler::default()));
        let network = Network::new(Dialer::new(local, TcpDial::default()));
        // Long enough that there are no elections while a node is unreachable.
        let election_timeout = Duration::from_secs(10);
        let options = MemberOptions { id, heartbeat: Duration::from_millis(100), election_timeout };
        let member = Member::start(options, network, log, Arc::new(Nothing)).await.expect("starts");
        server.set_raft(member.raft().clone());
        Node { member, port, server, task }
    }

    fn peer(&self) -> MemberAddress {
        MemberAddress { id: self.member.id(), addr: self.port.address.to_string() }
    }

    /// Initializes a cluster with `others`, and becomes its leader.
    async fn lead(&self, others: &[&Node]) {
        let all: Vec<MemberAddress> = [self].iter().chain(others).map(|node| node.peer()).collect();
        self.member.initialize(&all).await.expect("a new cluster");
        self.member.elect().await.expect("it runs");
        let mut role_state = self.member.role_state();
        let led = role_state.wait_for(|role_state| role_state.role == Role::Leader);
        drop(tokio::time::timeout(TIMEOUT, led).await.expect("elected").expect("it runs"));
    }

    /// Makes the node unreachable.
    async fn stop_listening(&mut self) {
        self.task.abort();
        drop((&mut self.task).await);
    }

    async fn listen_again(&mut self) {
        let (server, listener) = (self.server.clone(), listen(self.port.address).await);
        self.task = tokio::spawn(async move {
            server.listen(TcpListen(listener)).await.expect("it accepts");
        });
    }

    /// All members, and whether they are voters.
    fn members(&self) -> Vec<(MemberId, bool)> {
        self.member.status().peers.iter().map(|peer| (peer.peer.id, peer.is_voter)).collect()
    }
}

async fn listen(address: SocketAddr) -> TcpListener {
    TcpListener::bind(address).await.expect("its own port")
}

#[tokio::test]
async fn joining_removes_earlier_incarnations() {
    let one = Node::start(1, 0).await;
    one.lead(&[]).await;
    // An earlier incarnation of node 2 began to join, but lost its data before it had caught up.
    let gone = MemberAddress {
        id: MemberId::new(2, 5).expect("a valid incarnation"),
        addr: "127.0.0.1:1".to_owned(),
    };
    let (member, peer) = (one.member.clone(), gone.clone());
    let abandoned = tokio::spawn(async move { member.join(&peer).await });
    while !one.members().contains(&(gone.id, false)) {
        sleep(Duration::from_millis(10)).await;
    }
    let two = Node::start(2, 7).await;
    let joined = tokio::time::timeout(TIMEOUT, one.member.join(&two.peer())).await;
    joined.expect("soon").expect("joined");
    assert_eq!(one.members(), [(one.member.id(), true), (two.member.id(), true)]);
    let ended = tokio::time::timeout(TIMEOUT, abandoned).await.expect("the first join ends");
    ended.expect("no panic").expect_err("it was replaced");
}

#[tokio::test]
async fn join_waits_for_a_running_change() {
    let (one, mut two) = (Node::start(1, 0).await, Node::start(2, 0).await);
    let (three, four) = (Node::start(3, 9).await, Node::start(4, 9).await);
    one.lead(&[&two]).await;
    // Without it there is no majority, so nothing is committed.
    two.stop_listening().await;
    let (third, fourth) = (three.peer(), four.peer());
    let back = async {
        sleep(Duration::from_secs(1)).await;
        two.listen_again().await;
    };
    let joined = async { tokio::join!(one.member.join(&third), one.member.join(&fourth), back) };
    let (third, fourth, ()) = tokio::time::timeout(TIMEOUT, joined).await.expect("soon");
    third.expect("the first one joined");
    fourth.expect("the second one joined after it");
    assert_eq!(one.members().iter().filter(|(_, votes)| *votes).count(), 4);
}

#[tokio::test]
async fn running_member_is_not_evicted() {
    let (one, two) = (Node::start(1, 0).await, Node::start(2, 0).await);
    one.lead(&[&two]).await;
    for node in [1, 2] {
        let empty = Node::start(node, 7).await;
        let refused = one.member.join(&empty.peer()).await.expect_err("the member runs");
        assert!(refused.to_string().contains("is already running"), "{refused}");
    }
    assert_eq!(one.members(), [(one.member.id(), true), (two.member.id(), true)]);
}

#[tokio::test]
async fn absent_replica_never_votes_and_delays_no_change() {
    let one = Node::start(1, 0).await;
    one.lead(&[]).await;
    let id = MemberId::new(9, 1).expect("a valid incarnation");
    let replica = MemberAddress { id, addr: "127.0.0.1:1".to_owned() };
    one.member.add_replica(&replica).await.expect("added");
    let refused = one.member.join(&replica).await.expect_err("it stays a replica");
    assert!(refused.to_string().contains("is a replica"), "{refused}");
    one.member.add_replica(&one.peer()).await.expect_err("a voter stays a voter");

    let two = Node::start(2, 7).await;
    let joined = tokio::time::timeout(TIMEOUT, one.member.join(&two.peer())).await;
    joined.expect("soon").expect("joined");
    assert_eq!(one.members(), [(one.member.id(), true), (id, false), (two.member.id(), true)]);
    let agreeing: Vec<MemberId> = one.member.formats().members.iter().map(|one| one.0).collect();
    assert_eq!(agreeing, [one.member.id(), two.member.id()]);
}
