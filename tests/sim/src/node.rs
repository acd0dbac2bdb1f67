//! A simulated node: the production broker over a simulated disk and network.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use isthmus_aws::Endpoint;
use isthmus_broker::storage::threads::{Simulation, Threads};
use isthmus_broker::{
    Broker, BrokerOptions, ClusterOptions, Combining, Driver, Engine, Environment, Input,
    Membership, PagingOptions, RecoveryError, ScrubOptions, ServiceRunner,
};
use isthmus_cluster::SingleOptions;
use isthmus_cluster::member::{self, MemberOptions};
use isthmus_cluster::peer::{
    ClientHeader, ClientStream, ClusterId, Dialer, Directory, Divergence, Handler, Identity, Local,
    MemberId, Network, PeerError, PeerOptions, PeerServer, Security, SnapshotMeta, Versions,
};
use isthmus_cluster::raft::{Incoming, Install, Outgoing, RaftLogOptions};
use isthmus_core::stream::StreamChange;
use isthmus_core::{Fact, Ledger, Part};
use isthmus_model::QueueId;
use isthmus_storage::encryption::{EncryptionOptions, KeyId, active_key, unlock};
use isthmus_storage::fs::{ReserveOptions, ReservedStorage, Rng};
use isthmus_storage::{Error as StorageError, LogId, LogOptions, SharedStorage, WriterOptions};
use isthmus_test_users::AcceptAll;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::{AbortHandle, JoinHandle};

use crate::disk::SlowDisk;
use crate::net::{Net, address};
use crate::protocols::{ENCODINGS, forwarding};

/// The virtual host of all clients.
pub(crate) const VHOST: &str = "/";

const CLUSTER: ClusterId = ClusterId([9; 16]);

const RESERVE: ReserveOptions = ReserveOptions { bytes: 1 << 20, headroom_bytes: 64 << 10 };

/// The setup of the nodes in a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setup {
    /// How many nodes found the cluster.
    pub(crate) nodes: usize,
    /// Whether some of them run the release before, until they restart.
    pub(crate) begins_old: bool,
    /// How far the wall clock of each node is ahead of the previous node's.
    pub(crate) clocks_apart: Duration,
    /// Whether the wall clock of a node jumps at each restart.
    pub(crate) clocks_jump: bool,
    /// Whether the power fails soon after some starts.
    pub(crate) power_fails: bool,
    /// Whether disks return errors.
    pub(crate) disks_fail: bool,
    /// Whether nodes keep a reserve for full disks.
    pub(crate) has_reserve: bool,
    /// Whether messages are paged out early.
    pub(crate) pages: bool,
    /// Whether the log is purged so early that lagging nodes need snapshots.
    pub(crate) forgets: bool,
    /// Whether the nodes have a bridge.
    pub(crate) bridges: bool,
    /// Whether clients use streams, and the bridge reads one.
    pub(crate) streams: bool,
    /// Whether they serve SNS and SQS.
    pub(crate) serves_aws: bool,
}

/// An incarnation of a node. A node that lost its data has a new one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeIncarnation {
    pub(crate) node: usize,
    /// How often the node has lost its data.
    pub(crate) incarnation: u64,
    /// Whether it founded the cluster; others join it.
    pub(crate) founds: bool,
    /// Whether it runs the release before, which reads no format later than [`OLD_FORMAT`].
    pub(crate) is_old: bool,
    /// Whether it is a disaster-recovery replica.
    pub(crate) is_replica: bool,
}

/// The newest log format that the release before reads.
pub(crate) const OLD_FORMAT: u16 = 6;

impl NodeIncarnation {
    /// Its member id.
    pub(crate) fn member(self) -> MemberId {
        // Node numbers begin at 1.
        MemberId(self.incarnation << 16 | (self.node as u64 + 1))
    }

    /// Its member id and address.
    pub(crate) fn peer(self) -> member::MemberAddress {
        member::MemberAddress { id: self.member(), addr: address(self.node) }
    }
}

/// Handles requests of peers: snapshots and forwarded clients.
#[derive(Clone, Default)]
struct Serving(Arc<Mutex<Option<Broker>>>);

impl Handler for Serving {
    fn stage_snapshot(
        &self,
        meta: SnapshotMeta,
        incoming: Incoming,
    ) -> BoxFuture<'_, io::Result<Install>> {
        let broker = self.0.lock().clone();
        Box::pin(async move {
            let broker = broker.ok_or_else(|| io::Error::other("the node is starting"))?;
            let membership = broker.membership().ok_or_else(|| io::Error::other("not a member"))?;
            let at = meta.last_log_id.ok_or_else(|| io::Error::other("empty snapshot"))?;
            let at = LogId { index: at.index + 1, term: at.leader_id.term };
            membership.stage(at, incoming).await
        })
    }

    fn offer_snapshot(&self, to: MemberId) -> BoxFuture<'_, io::Result<(LogId, Outgoing)>> {
        let broker = self.0.lock().clone();
        Box::pin(async move {
            let membership = broker.as_ref().and_then(Broker::membership);
            let membership = membership.ok_or_else(|| io::Error::other("the node is starting"))?;
            membership.offer_snapshot(to).await
        })
    }

    fn control(&self, _peer: Identity, _request: Bytes) -> BoxFuture<'_, Bytes> {
        Box::pin(std::future::ready(Bytes::new()))
    }

    fn admit(&self, _peer: Identity, _header: &ClientHeader) -> Result<(), String> {
        let leads = self.0.lock().as_ref().is_some_and(|broker| *broker.leads().borrow());
        if leads { Ok(()) } else { Err("this node is not the leader".to_owned()) }
    }

    fn client(&self, _: Identity, header: ClientHeader, stream: ClientStream) -> BoxFuture<'_, ()> {
        match self.0.lock().clone() {
            Some(broker) => Box::pin(forwarding::serve(broker, header, stream.io)),
            None => Box::pin(std::future::ready(())),
        }
    }

    fn failed(&self, remote: &str, error: &PeerError) {
        tracing::debug!(remote, %error, "peer connection failed");
    }
}

/// A running node.
pub(crate) struct Node {
    pub(crate) broker: Broker,
    pub(crate) dialer: Dialer,
    pub(crate) aws: Option<Endpoint>,
    driver: Weak<Combining>,
    storage: SharedStorage,
    serving: Serving,
    directory: Directory,
    listening: JoinHandle<()>,
    /// Set when a real node would stop because its leader contradicts it.
    pub(crate) divergence: Arc<OnceLock<Divergence>>,
    /// The tasks that serve client connections.
    clients: Mutex<Vec<AbortHandle>>,
    /// `None` once the node is killed.
    services: Mutex<Option<ServiceRunner>>,
}

/// Called when a node's disk has failed.
pub(crate) type OnFailure = Box<dyn FnOnce(StorageError) + Send>;

fn broker_options(
    setup: Setup,
    disk: &SlowDisk,
    threads: Threads,
    fail: OnFailure,
) -> BrokerOptions {
    let unpaged_bytes_max = if setup.pages { 8 << 10 } else { 64 << 20 };
    let checkpoint_after_bytes = if setup.forgets { 4 << 10 } else { 16 << 10 };
    BrokerOptions {
        storage: Arc::new(disk.clone()),
        node: SingleOptions::default(),
        encodings: ENCODINGS,
        authenticate: Arc::new(AcceptAll::default()),
        filters: isthmus_model::BindingFilters::default(),
        delivery_checks: None,
        on_settings: Box::new(|_| {}),
        vhosts: vec![VHOST.to_owned()],
        outbox_bytes_max: 64 << 10,
        publish_bytes_max: 1 << 20,
        paging: PagingOptions {
            checkpoint_after_bytes,
            unpaged_bytes_max,
            page_bytes: 1 << 10,
            file_bytes: 8 << 10,
            log_kept_bytes: if setup.forgets { 0 } else { 1 << 20 },
        },
        scrub: ScrubOptions { bytes_per_second: 0, ..ScrubOptions::default() },
        page_bytes_max: 64 << 10,
        relaxes_redeclaration: false,
        deduplicates_while_queued: false,
        rabbitmq: isthmus_model::RabbitMqRules::default(),
        checks_subscriptions: false,
        retained_bytes_max: 1 << 20,
        transaction_bytes_max: u64::MAX,
        cron_zone: Default::default(),
        own_exchange: None,
        copy_flag: isthmus_broker::CopyFlag::default(),
        event_vhost: None,
        fan_out_slice: 1,
        commit_interval: Duration::from_millis(if setup.forgets { 2 } else { 0 }),
        queues_offline_qos0: false,
        mqtt_drops_newest: false,
        shares: isthmus_broker::ShareOptions::default(),
        // So that small backlogs have watermarks too.
        handover: isthmus_broker::HandoverOptions { watermark_window: 2, ..Default::default() },
        name_seed: [1; 32],
        on_log_failure: fail,
        threads,
    }
}

fn cluster_options(incarnation: NodeIncarnation) -> ClusterOptions {
    // Clocks of different nodes run at slightly different speeds, up to 1 % apart.
    let skewed = |ms: u64| Duration::from_micros(ms * (1000 + 5 * (incarnation.node as u64 % 3)));
    ClusterOptions {
        member: MemberOptions {
            id: incarnation.member(),
            heartbeat: Duration::from_millis(100),
            election_timeout: skewed(500),
        },
        log: RaftLogOptions {
            log: LogOptions {
                segment_bytes: 16 << 10,
                entry_bytes_max: 1 << 20,
                spares: 1,
                spares_max: 3,
            },
            writer: WriterOptions {
                idle_before_seal: Duration::from_millis(20),
                ..WriterOptions::default()
            },
            memory_bytes: 8 << 10,
            message_bytes: 4 << 10,
        },
        hold: Duration::from_secs(1),
        replica_log_bytes: 64 << 10,
    }
}

impl Node {
    /// Starts a node with the data on its disk.
    pub(crate) async fn start(
        incarnation: NodeIncarnation,
        (setup, clock_offset_ms): (Setup, Arc<AtomicI64>),
        (net, disk, seed): (&Net, &SlowDisk, u64),
        encryption: Option<EncryptionOptions>,
        simulation: &Simulation,
        on_failure: OnFailure,
    ) -> Result<Node, RecoveryError> {
        let threads = Threads::simulated(simulation).with_clock_offset(clock_offset_ms);
        let member = incarnation.member();
        let rng = Mutex::new(Rng::new(seed));
        let local = Local {
            directory: Directory::new(Identity { cluster: CLUSTER, member, node: member.node() }),
            security: Security::default(),
            options: PeerOptions {
                versions: if incarnation.is_old {
                    Versions { log_format: OLD_FORMAT..=OLD_FORMAT, ..Versions::default() }
                } else {
                    Versions::default()
                },
                ..PeerOptions::default()
            },
            random: Arc::new(move |nonce| {
                for byte in nonce {
                    // The low byte.
                    *byte = rng.lock().next_u64() as u8;
                }
            }),
        };
        let directory = local.directory.clone();
        let serving = Serving::default();
        let server = PeerServer::new(local.clone(), Arc::new(serving.clone()));
        let listener = net.listen(incarnation.node);
        let divergence = Arc::new(OnceLock::new());
        let listening = tokio::spawn({
            let (server, divergence) = (server.clone(), Arc::clone(&divergence));
            async move {
                tokio::select! {
                    biased;
                    _ = server.listen(listener) => {}
                    found = server.diverged() => divergence.set(found).unwrap_or_default(),
                }
            }
        });
        let dialer = Dialer::new(local, net.dialling(incarnation.node));
        let network = Network::new(dialer.clone());
        let mut options = broker_options(setup, disk, threads.clone(), on_failure);
        let cluster = cluster_options(incarnation);
        let (network, watch) = network.guard_pre_votes(cluster.member.election_timeout);
        tokio::spawn(watch);
        let (tell, told) = oneshot::channel();
        let (runtime, measured) = (Handle::current(), disk.disk.clone());
        threads.spawn("start", move || {
            let mut driver = Weak::new();
            let drive = |engine| {
                let combining = Combining::start(engine);
                driver = Arc::downgrade(&combining);
                combining
            };
            let start = || {
                if setup.has_reserve {
                    let (storage, free) =
                        (Arc::clone(&options.storage), move || Some(measured.free()));
                    options.storage = Arc::new(ReservedStorage::new(storage, RESERVE, free)?);
                }
                if let Some(encryption) = encryption {
                    options.storage = unlock(Arc::clone(&options.storage), encryption)?;
                }
                let storage = Arc::clone(&options.storage);
                let broker = Broker::start_member(options, cluster, network, &runtime, drive);
                broker.map(|broker| (broker, storage))
            };
            let started = start();
            // After the run nobody waits for the result.
            tell.send(started.map(|started| (started, driver))).unwrap_or_default();
        })?;
        let started =
            told.await.map_err(|_| RecoveryError::Member("the start panicked".to_owned()));
        let ((broker, storage), driver) = match started {
            Ok(Ok(started)) => started,
            Ok(Err(error)) | Err(error) => {
                listening.abort();
                return Err(error);
            }
        };
        *serving.0.lock() = Some(broker.clone());
        let clients = Mutex::default();
        let env = Environment::simulated(simulation, !seed);
        let mut runner = ServiceRunner::new(broker.leads(), env.clone());
        let aws = setup.serves_aws.then(|| crate::aws::endpoint(&broker, env.clone()));
        if let Some(endpoint) = &aws {
            endpoint.start_topic_routing(&mut runner);
            endpoint.enable_deliveries();
            endpoint.start_move_tasks(&mut runner);
            endpoint.start_shard_expiry(&mut runner);
        }
        if setup.bridges {
            crate::bridge::start(&broker, env, &mut runner, setup.streams);
        }
        let services = Mutex::new(Some(runner));
        let this = Node {
            broker,
            dialer,
            aws,
            driver,
            storage,
            serving,
            directory,
            listening,
            divergence,
            clients,
            services,
        };
        if let Some(membership) = this.broker.membership() {
            let member = membership.member();
            server.set_raft(member.raft().clone());
            if incarnation.founds && !member.is_initialized().await {
                let founders = (0..setup.nodes).map(|node| NodeIncarnation { node, ..incarnation });
                let peers: Vec<_> = founders.map(NodeIncarnation::peer).collect();
                // Another founder may have been faster.
                member.initialize(&peers).await.unwrap_or_default();
            }
        }
        Ok(this)
    }

    /// Whether `member` has reported to this node what it had acknowledged before its restart.
    pub(crate) fn has_reported(&self, member: MemberId) -> bool {
        self.directory.has_reported(member)
    }

    /// Its part in the cluster, which every simulated node has.
    pub(crate) fn membership(&self) -> &Membership {
        self.broker.membership().unwrap_or_else(|| unreachable!("started as a member"))
    }

    /// The data key of new files; `None` if they are plain.
    pub(crate) fn active_key(&self) -> Option<KeyId> {
        active_key(&*self.storage)
    }

    /// Whether it has files or keys to replace. Unlike its status, this does not use the disk.
    pub(crate) fn is_converting(&self) -> bool {
        self.storage.keyring().is_some_and(|keyring| !keyring.stored().is_settled())
    }

    /// Notes a task that serves a client connection.
    pub(crate) fn serves(&self, task: AbortHandle) {
        let mut clients = self.clients.lock();
        clients.retain(|client| !client.is_finished());
        clients.push(task);
    }

    /// Ends the node like a killed process: it no longer communicates. Its remaining work ends on a
    /// disk that is no longer used.
    pub(crate) fn kill(&self, simulation: &Simulation) {
        self.listening.abort();
        *self.services.lock() = None;
        self.clients.lock().iter().for_each(AbortHandle::abort);
        *self.serving.0.lock() = None;
        let broker = self.broker.clone();
        let stopping = move || broker.stop().unwrap_or_default();
        Threads::simulated(simulation).spawn("zombie", stopping).map(drop).unwrap_or_default();
    }

    /// Runs `look` on the engine and returns its result.
    pub(crate) async fn look<T: Send + 'static>(
        &self,
        look: impl FnOnce(&mut Engine) -> T + Send + 'static,
    ) -> Option<T> {
        let (tell, told) = oneshot::channel();
        let look =
            move |engine: &mut Engine| tell.send(look(engine)).map_err(drop).unwrap_or_default();
        self.driver.upgrade()?.submit(Input::Inspect(Box::new(look)));
        told.await.ok()
    }
}

/// The content of a queue in a ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HeldQueue {
    next: u64,
    redelivered_below: u64,
    /// Sequence, delivery count, and the body if it is in memory.
    messages: Vec<(u64, u32, Option<Vec<u8>>)>,
}

/// The content of a ledger, independent of what is paged out.
#[derive(Clone, Debug)]
pub(crate) struct Held {
    pub(crate) applied: u64,
    rest: Vec<String>,
    pub(crate) queues: BTreeMap<u64, HeldQueue>,
}

impl Held {
    /// The content of the ledger of an engine.
    pub(crate) fn of(engine: &Engine) -> Held {
        let ledger = engine.ledger();
        let rest =
            ledger.entries(u64::MAX).flat_map(|entry| entry.facts).filter(|fact| match fact {
                Fact::Restore { .. }
                | Fact::Copy(_)
                | Fact::Logged { .. }
                | Fact::Page(_)
                | Fact::PageIndex(_)
                | Fact::Paged { .. } => false,
                Fact::Stream { change, .. } => !matches!(**change, StreamChange::Segment(_)),
                _ => true,
            });
        let queues = (1..ledger.next_queue().0)
            .filter_map(|id| Some((id, HeldQueue::of(ledger, QueueId(id))?)));
        Held {
            applied: engine.applied(),
            rest: rest.map(|fact| format!("{fact:?}")).collect(),
            queues: queues.collect(),
        }
    }

    /// The first difference between two ledgers.
    pub(crate) fn difference(&self, other: &Held) -> Option<String> {
        if self.rest != other.rest {
            let pairs = self.rest.iter().zip(&other.rest);
            let first = pairs.filter(|(a, b)| a != b).map(|(a, b)| format!("{a} and {b}")).next();
            return Some(first.unwrap_or_else(|| "one has more facts".to_owned()));
        }
        if self.queues.keys().ne(other.queues.keys()) {
            return Some("other queues".to_owned());
        }
        let mut pairs = self.queues.iter().zip(other.queues.values());
        let differs = pairs.find_map(|((id, a), b)| Some((id, a.difference(b)?)));
        differs.map(|(id, what)| format!("queue {id}: {what}"))
    }
}

impl HeldQueue {
    fn of(ledger: &Ledger, id: QueueId) -> Option<HeldQueue> {
        let queue = ledger.queue(id)?;
        let mut messages = Vec::new();
        let mut at = 0;
        // Each node has its own tail of a stream.
        while let Some(sequence) = queue.runs.first_from(at).filter(|_| queue.stream.is_none()) {
            at = sequence + 1;
            let (count, body) = match queue.runs.find(sequence, 1) {
                Some(Part::Here(run)) => {
                    let record = &run.batch.records[run.record as usize];
                    (run.delivery_count, Some(run.batch.body(record).to_vec()))
                }
                Some(part) => (part.delivery_count(0), None),
                None => continue,
            };
            messages.push((sequence, count, body));
        }
        let (next, redelivered_below) = (queue.next, queue.redelivered_below);
        Some(HeldQueue { next, redelivered_below, messages })
    }

    fn difference(&self, other: &HeldQueue) -> Option<String> {
        let ends = |queue: &HeldQueue| (queue.next, queue.redelivered_below, queue.messages.len());
        if ends(self) != ends(other) {
            return Some(format!("{:?} and {:?}", ends(self), ends(other)));
        }
        let mut pairs = self.messages.iter().zip(&other.messages);
        let differs = pairs.find(|(a, b)| {
            let bodies_differ = a.2.is_some() && b.2.is_some() && a.2 != b.2;
            (a.0, a.1) != (b.0, b.1) || bodies_differ
        });
        differs.map(|(a, b)| format!("{a:?} and {b:?}"))
    }
}
