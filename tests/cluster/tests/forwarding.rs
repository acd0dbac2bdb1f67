//! Forwarded clients: flow control, memory, closing and storms, in memory and in virtual time.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{io, time::Duration};

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use isthmus_cluster::peer::{
    BoxedStream, ClientHeader, ClientStream, Dial, Dialer, Directory, Handler, Identity, MemberId,
    PeerError, PeerServer, Security, SnapshotMeta,
};
use isthmus_cluster::raft::{Incoming, Install};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::common::peers::{identity, local};

const MINUTE: Duration = Duration::from_secs(60);
static BLOCK: [u8; 32 << 10] = [7; 32 << 10];

struct Accepting(mpsc::UnboundedSender<BoxedStream>);

impl Handler for Accepting {
    fn stage_snapshot(&self, _: SnapshotMeta, _: Incoming) -> BoxFuture<'_, io::Result<Install>> {
        unreachable!("only clients connect")
    }

    fn control(&self, _: Identity, _: Bytes) -> BoxFuture<'_, Bytes> {
        unreachable!("only clients connect")
    }

    fn admit(&self, _: Identity, _: &ClientHeader) -> Result<(), String> {
        Ok(())
    }

    fn client(&self, _: Identity, _: ClientHeader, stream: ClientStream) -> BoxFuture<'_, ()> {
        self.0.send(stream.io).unwrap();
        Box::pin(async {})
    }

    fn failed(&self, _: &str, _: &PeerError) {}
}

#[derive(Clone)]
struct Wire {
    server: PeerServer,
    dials: Arc<AtomicUsize>,
    /// Silences the open connections without closing them.
    cut: watch::Sender<()>,
}

impl Dial for Wire {
    fn dial<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        self.dials.fetch_add(1, Ordering::Relaxed);
        let ((near, mut left), (mut right, far)) = (duplex(4 << 10), duplex(4 << 10));
        tokio::spawn(self.server.serve(Box::new(far), "standby"));
        let mut cut = self.cut.subscribe();
        tokio::spawn(async move {
            tokio::select! {
                _ = tokio::io::copy_bidirectional(&mut left, &mut right) => {}
                _ = cut.changed() => std::future::pending().await,
            }
        });
        Box::pin(async { Ok(Box::new(near) as BoxedStream) })
    }
}

struct Nodes {
    standby: Dialer,
    leader: Directory,
    wire: Wire,
    accepted: mpsc::UnboundedReceiver<BoxedStream>,
}

impl Nodes {
    fn new() -> Nodes {
        let [leader, standby] =
            [1, 2].map(|id| local(identity(MemberId(id)), &Security::default()));
        let (sender, accepted) = mpsc::unbounded_channel();
        let server = PeerServer::new(leader.clone(), Arc::new(Accepting(sender)));
        let wire = Wire { server, dials: Arc::default(), cut: watch::Sender::default() };
        let standby = Dialer::new(standby, wire.clone());
        Nodes { standby, leader: leader.directory, wire, accepted }
    }

    async fn open(&self) -> io::Result<ClientStream> {
        self.standby.client("leader", MemberId(1), &ClientHeader::default()).await
    }

    /// The standby's and the leader's end of a new client.
    async fn client(&mut self) -> [BoxedStream; 2] {
        [self.open().await.unwrap().io, self.accepted.recv().await.unwrap()]
    }

    async fn assert_nothing_is_left(&self) {
        sleep(MINUTE).await;
        for directory in [&self.leader, &self.standby.local().directory] {
            let stats = directory.forwarding().stats();
            assert_eq!((stats.clients, stats.buffered_bytes), (0, 0));
        }
    }
}

/// Writes `piece` bytes at a time until the stream is blocked. Returns the total.
async fn fill(stream: &mut BoxedStream, piece: usize) -> usize {
    let mut total = 0;
    while let Ok(written) = timeout(Duration::from_millis(10), stream.write(&BLOCK[..piece])).await
    {
        total += written.unwrap();
    }
    total
}

async fn transfer(from: &mut BoxedStream, to: &mut BoxedStream, bytes: usize) {
    let sent = Vec::from_iter((0..bytes).map(|index| (index % 251) as u8));
    let (mut received, started) = (vec![0; bytes], Instant::now());
    let both = async { tokio::try_join!(from.write_all(&sent), to.read_exact(&mut received)) };
    timeout(MINUTE, both).await.unwrap().unwrap();
    assert!(received == sent && started.elapsed().is_zero());
}

async fn read_all(mut stream: BoxedStream) -> usize {
    timeout(MINUTE, stream.read_to_end(&mut Vec::new())).await.unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_stalled_client_loses_nothing_and_delays_nobody() {
    for (piece, is_delivery) in [(20, true), (20, false), (BLOCK.len(), true)] {
        let mut nodes = Nodes::new();
        let (mut stalled, mut other) = (nodes.client().await, nodes.client().await);
        if is_delivery {
            stalled.reverse();
            other.reverse();
        }
        let ([mut writer, reader], [mut from, mut to]) = (stalled, other);
        let written = fill(&mut writer, piece).await;
        transfer(&mut from, &mut to, 1 << 20).await;
        drop((writer, from, to));
        sleep(10 * MINUTE).await;
        assert_eq!(read_all(reader).await, written);
        assert_eq!(nodes.wire.dials.load(Ordering::Relaxed), 1);
        nodes.assert_nothing_is_left().await;
    }
}

#[tokio::test(start_paused = true)]
async fn windows_shrink_while_many_clients_are_stalled() {
    let mut nodes = Nodes::new();
    // It has used part of its window when that shrinks.
    let [mut from, mut to] = nodes.client().await;
    transfer(&mut from, &mut to, 50_000).await;
    let mut stalled = Vec::new();
    for _ in 0..2000 {
        let [mut writer, reader] = nodes.client().await;
        stalled.push((fill(&mut writer, BLOCK.len()).await, reader));
    }
    let buffered = nodes.leader.forwarding().stats().buffered_bytes;
    assert!(buffered < (48 << 20) + 2000 * (4 << 10), "{buffered}");
    transfer(&mut from, &mut to, 1 << 20).await;
    for (written, reader) in stalled {
        assert_eq!(read_all(reader).await, written);
    }
    sleep(MINUTE).await;
    assert!(fill(&mut from, BLOCK.len()).await > 200 << 10);
}

#[tokio::test(start_paused = true)]
async fn a_blocked_writer_notices_that_its_reader_is_gone() {
    let mut nodes = Nodes::new();
    let [[first, second], [third, fourth]] = [nodes.client().await, nodes.client().await];
    for (mut writer, reader) in [(first, second), (fourth, third)] {
        fill(&mut writer, BLOCK.len()).await;
        drop(reader);
        assert!(timeout(Duration::from_secs(1), writer.write(&BLOCK)).await.unwrap().is_err());
    }
    nodes.assert_nothing_is_left().await;
}

#[tokio::test(start_paused = true)]
async fn a_silent_network_ends_both_sides_and_a_new_tunnel_follows() {
    let mut nodes = Nodes::new();
    let ends = nodes.client().await;
    nodes.wire.cut.send_replace(());
    for mut end in ends {
        assert!(timeout(Duration::from_secs(13), end.read(&mut [0])).await.unwrap().is_err());
    }
    nodes.assert_nothing_is_left().await;
    let [mut from, mut to] = nodes.client().await;
    transfer(&mut from, &mut to, 10).await;
}

#[tokio::test(start_paused = true)]
async fn a_storm_needs_no_retries() {
    let nodes = Nodes::new();
    let clients = join_all((0..500).map(|_| nodes.open())).await;
    assert!(clients.iter().all(Result::is_ok));
    assert!(nodes.wire.dials.load(Ordering::Relaxed) <= 4);
}

#[tokio::test(start_paused = true)]
async fn abandoned_clients_do_not_close_the_tunnel() {
    let mut nodes = Nodes::new();
    let [mut from, mut to] = nodes.client().await;
    let abandon = async |steps| {
        tokio::select! {
            biased;
            _ = nodes.open() => {}
            () = async { for _ in 0..steps { tokio::task::yield_now().await } } => {}
        }
    };
    join_all((0..3000).map(|index| abandon(index % 12))).await;
    sleep(MINUTE).await;
    transfer(&mut from, &mut to, 10).await;
    while nodes.accepted.try_recv().is_ok() {}
    drop((from, to));
    nodes.assert_nothing_is_left().await;
}

#[tokio::test(start_paused = true)]
async fn pings_do_not_deadlock_a_tunnel_that_is_full_in_both_directions() {
    let mut nodes = Nodes::new();
    let mut ends = nodes.client().await;
    for end in &mut ends {
        end.write_all(&vec![7; 200 << 10]).await.unwrap();
        end.shutdown().await.unwrap();
    }
    tokio::task::yield_now().await;
    // Both ends ping while their writes are blocked.
    tokio::time::advance(Duration::from_secs(3)).await;
    assert_eq!(join_all(ends.map(read_all)).await, [200 << 10; 2]);
}
