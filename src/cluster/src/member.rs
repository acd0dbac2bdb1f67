//! A member of a cluster: openraft over the node's log, with the interface that the broker needs.
//!
//! - The broker implements [`StateMachine`]: it applies committed entries, and sends and receives
//!   snapshots.
//! - It uses [`Member`] to propose ([`Member::proposer`]), to learn whether it leads
//!   ([`Member::role_state`], [`Lease`]), and to change the membership or hand over leadership.
//!
//! openraft's tasks run on the tokio runtime in which [`Member::start`] is called. Use a separate
//! runtime with a single thread: elections take milliseconds, and other work would delay them.
//!
//! Invariants:
//! - The replica gets each entry once, in order, and only after a majority has stored it.
//! - openraft accepts or refuses each proposal as a whole, and proposals of one node keep their
//!   order. A proposer repeats those that an expired lease has kept out of the log. But a node may
//!   lose proposals with its leadership and have later ones accepted. So each entry must state its
//!   position, and the embedder must skip entries that do not follow the one before.

mod candidacy;
mod changes;
mod fencing;
mod health;
mod history;
mod lease;
mod machine;
mod membership;
mod proposer;
mod repair;
mod replicas;
mod role_state;
mod space;
mod survivor;
mod upkeep;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use isthmus_storage::LogId;
use openraft::{Config, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::peer::{Cutoff, Dialer, Directory, LastContact, Network};
use crate::raft::convert::id_to_log;
use crate::raft::{Outgoing, RaftLog, RaftTypes, settings};

use self::changes::Changes;
use self::history::History;
pub use self::history::Lag;
pub use self::lease::Lease;
use self::machine::Machine;
pub use self::membership::{ChangeError, ClusterStatus, MemberAddress, MemberFormats, PeerStatus};
pub use self::proposer::{Encode, Proposer};
pub use self::repair::Stage;
pub use self::role_state::{Role, RoleState};
pub use self::space::ClusterSpace;
pub use self::survivor::Survey;
pub use crate::peer::MemberId;
pub use crate::raft::Drain;

/// openraft with a state machine that passes entries to a [`StateMachine`].
pub type Raft = openraft::Raft<RaftTypes, Machine>;

/// A committed entry of the log.
#[derive(Clone, Debug)]
pub struct Committed {
    /// Its index; the first entry of a log has 1.
    pub index: u64,
    /// Its consensus term.
    pub term: u64,
    /// Its content.
    pub content: Content,
}

/// The content of a committed entry.
#[derive(Clone, Debug)]
pub enum Content {
    /// No content: the first entry of a new leader.
    Blank,
    /// A proposal.
    Proposal(Bytes),
    /// The membership from here on, encoded.
    Members(Bytes),
}

/// How much of the log a ledger includes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Point {
    /// The last entry that it includes; 0 if none.
    pub index: u64,
    /// The consensus term of that entry.
    pub term: u64,
    /// The membership as of that entry: its index, its term, and the encoded members.
    pub members: Option<(u64, u64, Bytes)>,
}

/// The last entry that a snapshot includes.
pub fn end_of(meta: &crate::peer::SnapshotMeta) -> LogId {
    meta.last_log_id.as_ref().map_or(LogId::ZERO, id_to_log)
}

/// Applies committed entries and provides snapshots; implemented by the broker.
pub trait StateMachine: Send + Sync + 'static {
    /// How much of the log is applied when the member starts; later committed entries follow.
    fn start(&self) -> Point;

    /// Takes entries in order. The future completes when the replica can take more, which may be
    /// before these are applied.
    fn apply(&self, entries: Vec<Committed>) -> BoxFuture<'_, ()>;

    /// The newest durable checkpoint, if there is one. The log may be purged up to it.
    fn checkpoint(&self) -> Option<Point>;

    /// A copy of everything applied so far, for a node that lacks purged entries.
    fn send_snapshot(&self) -> BoxFuture<'_, io::Result<(Point, Outgoing)>>;
}

/// How to run a member.
#[derive(Clone, Copy, Debug)]
pub struct MemberOptions {
    /// The id of this member.
    pub id: MemberId,
    /// How often a leader sends heartbeats.
    pub heartbeat: Duration,
    /// Followers replace a leader that was silent for 1.3 to 1.6 times this. A leader stops acting
    /// as one if no majority has answered it for 0.8 times this.
    pub election_timeout: Duration,
}

/// A member of a cluster. Clones share it.
#[derive(Clone)]
pub struct Member {
    raft: Raft,
    id: MemberId,
    role_state: watch::Receiver<RoleState>,
    lease: Arc<Lease>,
    heard: LastContact,
    directory: Directory,
    dialer: Dialer,
    changes: Arc<Changes>,
    /// The newest log format that this node reads.
    newest_format: u16,
    history: Arc<Mutex<History>>,
    cutoff: Cutoff,
}

impl MemberOptions {
    /// How long followers stay loyal to a leader: they neither vote for another one nor start an
    /// election. After that each waits a random time of at most the same length.
    fn lease(&self) -> Duration {
        self.election_timeout * 4 / 5
    }

    fn config(&self) -> io::Result<Arc<Config>> {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let config = Config {
            heartbeat_interval: ms(self.heartbeat),
            election_timeout_min: ms(self.election_timeout / 2),
            election_timeout_max: ms(self.lease()),
            snapshot_policy: SnapshotPolicy::Never,
            ..settings()
        };
        config.validate().map(Arc::new).map_err(io::Error::other)
    }
}

impl Member {
    /// Starts openraft on the current runtime.
    ///
    /// # Errors
    /// If the log or the options are invalid.
    // An `async fn` is compiled in the crate that polls it. Boxed, all of openraft is compiled here,
    // once, and not in the server and in each test program.
    #[inline(never)]
    pub fn start(
        options: MemberOptions,
        network: Network,
        log: RaftLog,
        state_machine: Arc<dyn StateMachine>,
    ) -> BoxFuture<'static, io::Result<Member>> {
        Box::pin(Member::build(options, network, log, state_machine))
    }

    async fn build(
        options: MemberOptions,
        network: Network,
        mut log: RaftLog,
        state_machine: Arc<dyn StateMachine>,
    ) -> io::Result<Member> {
        let config = options.config()?;
        let is_built = Arc::new(AtomicBool::new(false));
        let machine = Machine::new(state_machine, Arc::clone(&is_built));
        let (history, cutoff) = (Arc::clone(&machine.history), network.cutoff().clone());
        let id = options.id.0;
        let heard = network.heard().clone();
        let dialer = network.dialer().clone();
        let directory = dialer.local().directory.clone();
        let newest_format = *dialer.local().options.versions.log_format.end();
        log.vote_timer = directory.vote_timer();
        let raft = Raft::build(id, config, network, log, machine).await;
        let raft = raft.map_err(io::Error::other)?;
        is_built.store(true, Ordering::Release);
        let lease = Arc::new(Lease::new(options.lease()));
        let role_state = role_state::watch(&raft, heard.clone(), &lease, directory.succession());
        // While its log is refilled, it may pass through an old membership in which it was alone.
        raft.runtime_config().elect(directory.vote_floor().is_none());
        raft.run();
        Ok(Member {
            raft,
            id: options.id,
            role_state,
            lease,
            heard,
            directory,
            dialer,
            changes: Arc::new(Changes::new(options.election_timeout)),
            newest_format,
            history,
            cutoff,
        })
    }

    /// The id of this member.
    pub fn id(&self) -> MemberId {
        self.id
    }

    /// openraft, for the transport.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// The current role of this member, and the leader.
    pub fn role_state(&self) -> watch::Receiver<RoleState> {
        self.role_state.clone()
    }

    /// Whether this member may act as the leader.
    pub fn lease(&self) -> &Arc<Lease> {
        &self.lease
    }

    /// Starts proposing entries; make a new proposer each time that this member becomes the leader.
    /// Calls `on_refused` when a proposal is refused for good; the proposer then ignores later ones.
    pub fn proposer<E: Encode>(&self, on_refused: impl FnOnce() + Send + 'static) -> Proposer<E> {
        Proposer::start(self.raft.clone(), self.role_state(), on_refused)
    }

    /// Tells openraft that a checkpoint at `index` is durable. Purges the log up to `purged_to`,
    /// unless that is 0.
    ///
    /// # Errors
    /// If openraft has ended.
    pub async fn checkpointed(&self, index: u64, purged_to: u64) -> io::Result<()> {
        use openraft::async_runtime::watch::WatchReceiver;
        let Some(index) = index.checked_sub(1) else { return Ok(()) };
        self.raft.trigger().snapshot().await.map_err(io::Error::other)?;
        let mut metrics = self.raft.metrics();
        while metrics.borrow_watched().snapshot.is_none_or(|id| id.index < index) {
            metrics.changed().await.map_err(io::Error::other)?;
        }
        if let Some(upto) = purged_to.checked_sub(1) {
            self.raft.trigger().purge_log(upto).await.map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Ends openraft. The log is closed by its last handle.
    ///
    /// # Errors
    /// If one of its tasks panicked.
    pub async fn shutdown(self) -> io::Result<()> {
        self.raft.shutdown().await.map_err(io::Error::other)
    }
}
