//! A broker that is a member of a cluster.
//!
//! Connects consensus, which has its own runtime, to the engine:
//! - [`Applier`] passes committed entries to the engine, and snapshots in both directions;
//! - [`leadership`] notifies the engine when the node gains or loses leadership;
//! - [`supervisor`] leaves leadership to fitter nodes;
//! - [`purging`] reports checkpoints, so that the log entries they cover can be purged;
//! - [`repair`] replaces damaged data.

mod clock_guard;
mod leadership;
mod purging;
mod readiness;
pub(crate) mod repair;
mod succession;
mod supervisor;

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_cluster::member::{
    ChangeError, ClusterStatus, Committed, Content, Drain, Member, MemberId, MemberOptions, Point,
    Role, RoleState, StateMachine,
};
use isthmus_cluster::peer::{Network, Problem};
use isthmus_cluster::raft::{Incoming, Install, Outgoing, RaftLog, RaftLogOptions};
use isthmus_core::Ledger;
use isthmus_storage::threads::Threads;
use isthmus_storage::{Error as StorageError, LogId, SharedStorage, WriterEvent, state_format};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::Instant;

use self::clock_guard::ClockGuard;
use self::leadership::lead;
pub(crate) use self::purging::Checkpointed;
use self::readiness::Readiness;
use self::repair::position::Position;
use self::repair::start::Findings;
use self::repair::{Damage, Repair};
use self::succession::{
    best, can_hand_over, is_heard, is_near, objection, other_voters, others_have_majority,
};
use self::supervisor::supervise;
use crate::backup::hold;
use crate::barrier::Barrier;
use crate::blocking::blocking;
use crate::broker::{Assembly, Broker, BrokerOptions, OnFailure};
use crate::clock::ClockComparer;
use crate::driver::Driver;
use crate::durable::Durable;
use crate::engine::{Engine, Input, point_of};
use crate::formats;
use crate::log_owner::LogOwner;
use crate::pager::Pager;
use crate::progress::NotReady;
use crate::recovery::RecoveryError;
use crate::rounds::{Latest, Rounds};
use crate::space::Space;
use crate::transfer::{self, ChunkReader, Target};

/// Bytes of entries that are committed and wait for the engine, in units of [`ROOM_BYTES`].
const ROOM: usize = 1 << 16;

/// What one unit of room is good for, in bytes.
const ROOM_BYTES: usize = 1 << 10;

/// How often a leader's lease is looked at. The engine looks at it in each turn; this is for turns
/// that do not come by themselves.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// How much longer a transfer waits for an election on slow disks.
const SLOW_ELECTION: Duration = Duration::from_secs(10);

/// How long a drain waits for its committed state to be published.
const DRAIN_PUBLISHED_WITHIN: Duration = Duration::from_secs(5);

/// How soon a voter has stopped after the leader has let it go.
const VOTER_STOPS_WITHIN: Duration = Duration::from_secs(1);

/// The longest time between health reports, on which readiness depends.
const REPORT_INTERVAL_MAX: Duration = Duration::from_millis(250);

/// How a member of a cluster is started.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// The member's identity and election timing.
    pub member: MemberOptions,
    /// How the log is kept.
    pub log: RaftLogOptions,
    /// How long a leader that has lost its majority holds requests, before it disconnects clients.
    pub hold: Duration,
    /// How many bytes of the log a leader keeps at most for a disaster-recovery replica that is
    /// behind.
    pub replica_log_bytes: u64,
}

/// Why leadership was not handed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum HandOverError {
    /// This node does not lead.
    #[error("this node is not the leader: send the request to the leader")]
    NotLeader,
    /// There is no such voter, or no other one.
    #[error("there is no such member, or it has no vote")]
    Nobody,
    /// The other one does not lead, for now.
    #[error("the other node did not take over: it may be behind or unreachable")]
    Refused,
    /// The other node should not lead.
    #[error("node {0} is unhealthy ({1}): fix it, or choose another node")]
    Unfit(u16, Problem),
    /// New connections between this node and that one fail.
    #[error(
        "new connections between the leader and node {0} fail: check certificates and firewalls"
    )]
    CannotConnect(u16),
    /// The transient messages would be lost.
    #[error(
        "the disks have no space for the transient messages: consume or purge them, or stop the node"
    )]
    NoSpace,
    /// The barrier has missed a deadline.
    #[error("pending writes were not committed in time: check the disks and the network")]
    SlowCommits,
    /// The other one was too slow to take over.
    #[error("member {0} is now the leader: the other node was too slow to take over")]
    Another(MemberId),
}

/// What a broker has that is a member of a cluster.
pub struct Membership {
    member: Member,
    applier: Arc<Applier>,
    readiness: Arc<Readiness>,
    clock_guard: Arc<ClockGuard>,
    pub(crate) barrier: Barrier,
    /// Where consensus runs.
    runtime: Handle,
    threads: Threads,
    /// The log, until it is closed.
    log: Mutex<Option<RaftLog>>,
    /// The node is about to stop: see [`Membership::will_stop`].
    is_leaving: Arc<AtomicBool>,
}

impl Membership {
    /// The member.
    pub fn member(&self) -> &Member {
        &self.member
    }

    /// The cluster as this node sees it.
    pub fn status(&self) -> ClusterStatus {
        self.member.status()
    }

    /// Whether this node makes progress, and either leads a majority or has caught up with a
    /// leader that does. Replicas and drained clusters pass, although they refuse clients.
    ///
    /// # Errors
    /// Why the node is not ready.
    pub fn readiness(&self) -> Result<(), NotReady> {
        self.readiness.assess(&self.status()).1
    }

    /// The problems that a member reports, the worst first.
    pub fn problems_of(&self, id: MemberId) -> impl Iterator<Item = Problem> + use<> {
        self.member.condition_of(id).unwrap_or_default().problems()
    }

    /// Whether stopping this voter would leave no majority of working nodes that are in sync and
    /// can connect to each other. An only voter is not critical, because waiting would not help it.
    pub fn is_quorum_critical(&self) -> bool {
        let status = self.status();
        status.peers.iter().any(|peer| peer.peer.id == status.id && peer.is_voter)
            && other_voters(&status).next().is_some()
            && !others_have_majority(&self.member, &status)
    }

    /// Receives a snapshot that stands at `at`, beside what the node has.
    ///
    /// # Errors
    /// If it does not arrive as a whole, or cannot be written.
    pub async fn stage(&self, at: LogId, incoming: Incoming) -> io::Result<Install> {
        self.applier.stage(at, incoming, Origin::Consensus).await
    }

    /// A snapshot and its last entry, for the member `to`, which repairs its data.
    ///
    /// # Errors
    /// If `to` is not a member, or this node's data is damaged too.
    pub async fn offer_snapshot(&self, to: MemberId) -> io::Result<(LogId, Outgoing)> {
        let offer = self.applier.offer().await?.filter(|_| !self.is_damaged());
        let (Point { index, term, .. }, outgoing) = offer.ok_or_else(damaged)?;
        if self.status().peers.iter().all(|peer| peer.peer.id != to) {
            return Err(io::Error::other(format!("it does not know member {to}")));
        }
        Ok((LogId { index, term }, outgoing))
    }

    /// Whether this node has damaged data that is not repaired yet.
    pub fn is_damaged(&self) -> bool {
        self.applier.damage.is_present()
    }

    /// Starts a repair, if one is possible, for damage that is otherwise not fatal.
    pub(crate) async fn start_repair(&self, found: String) {
        let damage = Arc::clone(&self.applier.damage);
        let start = move |engine: &mut Engine| {
            if damage.can_repair() && !damage.is_present() {
                damage.announce(found);
                engine.suspend(0);
            }
        };
        // It fails only if the broker stops.
        self.applier.ask(start).await.unwrap_or_default();
    }

    /// About how much free disk space a repair needs, which fetches a second copy of all pages.
    pub fn repair_bytes(&self) -> u64 {
        self.applier.pager.sizes().into_values().sum()
    }

    /// How often this node has repaired its data since it started.
    pub fn repairs(&self) -> u64 {
        self.applier.damage.repairs()
    }

    /// Says that the node is about to stop, so that the end of its leadership is no warning. This
    /// may come while it does not lead: it may still be elected, if the others stop as well.
    pub fn will_stop(&self) {
        self.is_leaving.store(true, Ordering::Relaxed);
    }

    /// Whether [`Membership::will_stop`] was called.
    pub fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::Relaxed)
    }

    /// Ends the term as a handover does, because a voter is about to take the majority away. Returns
    /// whether its last entry is committed.
    pub async fn prepare_for_outage(&self) -> bool {
        if !can_hand_over(&self.member) {
            return false;
        }
        let (barrier, (tell, told)) = (self.barrier.clone(), oneshot::channel());
        isthmus_tasks::reported("leader-transfer", async move {
            let closed = barrier.close(true).await;
            tell.send(closed.as_ref().is_ok_and(|it| !it.has_failed)).ok();
            // A new term would accept transient messages for as long as the voter still runs.
            tokio::time::sleep(VOTER_STOPS_WITHIN).await;
        })
        .spawn();
        told.await.unwrap_or(false)
    }

    /// Hands leadership to `to`, or to the fittest member; returns once it leads.
    ///
    /// # Errors
    /// If this node does not lead, there is nobody to hand over to, or nobody else leads after
    /// `timeout`.
    pub async fn hand_over(
        &self,
        to: Option<MemberId>,
        timeout: Duration,
    ) -> Result<MemberId, HandOverError> {
        let is_leaving = self.is_leaving();
        let mut role_state = self.member.role_state();
        let term = role_state.borrow().term;
        if is_leaving {
            self.wait_for_preferred().await;
        }
        let heir = self.heir(to, Instant::now() + timeout).await;
        // If this node stops, the others elect a leader even without a transfer.
        let is_replaced = match heir {
            Ok(heir) => heir != self.member.id(),
            Err(error) => {
                is_leaving
                    && self.member.lease().holds()
                    && matches!(error, HandOverError::Refused | HandOverError::Unfit(..))
            }
        };
        if !is_replaced {
            return heir;
        }
        let is_working = can_hand_over(&self.member);
        let _closed = if is_working { Some(self.barrier.close(is_leaving).await?) } else { None };
        let chosen = heir?;
        // Chosen again, because it may have failed meanwhile.
        let deadline = Instant::now() + timeout;
        self.wait_for_entries(chosen, Instant::now() + timeout / 2).await;
        let heir = self.heir(to, deadline).await?;
        self.member.transfer(heir).await.map_err(|_| HandOverError::Refused)?;
        let is_led = |role_state: &RoleState| role_state.term > term && role_state.leader.is_some();
        let expired = async {
            tokio::time::sleep_until(deadline).await;
            while self.member.is_electing() && deadline.elapsed() < SLOW_ELECTION {
                tokio::time::sleep(LOOK_EVERY).await;
            }
        };
        let leader = tokio::select! {
            biased;
            led = role_state.wait_for(is_led) => led.ok().and_then(|led| led.leader.clone()),
            () = expired => None,
        };
        match leader {
            Some((leader, _)) if leader == heir || to.is_none() => Ok(leader),
            Some((leader, _)) => Err(HandOverError::Another(leader)),
            None => Err(HandOverError::Refused),
        }
    }

    /// Drains the cluster for a switchover. The barrier first stores the transient messages, so that
    /// the replicas get them.
    ///
    /// # Errors
    /// If the barrier fails; the inner one, if consensus refuses. The cluster then serves clients.
    pub async fn drain(&self) -> Result<Result<(), ChangeError>, HandOverError> {
        let _closed = self.barrier.close(false).await?;
        let requested = self.member.set_drain(Drain::Requested).await;
        if requested.is_ok() {
            // Otherwise a new term could begin, and accept transient messages.
            let mut role_state = self.member.role_state();
            let published = role_state.wait_for(|state| state.drain != Drain::Off);
            tokio::time::timeout(DRAIN_PUBLISHED_WITHIN, published).await.ok();
        }
        Ok(requested)
    }

    /// Whom to hand over to, once it lacks no more than what is on its way: consensus gives one
    /// that lacks more half an election timeout, and nobody leads meanwhile.
    async fn heir(
        &self,
        to: Option<MemberId>,
        deadline: Instant,
    ) -> Result<MemberId, HandOverError> {
        loop {
            let status = self.member.status();
            if status.role != Role::Leader {
                return Err(HandOverError::NotLeader);
            }
            let heir = match to {
                Some(to) if to == status.id => return Ok(to),
                Some(to) => status.peers.iter().find(|peer| peer.is_voter && peer.peer.id == to),
                None => best(&self.member, &status, other_voters(&status)),
            };
            let heir = heir.ok_or(HandOverError::Nobody)?;
            let id = heir.peer.id;
            let problem = objection(&self.member, id, self.is_leaving());
            let is_cut_off = to.is_some()
                && self.member.health().is_reachable(id)
                && (self.member.cannot_connect(id, status.id)
                    || self.member.cannot_connect(status.id, id));
            if problem.is_none() && !is_cut_off && is_near(heir, status.last) && is_heard(heir) {
                return Ok(id);
            }
            if Instant::now() >= deadline {
                let unfit = |problem| HandOverError::Unfit(id.node(), problem);
                let otherwise = if is_cut_off {
                    HandOverError::CannotConnect(id.node())
                } else {
                    HandOverError::Refused
                };
                return Err(problem.map_or(otherwise, unfit));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// A node that has just restarted is ready before its health report says so. Passing it over
    /// would cost a rollout another leader change.
    async fn wait_for_preferred(&self) {
        let is_passed_over = |status: ClusterStatus| {
            let heard = other_voters(&status).filter(|peer| is_heard(peer));
            let chosen = best(&self.member, &status, other_voters(&status));
            status.role == Role::Leader
                && heard.map(|it| it.peer.id.node()).max() > chosen.map(|it| it.peer.id.node())
        };
        let deadline = Instant::now() + 4 * REPORT_INTERVAL_MAX;
        while is_passed_over(self.status()) && Instant::now() < deadline {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Lets `heir` receive the barrier's last entries, which can be large.
    async fn wait_for_entries(&self, heir: MemberId, deadline: Instant) {
        let lags = |status: ClusterStatus| {
            other_voters(&status)
                .any(|it| it.peer.id == heir && it.matched < Some(status.committed))
        };
        while self.barrier.is_closed() && lags(self.status()) && Instant::now() < deadline {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Ends consensus and closes the log. Blocks: not for async code.
    pub(crate) fn stop(&self) -> Result<(), StorageError> {
        let member = self.member.clone();
        let ended = run_on(&self.runtime, &self.threads, async move { member.shutdown().await });
        if let Err(error) = ended {
            tracing::warn!(%error, "consensus did not stop cleanly");
        }
        match self.log.lock().take() {
            Some(log) => log.close(),
            None => Ok(()),
        }
    }
}

impl Broker {
    /// Recovers what is in the storage and takes part in a cluster. Blocks while it reads the log;
    /// to be called within a tokio runtime, on a thread that may block. Consensus runs on
    /// `runtime`, which should be one of a single thread. `network` makes the connections to the
    /// others.
    ///
    /// # Errors
    /// If the data is damaged beyond repair or cannot be read, or a thread cannot be started.
    pub fn start_member<D: Driver>(
        options: BrokerOptions,
        cluster: ClusterOptions,
        network: Network,
        runtime: &Handle,
        drive: impl FnOnce(Engine) -> Arc<D>,
    ) -> Result<Broker, RecoveryError> {
        let ClusterOptions { member, mut log, hold, replica_log_bytes } = cluster;
        log.writer.threads = options.threads.clone();
        let mut assembly = Assembly::new(options);
        let (on_failure, synced) =
            (Arc::clone(&assembly.on_failure), Arc::clone(&assembly.log_syncs));
        let news = Arc::new(assembly.options().threads.signal());
        let tell = Arc::clone(&news);
        let on_event = move |event| match event {
            WriterEvent::Durable(_) => {
                tell.notify_all();
                synced.fetch_add(1, Ordering::Relaxed);
            }
            WriterEvent::Failed(error) => on_failure.call(error),
        };
        let verified_bytes = assembly.options().scrub.at_start_bytes;
        let storage = assembly.storage();
        let (recovered, log, Findings { position, damage: found, lost_ledger, vote_floor }) =
            repair::start::recover(storage, &log, member.id, verified_bytes, &on_event)?;
        if LogOwner::of(&recovered.ledger, &log.file(), member.id)? == LogOwner::Standalone {
            return Err(RecoveryError::RanStandalone);
        }
        // A checkpoint may not have been written since.
        state_format(&**storage, recovered.ledger.format())?;
        assembly.durable = Some(Arc::new(Durable::new(log.reader(), news)));
        let directory = network.dialer().local().directory.clone();
        directory.set_vote_floor(vote_floor);
        directory.set_format(formats::oldest_offered(&recovered.ledger));
        let damage = Arc::new(Damage::new(directory, position != Position::Alone));
        assembly.on_failure.damage.get_or_init(|| Arc::clone(&damage));
        if let Some(found) = found {
            damage.announce(found);
        }
        let mut start =
            point_of(&recovered.ledger, recovered.applied.index, recovered.applied.term);
        if let Some(meta) = recovered.checkpoint {
            // Of who takes part, what is true by now will do: openraft looks at the index.
            assembly.checkpoint.set(Point { index: meta.index, term: meta.term, ..start.clone() });
        }
        let (checkpoints, reported) = mpsc::unbounded_channel();
        let prepared = assembly.prepare(recovered, Some(checkpoints));
        let mut engine = Engine::follow(prepared.recovered, prepared.context);
        if let Some(lost) = &lost_ledger {
            engine.suspend(lost.needed);
            start = lost.point.clone();
            assembly.checkpoint.set(start.clone());
        }
        let driver: Arc<dyn Driver> = drive(engine);
        let applier = Arc::new(Applier {
            committed: AtomicU64::new(start.index),
            start,
            damage,
            lost_files: Mutex::new(lost_ledger.map(|lost| lost.page_files).unwrap_or_default()),
            driver: Arc::downgrade(&driver),
            pager: Arc::clone(&prepared.services.pager),
            storage: SharedStorage::clone(assembly.storage()),
            room: Arc::new(Semaphore::new(ROOM)),
            rounds: assembly.rounds.clone(),
            space: Arc::clone(&assembly.space),
            checkpoint: Arc::clone(&assembly.checkpoint),
            on_failure: Arc::clone(&assembly.on_failure),
            threads: assembly.options().threads.clone(),
            stop: assembly.stopping(),
        });
        let clock_guard = ClockGuard::open(Arc::clone(&assembly.clocks), Arc::clone(&applier))?;
        let state_machine: Arc<dyn StateMachine> = Arc::clone(&applier) as _;
        let threads = assembly.options().threads.clone();
        let (on_failure, stop) = (Arc::clone(&assembly.on_failure), assembly.stopping());
        let is_leaving = Arc::new(AtomicBool::new(false));
        let input = Arc::new(formats::WaitingInput::default());
        let barrier = Barrier::new(Arc::downgrade(&driver));
        let election_timeout = member.election_timeout;
        let watchdog = assembly.watchdog();
        let started = run_on(runtime, &threads, {
            let (log, watchdog) = (log.clone(), watchdog.clone());
            let (applier, reader, position) = (Arc::clone(&applier), log.reader(), position.into());
            let (is_leaving, barrier) = (Arc::clone(&is_leaving), barrier.clone());
            let driver = Arc::downgrade(&driver);
            let clocks = Arc::clone(&assembly.clocks);
            let (formats, input) = (prepared.services.formats.clone(), Arc::clone(&input));
            let (threads, interval) =
                (threads.clone(), REPORT_INTERVAL_MAX.min(election_timeout / 2));
            async move {
                let member = Member::start(member, network, log, state_machine).await?;
                watchdog
                    .critical("health-reports", member.clone().exchange_health(threads, interval))
                    .spawn();
                isthmus_tasks::critical(
                    "consensus-watch",
                    end_with(member.role_state(), on_failure, stop),
                )
                .spawn();
                watchdog.critical("membership", member.clone().maintain_membership()).spawn();
                watchdog
                    .critical(
                        "format-agreement",
                        formats::agree(member.clone(), Weak::clone(&driver), formats, input),
                    )
                    .spawn();
                let clocks = ClockComparer { member: member.clone(), clocks, interval };
                watchdog.critical("clock-comparison", clocks.clone().run()).spawn();
                watchdog
                    .critical(
                        "leadership",
                        lead(
                            member.clone(),
                            Weak::clone(&driver),
                            hold,
                            is_leaving,
                            clocks,
                            barrier,
                        ),
                    )
                    .spawn();
                let repair =
                    Repair { member: member.clone(), applier, log: reader, position, interval };
                let repair = Arc::new(repair);
                watchdog.critical("repair", Arc::clone(&repair).run()).spawn();
                watchdog
                    .critical(
                        "log-purging",
                        purging::report(repair, driver, reported, replica_log_bytes),
                    )
                    .spawn();
                Ok::<Member, io::Error>(member)
            }
        });
        let member = started.map_err(|error| RecoveryError::Member(error.to_string()))?;
        let (monitors, leads) = (assembly.monitors.clone(), prepared.services.leads.clone());
        let readiness = Arc::new(Readiness::new(member.clone(), monitors, leads, election_timeout));
        watchdog
            .critical(
                "leader-fitness",
                supervise(
                    member.clone(),
                    Arc::clone(&readiness),
                    election_timeout,
                    Arc::clone(&is_leaving),
                    Arc::clone(&assembly.clocks),
                    input,
                    (barrier.clone(), Handle::current()),
                ),
            )
            .spawn_on(runtime);
        watchdog.critical("clock-guard", Arc::clone(&clock_guard).run()).spawn_on(runtime);
        let log = Mutex::new(Some(log));
        let runtime = runtime.clone();
        let membership = Membership {
            member,
            applier,
            readiness,
            clock_guard,
            barrier,
            runtime,
            threads,
            log,
            is_leaving,
        };
        assembly.finish(driver, prepared.services, Some(membership))
    }
}

/// Runs `future` on another runtime and waits for it.
fn run_on<T: Send + 'static>(
    runtime: &Handle,
    threads: &Threads,
    future: impl Future<Output = io::Result<T>> + Send + 'static,
) -> io::Result<T> {
    let (tell, told) = threads.channel();
    isthmus_tasks::reported("consensus-call", async move { drop(tell.send(future.await)) })
        .spawn_on(runtime);
    told.recv().map_err(|_| io::Error::other("the runtime of consensus has ended"))?
}

/// Waits until consensus ends. If the broker does not stop, the node has failed: it would never
/// vote or learn anything again, and look alive.
async fn end_with(
    mut role_state: watch::Receiver<RoleState>,
    on_failure: Arc<OnFailure>,
    stop: watch::Receiver<bool>,
) {
    let why = match role_state.wait_for(|role_state| role_state.ended.is_some()).await {
        Ok(role_state) => role_state.ended.clone(),
        // The sender was dropped with the runtime.
        Err(_) => return,
    };
    let is_dropped = stop.has_changed().is_err();
    if is_dropped || *stop.borrow() {
        return;
    }
    // A log that cannot be written has said so before: only the first failure counts.
    on_failure.call(StorageError::Io {
        action: "go on with",
        file: "the log".to_owned(),
        offset: None,
        source: Arc::new(io::Error::other(format!(
            "consensus has ended: {}",
            why.unwrap_or_default()
        ))),
    });
}

/// Between consensus and the engine.
struct Applier {
    start: Point,
    /// The last entry that consensus has passed on.
    committed: AtomicU64,
    damage: Arc<Damage>,
    /// The page files of a ledger that could not be recovered, until it is replaced.
    lost_files: Mutex<BTreeSet<u64>>,
    driver: Weak<dyn Driver>,
    pager: Arc<Pager>,
    storage: SharedStorage,
    /// Room for entries that wait for the engine.
    room: Arc<Semaphore>,
    rounds: Rounds,
    space: Arc<Space>,
    checkpoint: Arc<Latest>,
    on_failure: Arc<OnFailure>,
    threads: Threads,
    stop: watch::Receiver<bool>,
}

/// Who has asked for a snapshot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Consensus,
    Repair,
}

fn damaged() -> io::Error {
    io::Error::other("its data is damaged")
}

fn stopped() -> io::Error {
    io::Error::other("the broker stops")
}

fn failed() -> io::Error {
    io::Error::other("the snapshot's thread has failed")
}

impl StateMachine for Applier {
    fn start(&self) -> Point {
        self.start.clone()
    }

    fn apply(&self, entries: Vec<Committed>) -> BoxFuture<'_, ()> {
        Box::pin(self.submit(entries))
    }

    fn checkpoint(&self) -> Option<Point> {
        self.checkpoint.get()
    }

    fn send_snapshot(&self) -> BoxFuture<'_, io::Result<(Point, Outgoing)>> {
        Box::pin(async move {
            // An error would end consensus, so a damaged leader fails the transfer instead.
            let refusal: Outgoing = Box::new(|_| {
                let (sender, chunks) = mpsc::channel(1);
                sender.try_send(Err(damaged())).ok();
                chunks
            });
            let offer = self.offer().await?;
            Ok(offer.unwrap_or_else(|| (self.checkpoint.get().unwrap_or_default(), refusal)))
        })
    }
}

impl Applier {
    /// Passes entries to the engine, once it has room for them.
    async fn submit(&self, entries: Vec<Committed>) {
        let bytes: usize = entries
            .iter()
            .map(|entry| match &entry.content {
                Content::Proposal(payload) => payload.len(),
                Content::Blank | Content::Members(_) => 0,
            })
            .sum();
        let units = (entries.len() + bytes / ROOM_BYTES).clamp(1, ROOM);
        // A semaphore that is never closed gives what is asked for.
        let room = Arc::clone(&self.room).acquire_many_owned(units as u32).await;
        if let (Ok(room), Some(driver)) = (room, self.driver.upgrade()) {
            let last = entries.last().map_or(0, |entry| entry.index);
            driver.submit_elsewhere(Input::Apply { entries, room });
            // Only now, so that a replay never overtakes consensus.
            self.committed.fetch_max(last, Ordering::Relaxed);
        }
    }

    /// Runs `inspect` in a turn, after the entries that were submitted.
    async fn ask<T: Send + 'static>(
        &self,
        inspect: impl FnOnce(&mut Engine) -> T + Send + 'static,
    ) -> io::Result<T> {
        let (tell, told) = oneshot::channel();
        // Nobody waits any more if the node is shutting down.
        let inspect = move |engine: &mut Engine| drop(tell.send(inspect(engine)));
        self.driver.upgrade().ok_or_else(stopped)?.submit(Input::Inspect(Box::new(inspect)));
        told.await.map_err(|_| stopped())
    }

    /// A snapshot to send; `None` while the engine is suspended.
    async fn offer(&self) -> io::Result<Option<(Point, Outgoing)>> {
        let driver = self.driver.upgrade().ok_or_else(stopped)?;
        let Some(source) = hold(&*driver, &self.pager).await else { return Ok(None) };
        let snapshot = &source.snapshot;
        let point = point_of(&snapshot.ledger, snapshot.index, snapshot.term);
        let (threads, stop, on_damage) =
            (self.threads.clone(), self.stop.clone(), self.on_damage());
        let outgoing: Outgoing =
            Box::new(move |inventory| source.send(inventory, threads, stop, on_damage));
        Ok(Some((point, outgoing)))
    }

    /// What is done about a page file that cannot be sent: what is in it can neither be delivered
    /// nor passed over, unless it has been consumed, or written anew, meanwhile.
    fn on_damage(&self) -> impl FnOnce(u64, StorageError) + Send + use<> {
        let (driver, pager) = (Weak::clone(&self.driver), Arc::clone(&self.pager));
        let on_failure = Arc::clone(&self.on_failure);
        move |number, error| {
            let is_needed = !pager.files([number]).is_empty();
            if let Some(driver) = driver.upgrade().filter(|_| is_needed) {
                driver.submit(Input::Inspect(Box::new(move |engine| {
                    on_failure.handle(engine, error)
                })));
            }
        }
    }

    async fn stage(
        self: &Arc<Self>,
        at: LogId,
        incoming: Incoming,
        origin: Origin,
    ) -> io::Result<Install> {
        self.space.admit_snapshot().await?;
        // Kept until it is installed, or is not going to be.
        let permit = self.rounds.permit().await;
        let driver = self.driver.upgrade().ok_or_else(stopped)?;
        let own = hold(&*driver, &self.pager).await.map(|source| source.snapshot);
        drop(driver);
        let is_repair = own.is_none();
        if origin == Origin::Repair && !is_repair {
            return Err(io::Error::other("the data is already repaired"));
        }
        if is_repair && self.needed().await?.is_some_and(|needed| at.index < needed) {
            return Err(io::Error::other("the snapshot is older than the damaged data"));
        }
        let suspect = self.own_files();
        self.pager.keep_received_until(at.index);
        let (storage, pager) = (SharedStorage::clone(&self.storage), Arc::clone(&self.pager));
        let chunks = ChunkReader::start(&self.threads, incoming.chunks);
        let space = Arc::clone(&self.space);
        let receive = move || {
            let space = space.for_snapshot(own.as_ref().map_or(&Ledger::new(), |own| &own.ledger));
            let target = match own {
                Some(own) => Target::new(storage, &pager, own),
                None => Target::damaged(storage, suspect),
            };
            let received = target.and_then(|target| {
                // Nobody listens if the transfer has ended.
                incoming.inventory.send(target.inventory()).ok();
                let received = target.receive(at, chunks)?;
                space.map_or(Ok(()), |space| space.check(received.ledger(), &pager))?;
                Ok(received)
            });
            // The thread holds the permit, because it outlives a cancelled transfer.
            (received, permit)
        };
        let (received, permit) =
            blocking(&self.threads, "snapshot", receive).await.ok_or_else(failed)?;
        let received = received.inspect_err(|error| {
            tracing::warn!(%error, "receiving a snapshot failed; keeping the current data");
        })?;
        let applier = Arc::clone(self);
        let install = move || -> BoxFuture<'static, io::Result<()>> {
            Box::pin(async move {
                let result = applier.install(received, is_repair).await;
                drop(permit);
                if let Err(error) = &result {
                    tracing::error!(%error, "installing a snapshot failed");
                }
                result
            })
        };
        Ok(Box::new(install))
    }

    async fn install(&self, received: transfer::Received, is_repair: bool) -> io::Result<()> {
        // First: after a failed installation the checkpoint may name them, so nobody may remove them.
        received.files.iter().for_each(|file| self.pager.add(Arc::clone(file)));
        let install = move || received.install();
        let installed = blocking(&self.threads, "snapshot", install).await.ok_or_else(failed)?;
        // Half of it may be durable, which is for the next start to go on with.
        let installed = installed.inspect_err(|error| self.on_failure.call(error.clone()));
        let snapshot = installed.map_err(io::Error::other)?;
        self.checkpoint.set(point_of(&snapshot.ledger, snapshot.index, snapshot.term));
        let index = snapshot.index;
        let needed: BTreeSet<u64> = snapshot.ledger.page_files().into_keys().collect();
        if is_repair {
            // At once, or the scrubber would report the replaced files again.
            self.pager.keep(&needed);
            self.lost_files.lock().clear();
            // The next checkpoint removes what is left.
            drop(self.remove_other_files().await);
        }
        let install = move |engine: &mut Engine| {
            engine.install(snapshot);
            if is_repair {
                engine.resume();
                // The damage may be in the log.
                engine.checkpointed(index, index, 0, index);
            }
        };
        self.ask(install).await?;
        self.committed.fetch_max(index, Ordering::Relaxed);
        Ok(())
    }
}
