//! Sends and receives snapshots.

mod fetch;

use std::{future::poll_fn, io, pin::pin, task::Poll, time::Duration};

use bytes::Bytes;
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    time::{interval, timeout},
};

use super::{
    conn::{Conn, expect, unexpected},
    dial::late,
    frame::{DATA_MAX, Frame, Kind, REASON_MAX},
    handshake::Agreed,
    pool::Peer,
    preface::Purpose,
    rpc,
    serve_raft::Consensus,
    server::Handler,
    wire::cut,
};
use crate::raft::{Chunk, Chunks, Incoming, Install, RaftTypes, SnapshotData, Vote};

/// The metadata of a snapshot: the last entry that it includes, and the last membership.
pub type SnapshotMeta = SnapshotMetaOf<RaftTypes>;

/// How many received pieces may wait to be stored.
const CHUNKS_AHEAD: usize = 4;
/// How often a busy receiver sends a keepalive.
const AT_WORK: Duration = Duration::from_secs(1);
/// After this time without progress or keepalive the sender gives up. The receiver may have lost
/// power and restarted, and while this transfer is open it gets nothing else.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// After this time without progress the receiver gives up, because it receives only one snapshot at
/// a time. It is longer than the sender waits for its own next piece.
const PIECE_WITHIN: Duration = Duration::from_secs(60);

/// The snapshot that this node is receiving: the term of the sender, and a channel whose closing
/// aborts the transfer when another one replaces it.
#[derive(Debug, Default)]
pub(super) struct Receiving(Mutex<Option<(u64, oneshot::Sender<()>)>>);

impl Receiving {
    /// Begins a transfer from the leader of `term` and aborts the previous one, whose sender has
    /// given up or no longer leads. The returned channel closes when this transfer must end: at
    /// once if the previous one is from a later term.
    fn begin(&self, term: u64) -> oneshot::Receiver<()> {
        let (sender, ended) = oneshot::channel();
        let mut current = self.0.lock();
        let is_newest =
            |(earlier, before): &(u64, oneshot::Sender<()>)| *earlier <= term || before.is_closed();
        if current.as_ref().is_none_or(is_newest) {
            *current = Some((term, sender));
        }
        ended
    }
}

/// Sends a snapshot over its own connection, as fast as the receiver accepts it. Returns the vote
/// in the receiver's answer. `time_limit` limits how long making the next piece may take.
pub(super) async fn send(
    peer: &Peer,
    vote: &Vote,
    snapshot: SnapshotOf<RaftTypes, SnapshotData>,
    time_limit: Duration,
) -> io::Result<Vote> {
    let SnapshotData::Outgoing(outgoing) = snapshot.snapshot else {
        return Err(io::Error::other("cannot send a received snapshot"));
    };
    let (dialer, member) = (peer.dialer(), peer.member());
    let (mut conn, _) = dialer.connect(peer.address(), Purpose::Snapshot, member).await?;
    conn.out.frame(Kind::SnapshotBegin, 1, rpc::put_snapshot(vote, &snapshot.meta));
    // A slow link may still be delivering what has left this node.
    let silence = if peer.is_replica() { time_limit } else { time_limit.min(SILENCE_MAX) };
    let inventory = expect(next(&mut conn, silence).await?, Kind::SnapshotInventory)?;
    let sent = send_chunks(&mut conn, outgoing(inventory), time_limit, silence).await;
    if let Err(Ended::Source(error)) = &sent {
        let reason = error.to_string();
        let reason = Bytes::copy_from_slice(cut(&reason, REASON_MAX).as_bytes());
        conn.out.frame(Kind::SnapshotAbort, 1, reason);
        // If this fails, the receiver notices the end of the connection.
        drop(timeout(silence, conn.flush()).await);
    }
    let frame = match sent {
        Ok(()) => next(&mut conn, silence).await?,
        Err(Ended::Early(frame)) => frame,
        Err(Ended::Source(error) | Ended::Conn(error)) => return Err(error),
    };
    rpc::vote(expect(frame, Kind::SnapshotInstalled)?).map_err(io::Error::from)
}

/// Why a snapshot was not sent to its end.
enum Ended {
    /// This node could not make it.
    Source(io::Error),
    Conn(io::Error),
    /// The receiver answered before the end.
    Early(Frame),
}

async fn send_chunks(
    conn: &mut Conn,
    mut chunks: Chunks,
    time_limit: Duration,
    silence: Duration,
) -> Result<(), Ended> {
    let lacks = || io::Error::other("the snapshot is incomplete");
    loop {
        let chunk = timeout(time_limit, chunks.recv()).await;
        let chunk = chunk.map_err(|_| Ended::Source(late("the next piece of the snapshot")))?;
        match chunk.unwrap_or_else(|| Err(lacks())).map_err(Ended::Source)? {
            Chunk::Data(mut data) => {
                while !data.is_empty() {
                    let piece = data.split_to(data.len().min(DATA_MAX));
                    conn.out.frame(Kind::SnapshotData, 1, piece);
                    flush(conn, silence).await?;
                }
            }
            Chunk::End => {
                conn.out.frame(Kind::SnapshotEnd, 1, Bytes::new());
                return flush(conn, silence).await;
            }
        }
    }
}

/// Writes outgoing frames; returns early if the receiver answers or the connection fails.
async fn flush(conn: &mut Conn, time_limit: Duration) -> Result<(), Ended> {
    loop {
        let moved = conn.moved;
        let flushed = timeout(
            time_limit,
            poll_fn(|cx| {
                // The receiver may report a failure during the transfer.
                match conn.poll_frame(cx) {
                    Poll::Ready(Ok(frame)) => return Poll::Ready(Err(Ok(frame))),
                    Poll::Ready(Err(e)) => return Poll::Ready(Err(Err(e))),
                    Poll::Pending => {}
                }
                conn.poll_flush(cx).map(|flushed| flushed.map_err(Err))
            }),
        );
        match flushed.await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(Ok(frame))) if frame.kind == Kind::AtWork => {}
            Ok(Err(Ok(frame))) => return Err(Ended::Early(frame)),
            Ok(Err(Err(error))) => return Err(Ended::Conn(error)),
            Err(_) if conn.moved > moved => {}
            Err(_) => return Err(Ended::Conn(late("the next piece of a snapshot"))),
        }
    }
}

/// The next frame that is not a keepalive.
async fn next(conn: &mut Conn, time_limit: Duration) -> io::Result<Frame> {
    loop {
        let frame = timeout(time_limit, conn.frame()).await;
        let frame = frame.unwrap_or_else(|_| Err(late("the response to a snapshot")))?;
        if frame.kind != Kind::AtWork {
            return Ok(frame);
        }
    }
}

/// Receives a snapshot: `handler` stores it, then `consensus` decides whether to install it.
pub(super) async fn receive(
    mut conn: Conn,
    agreed: &Agreed,
    handler: &dyn Handler,
    consensus: &dyn Consensus,
    receiving: &Receiving,
) -> io::Result<()> {
    let begin = piece(&mut conn).await?;
    if begin.kind == Kind::SnapshotRequest {
        return fetch::serve(conn, agreed.peer.member, handler).await;
    }
    let request = begin.request;
    let (vote, meta) =
        rpc::snapshot(expect(begin, Kind::SnapshotBegin)?).map_err(io::Error::from)?;
    let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD);
    let (inventory, listed) = oneshot::channel();
    let staging = handler.stage_snapshot(meta.clone(), Incoming { inventory, chunks });
    let ended = receiving.begin(vote.leader_id.term);
    let staged = match stage(&mut conn, request, listed, sender, staging, ended).await {
        Ok(install) => install,
        Err(error) => {
            let reason = format!("could not store the snapshot: {error}");
            conn.fail(request, &reason).await;
            let from = agreed.peer.member;
            return Err(io::Error::new(error.kind(), format!("from member {from}: {reason}")));
        }
    };
    let snapshot =
        SnapshotOf::<RaftTypes, SnapshotData> { meta, snapshot: SnapshotData::Staged(staged) };
    let installing = consensus.install(vote, snapshot);
    match busy(&mut conn, request, installing).await? {
        Ok(vote) => {
            conn.out.frame(Kind::SnapshotInstalled, request, rpc::put_vote(&vote));
            conn.flush().await
        }
        Err(error) => {
            conn.fail(request, &format!("could not install the snapshot: {error}")).await;
            Err(error)
        }
    }
}

/// Sends the inventory, passes the pieces to `staging` and waits until it has stored them. Aborts
/// when `ended` completes, because another snapshot replaces this one.
async fn stage(
    conn: &mut Conn,
    request: u64,
    inventory: oneshot::Receiver<Bytes>,
    sender: mpsc::Sender<io::Result<Chunk>>,
    staging: impl Future<Output = io::Result<Install>>,
    ended: oneshot::Receiver<()>,
) -> io::Result<Install> {
    tokio::pin!(staging);
    let handing = async {
        let inventory = busy(conn, request, inventory).await?.unwrap_or_default();
        conn.out.frame(Kind::SnapshotInventory, request, inventory);
        hand_over(conn, request, &sender).await
    };
    let handed = tokio::select! {
        biased;
        handed = handing => handed,
        staged = &mut staging => {
            drop(staged?);
            return Err(io::Error::other("the handler finished before the snapshot was complete"));
        }
        // The sender is only ever dropped.
        _ = ended => Err(io::Error::other("another snapshot replaces this one")),
    };
    if let Err(error) = handed {
        let copy = io::Error::new(error.kind(), error.to_string());
        // Lets the handler clean up, unless it has ended already.
        let told = async { drop(sender.send(Err(copy)).await) };
        let (_, ()) = tokio::join!(staging, told);
        return Err(error);
    }
    drop(sender);
    busy(conn, request, staging).await?
}

/// Reads pieces to the end. While the channel is full it does not read, so the sender has to wait,
/// and gets keepalives.
async fn hand_over(
    conn: &mut Conn,
    request: u64,
    sender: &mpsc::Sender<io::Result<Chunk>>,
) -> io::Result<()> {
    loop {
        let frame = piece(conn).await?;
        let chunk = match frame.kind {
            Kind::SnapshotData => Chunk::Data(frame.body),
            Kind::SnapshotEnd => Chunk::End,
            Kind::SnapshotAbort => {
                let reason = String::from_utf8_lossy(&frame.body);
                return Err(io::Error::other(format!("the sender aborted it: {reason}")));
            }
            _ => return Err(unexpected(&frame)),
        };
        let end = chunk == Chunk::End;
        let mut sending = pin!(sender.send(Ok(chunk)));
        let sent = loop {
            match timeout(AT_WORK, &mut sending).await {
                Ok(sent) => break sent,
                Err(_) => {
                    conn.out.frame(Kind::AtWork, request, Bytes::new());
                    let flushed = timeout(PIECE_WITHIN, conn.flush()).await;
                    flushed.unwrap_or_else(|_| Err(late("the next piece of the snapshot")))?;
                }
            }
        };
        if sent.is_err() {
            // The handler has ended; its result has the reason.
            return std::future::pending().await;
        }
        if end {
            return Ok(());
        }
    }
}

/// The next frame, or a timeout error.
async fn piece(conn: &mut Conn) -> io::Result<Frame> {
    let frame = timeout(PIECE_WITHIN, conn.frame()).await;
    frame.unwrap_or_else(|_| Err(late("the next piece of the snapshot")))
}

/// Waits for `work` and sends keepalives meanwhile. Fails if the other end closes the connection or
/// sends anything.
async fn busy<T>(conn: &mut Conn, request: u64, work: impl Future<Output = T>) -> io::Result<T> {
    tokio::pin!(work);
    let mut ticks = interval(AT_WORK);
    loop {
        tokio::select! {
            biased;
            done = &mut work => return Ok(done),
            frame = conn.frame() => return Err(unexpected(&frame?)),
            _ = ticks.tick() => if conn.out.len() == 0 {
                conn.out.frame(Kind::AtWork, request, Bytes::new());
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::{io::duplex, time::Instant};

    use super::*;

    /// The error when the sender sends one piece and then nothing.
    async fn silent(ended: oneshot::Receiver<()>) -> String {
        let (there, here) = duplex(1 << 10);
        let (mut there, mut here) = (Conn::new(Box::new(there)), Conn::new(Box::new(here)));
        there.out.frame(Kind::SnapshotData, 1, Bytes::from_static(b"a piece"));
        there.flush().await.expect("sent");
        let (sender, mut chunks) = mpsc::channel(CHUNKS_AHEAD);
        let staging = async {
            while let Some(chunk) = chunks.recv().await {
                chunk?;
            }
            Err(io::Error::other("no end"))
        };
        let (_, inventory) = oneshot::channel();
        let staged = stage(&mut here, 1, inventory, sender, staging, ended).await;
        staged.err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[tokio::test(start_paused = true)]
    async fn aborts_a_snapshot_from_a_silent_sender() {
        let begun = Instant::now();
        let why = silent(Receiving::default().begin(1)).await;
        assert!(why.contains("the next piece of the snapshot"), "{why}");
        assert_eq!(begun.elapsed().as_secs(), PIECE_WITHIN.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn newer_snapshot_replaces_an_unfinished_one() {
        let begun = Instant::now();
        let receiving = Receiving::default();
        let first = receiving.begin(2);
        assert!(silent(receiving.begin(1)).await.contains("replaces"), "an earlier leader");
        let first = tokio::spawn(silent(first));
        tokio::task::yield_now().await;
        let mut second = receiving.begin(2);
        assert!(first.await.expect("no panic").contains("replaces"));
        assert!(second.try_recv().is_err_and(|e| e == oneshot::error::TryRecvError::Empty));
        drop(second);
        // A finished transfer blocks no other.
        let mut third = receiving.begin(1);
        assert!(third.try_recv().is_err_and(|e| e == oneshot::error::TryRecvError::Empty));
        assert!(begun.elapsed() < AT_WORK);
    }
}
