//! Connects openraft to the other members.

use std::{collections::HashMap, future::Future, io, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    Stream, StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use openraft::{
    OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2,
    errors::{RPCError, ReplicationClosed, StreamingError, Timeout},
    network::{Backoff, RPCOption},
    raft::{
        AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
        VoteResponse,
    },
    type_config::alias::SnapshotOf,
};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::{
    append::{Run, unreachable},
    dial::Dialer,
    frame::Kind,
    identity::MemberId,
    last_contact::LastContact,
    pool::Peer,
    pre_vote::{PreVote, PreVoteGuard},
    replica::{self, Cutoff},
    rpc::{self, Append},
    snapshot,
    wire::Malformed,
};
use crate::raft::{MemberNode, RaftTypes, SnapshotData, VOTE_TIMEOUT, Vote};

type RpcResult<T> = Result<T, RPCError<RaftTypes>>;

/// How long openraft waits after an error. Reconnecting has its own pauses.
const BACKOFF: Duration = Duration::from_millis(50);

/// How long openraft waits after it failed to send a snapshot. It makes the snapshot, a copy of the
/// ledger, before it knows whether the other node is reachable.
const SNAPSHOT_BACKOFF: Duration = Duration::from_secs(1);

/// openraft's network: connections to the other members. Clones share the connections.
#[derive(Debug, Clone)]
pub struct Network {
    dialer: Dialer,
    peers: Arc<Mutex<HashMap<u64, Arc<Peer>>>>,
    /// Prevents unnecessary elections, if enabled.
    pre_vote_guard: Option<Arc<PreVoteGuard>>,
    heard: LastContact,
    cutoff: Cutoff,
}

impl Network {
    /// Connects with `dialer`.
    #[must_use]
    pub fn new(dialer: Dialer) -> Self {
        let heard = LastContact::default();
        Self {
            dialer,
            peers: Arc::default(),
            pre_vote_guard: None,
            heard,
            cutoff: Cutoff::default(),
        }
    }

    /// Prevents unnecessary elections: this node starts none while a leader answers it. Until it
    /// has run for `election_timeout`, it also needs the answers of all other members.
    ///
    /// Spawn the returned future on openraft's runtime. It notices when the process was suspended.
    pub fn guard_pre_votes(
        self,
        election_timeout: Duration,
    ) -> (Self, impl Future<Output = ()> + use<>) {
        let guard = PreVoteGuard::new(election_timeout);
        let watch = PreVoteGuard::watch(Arc::downgrade(&guard));
        (Self { pre_vote_guard: Some(guard), ..self }, watch)
    }

    /// Makes this node's connections.
    #[must_use]
    pub fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// When the followers last acknowledged this leader.
    pub(crate) fn heard(&self) -> &LastContact {
        &self.heard
    }

    /// The last entry that is no longer sent to replicas.
    pub(crate) fn cutoff(&self) -> &Cutoff {
        &self.cutoff
    }

    fn link(&self, peer: &Arc<Peer>) -> Link {
        let (pre_vote_guard, heard) = (self.pre_vote_guard.clone(), self.heard.clone());
        Link {
            peer: Arc::clone(peer),
            pre_vote_guard,
            heard,
            is_for_snapshots: false,
            repeats_heartbeats: false,
        }
    }
}

impl RaftNetworkFactory<RaftTypes> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &MemberNode) -> Link {
        let mut peers = self.peers.lock();
        if let Some(peer) = peers.get(&target)
            && peer.address() == node.addr
            && peer.is_replica() == node.is_replica()
        {
            return self.link(peer);
        }
        let cutoff = node.is_replica().then(|| self.cutoff.clone());
        let peer = Peer::new(self.dialer.clone(), MemberId(target), node.addr.clone(), cutoff);
        peers.insert(target, Arc::clone(&peer));
        self.link(&peer)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &MemberNode) -> Link {
        Link { repeats_heartbeats: !node.is_replica(), ..self.new_client(target, node).await }
    }
}

/// openraft's link to one member. Each use has its own connection.
#[derive(Debug)]
pub struct Link {
    peer: Arc<Peer>,
    pre_vote_guard: Option<Arc<PreVoteGuard>>,
    heard: LastContact,
    /// Whether openraft uses this link to send snapshots.
    is_for_snapshots: bool,
    /// Whether a heartbeat is abandoned when the next one is due. A follower whose disk delays the
    /// answer must still hear from its leader. A replica may be distant, and never campaigns.
    repeats_heartbeats: bool,
}

impl Link {
    fn timeout(&self, action: RPCTypes, timeout: Duration) -> RPCError<RaftTypes> {
        let id = self.peer.dialer().local().directory.own().member.0;
        RPCError::Timeout(Timeout { action, id, target: self.peer.member().0, timeout })
    }

    /// Sends a request and decodes the answer with `decode`. Once it has a connection, it first
    /// waits for `ready` and sends nothing if that fails.
    async fn ask<T>(
        &self,
        kinds: [Kind; 2],
        body: Bytes,
        decode: impl FnOnce(Bytes) -> Result<T, Malformed>,
        (action, limit): (RPCTypes, Duration),
        ready: impl Future<Output = io::Result<()>>,
    ) -> RpcResult<T> {
        match self.try_ask(kinds, body, decode, limit, ready).await {
            Some(answer) => answer.map_err(|e| unreachable(&e)),
            None => Err(self.timeout(action, limit)),
        }
    }

    /// As [`Link::ask`]; `None` after a timeout.
    async fn try_ask<T>(
        &self,
        [kind, answer]: [Kind; 2],
        body: Bytes,
        decode: impl FnOnce(Bytes) -> Result<T, Malformed>,
        limit: Duration,
        ready: impl Future<Output = io::Result<()>>,
    ) -> Option<io::Result<T>> {
        let asked = timeout(limit, async {
            let mut conn = self.peer.take().await?;
            // If this fails, the connection is closed. It may be dead, which only a request would
            // show. The next connection brings a new report of the peer, or shows that it has
            // ended.
            ready.await?;
            match conn.ask(kind, body, answer).await {
                Ok(body) => {
                    self.peer.put(conn);
                    decode(body).map_err(io::Error::from)
                }
                Err(e) => {
                    self.peer.failed();
                    Err(e)
                }
            }
        });
        let asked = asked.await.ok();
        if asked.is_none() {
            self.peer.failed();
        }
        asked
    }

    /// Waits until it is known what this node had acknowledged. Fails if its log lacks some of
    /// that, so that it must not ask for votes with `request`.
    fn may_stand(
        &self,
        request: &VoteRequest<RaftTypes>,
    ) -> impl Future<Output = io::Result<()>> + use<> {
        let prior_acks = Arc::clone(self.peer.dialer().local().directory.prior_acks());
        let (last, is_transfer) = (request.last_log_id, request.leadership_transfer_from.is_some());
        async move {
            match prior_acks.may_vote_for(last.as_ref(), is_transfer).await {
                true => Ok(()),
                false => {
                    let reason = "this node lacks entries that it had acknowledged";
                    Err(io::Error::other(reason))
                }
            }
        }
    }

    async fn run<S>(&self, input: S, option: &RPCOption) -> RpcResult<Run<S>>
    where
        S: Stream<Item = Append> + Unpin,
    {
        // openraft's timeout is shorter than a handshake with another region.
        let time_limit = if self.peer.is_replica() { replica::STALL } else { option.soft_ttl() };
        match timeout(time_limit, self.peer.take()).await {
            Ok(Ok(conn)) => Ok(Run::new(conn, Arc::clone(&self.peer), self.heard.clone(), input)),
            Ok(Err(e)) => Err(unreachable(&e)),
            Err(_) => Err(self.timeout(RPCTypes::AppendEntries, time_limit)),
        }
    }
}

impl RaftNetworkV2<RaftTypes> for Link {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: Append,
        option: RPCOption,
    ) -> RpcResult<AppendResult<RaftTypes>> {
        let once = stream::iter([request]);
        let answer = timeout(option.hard_ttl(), async {
            let mut run = self.run(once, &option).await?;
            let answer = run.next().await.transpose()?;
            // Returns the connection to the pool.
            drop(run.next().await);
            Ok(answer)
        });
        match answer.await {
            Ok(Ok(Some(appended))) => Ok(appended.map_err(Into::into)),
            Ok(Ok(None)) => Err(unreachable(&io::ErrorKind::UnexpectedEof.into())),
            Ok(Err(e)) => Err(e),
            Err(_) => Err(self.timeout(RPCTypes::AppendEntries, option.hard_ttl())),
        }
    }

    /// Pipelined over one connection.
    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<RaftTypes>>>>>
    where
        S: Stream<Item = Append> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            if self.repeats_heartbeats
                && let Some(request) = input.next().await
            {
                let answer = self.append_entries(request, option).await;
                return Ok(stream::iter([answer]).boxed());
            }
            let run = self.run(input, &option).await?;
            Ok(run.map_ok(|appended| appended.map_err(Into::into)).boxed())
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<RaftTypes>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<RaftTypes>> {
        let body = rpc::put_vote_request(&request, request.leadership_transfer_from.is_some());
        let kinds = [Kind::Vote, Kind::Voted];
        let may_stand = self.may_stand(&request);
        let limit = option.soft_ttl().max(VOTE_TIMEOUT);
        self.ask(kinds, body, rpc::vote_response, (RPCTypes::Vote, limit), may_stand).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<RaftTypes>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<RaftTypes>> {
        let body = rpc::put_vote_request(&request, false);
        let kinds = [Kind::PreVote, Kind::PreVoted];
        // Before the first await, so that all requests of a round are counted.
        let may_stand = self.may_stand(&request);
        let pre_vote = self.pre_vote_guard.as_ref().map(PreVoteGuard::ask);
        let mut asked =
            self.try_ask(kinds, body, rpc::vote_response, option.soft_ttl(), may_stand).await;
        if let Some(Ok(answer)) = &mut asked {
            answer.vote_granted &= !self.peer.dialer().local().directory.vote_timer().is_running();
        }
        match (asked, pre_vote) {
            (None, _) => Err(self.timeout(RPCTypes::Vote, option.soft_ttl())),
            (Some(Ok(answer)), None) => Ok(answer),
            (Some(Ok(answer)), Some(pre_vote)) => {
                Ok(pre_vote.answered(self.peer.member().0, answer).await)
            }
            (Some(Err(error)), pre_vote) => {
                if error.kind() == io::ErrorKind::ConnectionRefused {
                    pre_vote.map(PreVote::not_listening).unwrap_or_default();
                }
                Err(unreachable(&error))
            }
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<RaftTypes, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<RaftTypes>, StreamingError<RaftTypes>> {
        self.is_for_snapshots = true;
        let sent = async {
            let sent = snapshot::send(&self.peer, &vote, snapshot, option.soft_ttl()).await;
            if sent.is_err() && self.peer.is_replica() {
                replica::wait_until_reachable(&self.peer).await;
            }
            sent
        };
        tokio::select! {
            // In this order, so that a simulation replays.
            biased;
            closed = cancel => Err(closed.into()),
            sent = sent => match sent {
                Ok(vote) => Ok(SnapshotResponse::new(vote)),
                Err(e) => Err(unreachable(&e).into()),
            },
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<RaftTypes>,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<RaftTypes>> {
        let body = rpc::put_transfer(&request);
        let kinds = [Kind::Transfer, Kind::Transferred];
        let action = (RPCTypes::TransferLeader, option.soft_ttl());
        self.ask(kinds, body, rpc::transferred, action, async { Ok(()) }).await
    }

    fn backoff(&self) -> Option<Backoff> {
        let pause = if self.is_for_snapshots { SNAPSHOT_BACKOFF } else { BACKOFF };
        Some(Backoff::new(std::iter::repeat(pause)))
    }
}
