//! Serves connections of peers.

use std::{fmt, io, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use isthmus_storage::LogId;
use openraft::{Raft, storage::RaftStateMachine};
use parking_lot::RwLock;
use tokio::{runtime::Handle, sync::watch, task::JoinSet, time::timeout};

use super::{
    client::{self, ClientHeader, ClientStream},
    conn::Conn,
    control,
    dial::{BoxedStream, Listen},
    divergence::{Divergence, Guarded},
    handshake::{self, Agreed, PeerError},
    identity::{Identity, MemberId},
    options::Local,
    pending_handshakes::{PendingHandshake, PendingHandshakes},
    preface::Purpose,
    prior_acks::PriorAcks,
    serve_raft::{self, Consensus},
    snapshot::{self, SnapshotMeta},
};
use crate::raft::{Incoming, Install, Outgoing, RaftTypes, SnapshotData, convert::id_to_log};

/// For how many election timeouts a node waits after its start for the reports of other voters.
/// That is enough to connect: it tries at least every 400 ms.
const TIMEOUT: u32 = 3;

/// Handles requests of peers; implemented by the embedder.
pub trait Handler: Send + Sync + 'static {
    /// Stores a snapshot without touching the current data, and returns a function that installs
    /// it. The snapshot is complete with [`Chunk::End`](crate::raft::Chunk::End). After an error
    /// the rest does not arrive; the handler may keep what it stored for the next attempt.
    fn stage_snapshot(
        &self,
        meta: SnapshotMeta,
        incoming: Incoming,
    ) -> BoxFuture<'_, io::Result<Install>>;

    /// A snapshot and its last entry, for a member that repairs its data.
    fn offer_snapshot(&self, _to: MemberId) -> BoxFuture<'_, io::Result<(LogId, Outgoing)>> {
        Box::pin(std::future::ready(Err(io::ErrorKind::Unsupported.into())))
    }

    /// Answers a control request; the answer may have at most 1 MiB. `peer` may be a node that is
    /// not a member yet. Its identity is proven only as far as a join token or certificates are
    /// configured.
    fn control(&self, peer: Identity, request: Bytes) -> BoxFuture<'_, Bytes>;

    /// Decides whether to accept a client that `peer` forwards.
    ///
    /// # Errors
    /// The reason for a refusal, which is sent to the peer.
    fn admit(&self, peer: Identity, header: &ClientHeader) -> Result<(), String>;

    /// Serves an accepted client. The connection ends when `stream` is dropped.
    fn client(
        &self,
        peer: Identity,
        header: ClientHeader,
        stream: ClientStream,
    ) -> BoxFuture<'_, ()>;

    /// Logs that a connection from `remote` was refused or failed.
    fn failed(&self, remote: &str, error: &PeerError);
}

/// Where connections continue after their handshake, so that clients cannot delay consensus.
/// Handshakes and health reports stay on the listener's runtime.
#[derive(Clone, Debug, Default)]
pub struct Runtimes {
    /// For votes and appends; `None` for the listener's runtime.
    pub consensus: Option<Handle>,
    /// For clients, snapshots and control requests; `None` for the listener's runtime.
    pub handler: Option<Handle>,
}

/// Runs `work` on `runtime` until it ends or the returned future is dropped.
async fn run_on<T: Send + 'static>(
    runtime: Option<&Handle>,
    work: impl Future<Output = T> + Send + 'static,
) -> io::Result<T> {
    let Some(runtime) = runtime else { return Ok(work.await) };
    let mut task = JoinSet::new();
    {
        let _entered = runtime.enter();
        isthmus_tasks::reported("peer-connection", work).spawn_in(&mut task);
    }
    Ok(task.join_next().await.expect("the set has a task")?)
}

/// Serves peers. Clones share it.
#[derive(Clone)]
pub struct PeerServer {
    shared: Arc<Shared>,
}

pub(super) struct Shared {
    pub(super) local: Local,
    pub(super) handler: Arc<dyn Handler>,
    consensus: RwLock<Option<Arc<dyn Consensus>>>,
    runtimes: Runtimes,
    pending_handshakes: Arc<PendingHandshakes>,
    receiving: snapshot::Receiving,
    divergence: watch::Sender<Option<Divergence>>,
}

impl fmt::Debug for PeerServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerServer").field("local", &self.shared.local).finish_non_exhaustive()
    }
}

impl PeerServer {
    /// Serves peers as the node that `local` describes.
    pub fn new(local: Local, handler: Arc<dyn Handler>) -> Self {
        Self::with_runtimes(local, handler, Runtimes::default())
    }

    /// As [`PeerServer::new`], on several runtimes.
    pub fn with_runtimes(local: Local, handler: Arc<dyn Handler>, runtimes: Runtimes) -> Self {
        let pending_handshakes = Arc::new(PendingHandshakes::new(local.options.handshakes_max));
        let consensus = RwLock::new(None);
        let receiving = snapshot::Receiving::default();
        let divergence = watch::Sender::default();
        let shared = Shared {
            local,
            handler,
            consensus,
            runtimes,
            pending_handshakes,
            receiving,
            divergence,
        };
        Self { shared: Arc::new(shared) }
    }

    /// Sets the openraft to serve. Call this within a tokio runtime. Until then peers are told that
    /// the node is starting, and it takes no part in elections.
    pub fn set_raft<SM>(&self, raft: Raft<RaftTypes, SM>)
    where
        SM: RaftStateMachine<RaftTypes, SnapshotData = SnapshotData>,
    {
        let prior_acks = Arc::clone(self.shared.local.directory.prior_acks());
        isthmus_tasks::critical("prior-acknowledgements", await_reports(prior_acks, raft.clone()))
            .spawn();
        let divergence = self.shared.divergence.clone();
        *self.shared.consensus.write() = Some(Arc::new(Guarded { raft, divergence }));
    }

    /// Returns once a leader has contradicted a committed entry. The node then accepts no more
    /// entries or snapshots, and must stop.
    pub async fn diverged(&self) -> Divergence {
        let mut changes = self.shared.divergence.subscribe();
        loop {
            if let Some(divergence) = *changes.borrow_and_update() {
                return divergence;
            }
            // The sender is a field of `self`, so there is no error.
            changes.changed().await.unwrap_or_default();
        }
    }

    /// Stops serving openraft to new connections. Existing ones continue until they end.
    pub fn clear_raft(&self) {
        *self.shared.consensus.write() = None;
    }

    /// Serves all connections that `listener` accepts. Dropping the future closes them.
    ///
    /// # Errors
    /// An error of the listener. Errors of single connections go to [`Handler::failed`].
    pub async fn listen(&self, mut listener: impl Listen) -> io::Result<()> {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                // In this order, so that a simulation replays.
                biased;
                accepted = listener.accept() => {
                    let (stream, remote) = accepted?;
                    self.shared.pending_handshakes.ready().await;
                    isthmus_tasks::reported("peer-connection", self.serve(stream, &remote)).spawn_in(&mut connections);
                }
                Some(_) = connections.join_next() => {}
            }
        }
    }

    /// Serves one connection to its end. Errors go to [`Handler::failed`].
    // Boxed, so that it is compiled and optimised in this crate.
    #[inline(never)]
    pub fn serve(&self, stream: BoxedStream, remote: &str) -> BoxFuture<'static, ()> {
        let (shared, remote) = (Arc::clone(&self.shared), remote.to_owned());
        let pending = shared.pending_handshakes.add();
        Box::pin(async move {
            if let Err(error) = shared.serve(stream, pending).await {
                shared.handler.failed(&remote, &error);
            }
        })
    }
}

/// Starts waiting for the reports of the other voters, with the state in which consensus starts.
async fn await_reports<SM>(prior_acks: Arc<PriorAcks>, raft: Raft<RaftTypes, SM>)
where
    SM: RaftStateMachine<RaftTypes>,
{
    let lease = Duration::from_millis(raft.config().election_timeout_max);
    let own = *raft.node_id();
    let state = raft.with_raft_state(move |state| {
        let members = state.membership_state.effective();
        let others = members.voter_ids().filter(|id| *id != own).map(MemberId).collect();
        let is_new = state.vote_ref().leader_id.term == 0;
        (state.log_ids.last().map_or(LogId::ZERO, id_to_log), others, is_new)
    });
    // An error means that openraft has ended already.
    if let Ok((had, others, is_new)) = state.await {
        // A node that never voted has never promised anything to a leader. Any other may have, even
        // if its newest vote says otherwise: a disk that lost entries may have lost a vote too.
        let promised = if is_new { Duration::ZERO } else { lease };
        prior_acks.begin(had, others, lease * TIMEOUT, promised);
    }
}

impl Shared {
    async fn serve(
        self: &Arc<Self>,
        stream: BoxedStream,
        pending: PendingHandshake,
    ) -> Result<(), PeerError> {
        let (conn, agreed) = self.admit(stream, pending).await?;
        let runtime = match agreed.purpose {
            Purpose::Control => None,
            Purpose::Raft => self.runtimes.consensus.as_ref(),
            Purpose::Client | Purpose::Snapshot => self.runtimes.handler.as_ref(),
        };
        Ok(run_on(runtime, Box::pin(Arc::clone(self).dispatch(conn, agreed))).await??)
    }

    async fn dispatch(self: Arc<Self>, conn: Conn, agreed: Agreed) -> io::Result<()> {
        let consensus = match agreed.purpose {
            Purpose::Control => return control::serve(conn, &agreed, &self).await,
            Purpose::Client => return client::serve(conn, agreed, self).await,
            Purpose::Raft | Purpose::Snapshot => self.consensus.read().clone(),
        };
        let Some(consensus) = consensus.as_deref() else {
            conn.fail(0, "the node is starting").await;
            return Ok(());
        };
        if agreed.purpose == Purpose::Raft {
            serve_raft::serve(conn, &agreed, consensus, &self).await
        } else {
            snapshot::receive(conn, &agreed, &*self.handler, consensus, &self.receiving).await
        }
    }

    /// Passes a control request to the handler.
    pub(super) async fn control(&self, peer: Identity, request: Bytes) -> io::Result<Bytes> {
        let handler = Arc::clone(&self.handler);
        let respond = async move { handler.control(peer, request).await };
        run_on(self.runtimes.handler.as_ref(), respond).await
    }

    /// Does the handshake. Nothing else is processed before the peer has proven its identity.
    async fn admit(
        &self,
        mut stream: BoxedStream,
        mut pending: PendingHandshake,
    ) -> Result<(Conn, Agreed), PeerError> {
        let handshake = async {
            if let Some(tls) = &self.local.security.tls {
                stream = tls.accept(stream).await?;
            }
            let agreed = handshake::accept(&self.local, &mut stream).await?;
            Ok((Conn::new(stream), agreed))
        };
        tokio::select! {
            // In this order, so that a finished handshake wins, and a simulation replays.
            biased;
            done = timeout(self.local.options.handshake, handshake) => {
                done.unwrap_or(Err(PeerError::Slow))
            }
            () = pending.evicted() => Err(PeerError::Crowded),
        }
    }
}
