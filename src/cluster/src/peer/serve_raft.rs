//! Serves the messages of consensus.

use std::{collections::VecDeque, future::poll_fn, io, task::Poll, time::Duration};

use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream, FuturesUnordered},
};
use openraft::{
    Raft, ServerState,
    async_runtime::watch::WatchReceiver,
    raft::{TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse},
    storage::RaftStateMachine,
    type_config::alias::SnapshotOf,
};
use tokio::{sync::mpsc, time::sleep};

use super::{
    conn::{Conn, unexpected},
    divergence::{Guarded, ids_in},
    frame::{Frame, Kind},
    handshake::Agreed,
    identity::{Directory, MemberId},
    prior_acks::PriorAcks,
    rpc::{self, Append, Appended},
    server::Shared,
};
use crate::raft::{
    RaftTypes, SnapshotData, Vote,
    convert::{id_from_log, id_to_log},
};

/// Limits for unanswered appends on one connection. Above them nothing is read. Senders of this
/// release stay below the limits.
const WINDOW_BYTES: usize = 32 << 20;
const WINDOW_APPENDS: usize = 1024;
/// Limit for other unanswered requests on one connection.
const WINDOW_REQUESTS: usize = 16;

/// Limit for answers that the other end has not received, in bytes. Above it nothing is read.
const ANSWERS_MAX: usize = 1 << 20;

/// openraft with any state machine.
pub(super) trait Consensus: Send + Sync {
    fn append(&self, input: BoxStream<'static, Append>)
    -> BoxStream<'static, io::Result<Appended>>;
    fn vote(&self, request: VoteRequest<RaftTypes>, pre: bool) -> Reply<VoteResponse<RaftTypes>>;
    /// The current vote of this node. It is marked as granted by a quorum only if this node leads.
    fn current_vote(&self) -> Vote;
    fn transfer(
        &self,
        request: TransferLeaderRequest<RaftTypes>,
    ) -> Reply<TransferLeaderResponse<RaftTypes>>;
    fn install(&self, vote: Vote, snapshot: SnapshotOf<RaftTypes, SnapshotData>) -> Reply<Vote>;
}

type Reply<T> = BoxFuture<'static, io::Result<T>>;

impl<SM> Consensus for Guarded<SM>
where
    SM: RaftStateMachine<RaftTypes, SnapshotData = SnapshotData>,
{
    fn append(
        &self,
        input: BoxStream<'static, Append>,
    ) -> BoxStream<'static, io::Result<Appended>> {
        let accepted = stream::unfold((input, self.clone()), |(mut input, guard)| async move {
            let append = input.next().await?;
            let is_accepted = guard.accepts(append.vote, ids_in(&append)).await;
            is_accepted.then_some((append, (input, guard)))
        });
        self.raft
            .stream_append(accepted.boxed())
            .map(|answer| Ok(answer.map_err(io::Error::other)?.map_err(Into::into)))
            .boxed()
    }

    fn vote(&self, request: VoteRequest<RaftTypes>, pre: bool) -> Reply<VoteResponse<RaftTypes>> {
        let raft = self.raft.clone();
        async move {
            if !pre {
                return Raft::vote(&raft, request).await.map_err(io::Error::other);
            }
            let mut answer = raft.pre_vote(request).await.map_err(io::Error::other)?;
            // A restarted former leader still has the vote that made it the leader. The caller must
            // not take it for the current one.
            answer.vote.committed &= raft.metrics().borrow_watched().state == ServerState::Leader;
            Ok(answer)
        }
        .boxed()
    }

    fn current_vote(&self) -> Vote {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let mut vote = metrics.vote;
        vote.committed &= metrics.state == ServerState::Leader;
        vote
    }

    fn transfer(
        &self,
        request: TransferLeaderRequest<RaftTypes>,
    ) -> Reply<TransferLeaderResponse<RaftTypes>> {
        let raft = self.raft.clone();
        async move { raft.handle_transfer_leader(request).await.map_err(io::Error::other) }.boxed()
    }

    fn install(&self, vote: Vote, snapshot: SnapshotOf<RaftTypes, SnapshotData>) -> Reply<Vote> {
        let guard = self.clone();
        let last: Vec<_> = snapshot.meta.last_log_id.iter().map(id_to_log).collect();
        async move {
            if !guard.accepts(vote, last).await {
                return Err(io::Error::other("consensus has stopped"));
            }
            let answer = guard.raft.install_full_snapshot(vote, snapshot).await;
            answer.map(|answer| answer.vote).map_err(io::Error::other)
        }
        .boxed()
    }
}

/// A run of appends, up to its end or the first refusal.
struct Run {
    /// Each append with its size in bytes.
    input: mpsc::UnboundedSender<(Append, u64)>,
    answers: BoxStream<'static, io::Result<Appended>>,
}

impl Run {
    fn begin(consensus: &dyn Consensus, directory: Directory) -> Self {
        let (input, appends) = mpsc::unbounded_channel();
        let (promised, mut promises) = mpsc::unbounded_channel();
        let state = (appends, directory, promised);
        let admitted = stream::unfold(state, |(mut appends, directory, promised)| async move {
            let (append, bytes) = appends.recv().await?;
            let (append, promise) = directory.health().space.admit(append, bytes).await?;
            drop(promised.send(promise));
            Some((append, (appends, directory, promised)))
        });
        // Each append is answered in order, after it is stored.
        let answers =
            consensus.append(admitted.boxed()).inspect(move |_| drop(promises.try_recv()));
        Self { input, answers: answers.boxed() }
    }
}

/// A connection that serves consensus.
struct Session<'a> {
    consensus: &'a dyn Consensus,
    directory: &'a Directory,
    prior_acks: &'a PriorAcks,
    /// The caller.
    peer: MemberId,
    run: Option<Run>,
    /// The unanswered appends: request id and size.
    appends: VecDeque<(u64, usize)>,
    bytes: usize,
    requests: FuturesUnordered<BoxFuture<'a, io::Result<(u64, Kind, Bytes)>>>,
}

/// Serves consensus until the other end closes the connection, stops using it, or is replaced.
pub(super) async fn serve(
    mut conn: Conn,
    agreed: &Agreed,
    consensus: &dyn Consensus,
    shared: &Shared,
) -> io::Result<()> {
    let mut session = Session {
        consensus,
        directory: &shared.local.directory,
        prior_acks: shared.local.directory.prior_acks(),
        peer: agreed.peer.member,
        run: None,
        appends: VecDeque::new(),
        bytes: 0,
        requests: FuturesUnordered::new(),
    };
    loop {
        match session.turn(&mut conn, shared.local.options.idle).await {
            Ok(true) => {}
            Ok(false) => return Ok(()),
            Err(Ended::Consensus(request, error)) => {
                // This node is shutting down or full; the other end tries again later.
                conn.fail(request, &error.to_string()).await;
                return Err(error);
            }
            Err(Ended::Conn(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Ok(());
            }
            Err(Ended::Conn(error)) => return Err(error),
        }
        if shared.local.directory.is_replaced(agreed.peer.member) {
            let reason = format!("member {} has been replaced", agreed.peer.member);
            conn.fail(0, &reason).await;
            return Err(io::Error::other(reason));
        }
    }
}

enum Ended {
    /// The connection failed.
    Conn(io::Error),
    /// openraft failed at this request.
    Consensus(u64, io::Error),
}

impl From<io::Error> for Ended {
    fn from(error: io::Error) -> Self {
        Self::Conn(error)
    }
}

impl Session<'_> {
    /// Waits for one event and handles it. Returns false if there was none for `idle`.
    async fn turn(&mut self, conn: &mut Conn, idle: Duration) -> Result<bool, Ended> {
        let reads = self.bytes < WINDOW_BYTES
            && self.appends.len() < WINDOW_APPENDS
            && self.requests.len() < WINDOW_REQUESTS
            && conn.out.len() < ANSWERS_MAX;
        let pending = !self.appends.is_empty() || !self.requests.is_empty();
        let moved = conn.moved;
        let answers = async {
            match &mut self.run {
                Some(run) if !self.appends.is_empty() => run.answers.next().await,
                _ => std::future::pending().await,
            }
        };
        let frames = poll_fn(|cx| {
            if reads {
                return conn.poll_frame(cx);
            }
            match conn.poll_flush(cx) {
                Poll::Ready(Err(e)) => Poll::Ready(Err(e)),
                Poll::Ready(Ok(())) | Poll::Pending => Poll::Pending,
            }
        });
        tokio::select! {
            biased;
            answer = answers => self.answer(conn, answer)?,
            Some(done) = self.requests.next() => {
                let (request, kind, body) = done.map_err(|e| Ended::Consensus(0, e))?;
                conn.out.frame(kind, request, body);
            }
            frame = frames => self.frame(frame?)?,
            // Receiving a large append may take longer than `idle`.
            () = sleep(idle), if !pending => return Ok(conn.moved != moved),
        }
        Ok(true)
    }

    /// Sends an answer of openraft.
    fn answer(
        &mut self,
        conn: &mut Conn,
        answer: Option<io::Result<Appended>>,
    ) -> Result<(), Ended> {
        let Some((request, bytes)) = self.appends.pop_front() else { return Ok(()) };
        self.bytes -= bytes;
        let answer = answer.unwrap_or_else(|| {
            let is_full = self.directory.health().space.refused_index().is_some();
            Err(io::Error::other(if is_full {
                "the disk is full"
            } else {
                "consensus has stopped"
            }))
        });
        let appended = answer.map_err(|error| Ended::Consensus(request, error))?;
        if let Ok(matching) = &appended {
            self.directory.note_leader();
            self.prior_acks.acknowledged_to(self.peer, matching.as_ref());
        }
        conn.out.frame(Kind::Appended, request, rpc::put_appended(&appended));
        if appended.is_err() {
            // Later appends of this run are ignored, whether or not they have arrived.
            self.run = None;
            self.appends.clear();
            self.bytes = 0;
        }
        Ok(())
    }

    fn frame(&mut self, frame: Frame) -> io::Result<()> {
        let Frame { kind, request, body } = frame;
        match kind {
            Kind::Append => {
                let bytes = body.len();
                let (append, begins) = rpc::append(body).map_err(io::Error::from)?;
                // A new leader's commit index is stale until it has committed in its own term.
                if let Some(commit) = append.leader_commit.as_ref().map(id_to_log)
                    && commit.term == append.vote.leader_id.term
                {
                    self.directory.note_leader_commit(commit.index);
                }
                if begins {
                    if !self.appends.is_empty() {
                        let text = "the peer began a run of appends before the previous one ended";
                        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
                    }
                    self.run = Some(Run::begin(self.consensus, self.directory.clone()));
                }
                if let Some(run) = &self.run {
                    self.appends.push_back((request, bytes));
                    self.bytes += bytes;
                    // If openraft has ended, the answer has the reason.
                    drop(run.input.send((append, bytes as u64)));
                }
            }
            Kind::Vote | Kind::PreVote => {
                let pre = kind == Kind::PreVote;
                let (vote, is_transfer) = rpc::vote_request(body).map_err(io::Error::from)?;
                let answer = vote_of(self.consensus, self.directory, vote, is_transfer, pre);
                let kind = if pre { Kind::PreVoted } else { Kind::Voted };
                let done =
                    async move { Ok((request, kind, rpc::put_vote_response(&answer.await?))) };
                self.requests.push(done.boxed());
            }
            Kind::Transfer => {
                let transfer = rpc::transfer(body).map_err(io::Error::from)?;
                let answer = self.consensus.transfer(transfer);
                let done = async move {
                    Ok((request, Kind::Transferred, rpc::put_transferred(&answer.await?)))
                };
                self.requests.push(done.boxed());
            }
            _ => return Err(unexpected(&Frame { kind, request, body })),
        }
        Ok(())
    }
}

/// Asks openraft for its vote. Refuses if the candidate lacks entries that this node had
/// acknowledged; waits while a leader may rely on this node.
async fn vote_of(
    consensus: &dyn Consensus,
    directory: &Directory,
    mut request: VoteRequest<RaftTypes>,
    is_transfer: bool,
    pre: bool,
) -> io::Result<VoteResponse<RaftTypes>> {
    let prior_acks = directory.prior_acks();
    if prior_acks.may_vote_for(request.last_log_id.as_ref(), is_transfer).await {
        if is_transfer {
            request.leadership_transfer_from = predecessor(&request.vote, consensus.current_vote());
        }
        let mut answer = consensus.vote(request, pre).await?;
        answer.vote_granted &= !(pre && directory.vote_timer().is_running());
        return Ok(answer);
    }
    // openraft delays the next attempt of a candidate whose log is behind.
    Ok(VoteResponse::new(consensus.current_vote(), id_from_log(prior_acks.required()), false))
}

/// The vote of the leader that handed over to `candidate`, if this node's vote `own` is for it.
///
/// The successor campaigns in the next term, and each term has one leader. A delayed transfer
/// therefore cannot end the lease of a later leader.
fn predecessor(candidate: &Vote, own: Vote) -> Option<Vote> {
    let is_previous = candidate.leader_id.term.checked_sub(1) == Some(own.leader_id.term);
    is_previous.then_some(Vote { committed: true, ..own })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_is_authorised_only_by_the_previous_term() {
        let own = Vote::new(5, 1);
        assert_eq!(predecessor(&Vote::new(6, 2), own), Some(Vote::new_committed(5, 1)));
        for term in [0, 4, 5, 7] {
            assert_eq!(predecessor(&Vote::new(term, 2), own), None, "term {term}");
        }
    }
}
