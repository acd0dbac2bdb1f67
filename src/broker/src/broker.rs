//! [`Broker`]: the server's handle for starting and stopping the broker, serving connections and
//! reading statistics.

mod assembly;

use std::collections::BTreeSet;
use std::future::Future;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use isthmus_cluster::SingleOptions;
use isthmus_cluster::peer::Progress;
use isthmus_contract::{ChannelCounts, CloseReason, Description, Session, Shortage};
use isthmus_core::filtering::Readers;
use isthmus_core::retained::Size;
use isthmus_core::{
    Counters, Formats, Links, ProtocolCounters, QueueChanges, QueueTotals, RoutingChanges,
    Settings, Watch,
};
use isthmus_model::block::BlockTarget;
use isthmus_model::loss::{Loss, LossId};
use isthmus_model::{
    Batch, BindingFilters, Command, CommandError, Encodings, ManageOp, RabbitMqRules, SessionId,
    Time,
};
use isthmus_storage::encryption::KeyId;
use isthmus_storage::threads::{Receiver, Threads};
use isthmus_storage::{
    Error as StorageError, FORMAT_VERSION, SharedStorage, WriterEvent, state_format,
};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) use self::assembly::Assembly;
use crate::access::{Access, Authenticate, DeliveryChecks, User, with_delivery_checks};
use crate::backup::{Backup, BackupError, BackupOptions, Backups};
use crate::barrier::Barrier;
use crate::changes::NewChanges;
use crate::checkpointer::{PagingOptions, ask};
use crate::client::{Client, Opening, Principal};
use crate::clock::{ClockStatus, Clocks};
use crate::closing::Requested;
use crate::connection::{Common, Connection};
use crate::driver::Driver;
use crate::durations::Durations;
use crate::encryption::{Encryption, EncryptionStatus};
use crate::engine::{Engine, Input, Leader, OnSettings};
use crate::formats::FormatStatus;
use crate::logins::LoginCounts;
use crate::member::Membership;
use crate::member::repair::Damage;
use crate::notices::QueueNotices;
use crate::peer::Peer;
use crate::pressure::Pressure;
use crate::progress::{self, Monitors, NotReady, STALL_TIMEOUT};
use crate::recovery::{RecoveryError, recover};
use crate::redrive::DeadLetterSources;
use crate::refusals::RefusalLog;
use crate::registry::ConnectionStatus;
use crate::scrub::ScrubOptions;
use crate::space::{DiskStatus, Space};
use crate::stream::Stream;
use crate::trace::{Feed, Trace};

/// What a broker is made with.
pub struct BrokerOptions {
    /// Where the log and the checkpoints are.
    pub storage: SharedStorage,
    /// How the log is kept.
    pub node: SingleOptions,
    /// How the properties of messages are read.
    pub encodings: Encodings,
    /// How the filters of bindings are compiled.
    pub filters: BindingFilters,
    /// Authenticates clients.
    pub authenticate: Arc<dyn Authenticate>,
    /// Where read permissions are checked at delivery, if anywhere.
    pub delivery_checks: Option<DeliveryChecks>,
    /// Told the ledger at the start, and again whenever its settings have changed, in a turn:
    /// before anybody is told that they have.
    pub on_settings: OnSettings,
    /// Virtual hosts of a broker that begins without data.
    pub vhosts: Vec<String>,
    /// Whether the data is a copy, which must not act as the original.
    pub copy_flag: crate::CopyFlag,
    /// Bytes that may wait in a connection's outbox before its consumers are passed over.
    pub outbox_bytes_max: u64,
    /// Bytes published on one connection and not confirmed at which it is read no further.
    pub publish_bytes_max: u64,
    /// When messages are written to pages, and checkpoints.
    pub paging: PagingOptions,
    /// When page files are verified.
    pub scrub: ScrubOptions,
    /// Bytes of pages that are kept in memory.
    pub page_bytes_max: u64,
    /// Bytes of retained messages that the exchanges of a virtual host may keep, about.
    pub retained_bytes_max: u64,
    /// Whether a quorum queue can be redeclared as a classic one.
    pub relaxes_redeclaration: bool,
    /// Whether `x-message-deduplication` compares with the messages in a queue, instead of a cache.
    pub deduplicates_while_queued: bool,
    /// Which RabbitMQ the queues follow.
    pub rabbitmq: RabbitMqRules,
    /// Whether subscribers need permissions on the queues that the broker creates for them.
    pub checks_subscriptions: bool,
    /// Bytes of memory for all open and prepared transactions.
    pub transaction_bytes_max: u64,
    /// The time zone of cron schedules.
    pub cron_zone: isthmus_model::CronZone,
    /// The key of names that the broker makes up: random, so that nobody can guess them.
    pub name_seed: [u8; 32],
    /// The topic exchange of each virtual host by which the broker tells of itself
    /// ([`Broker::announce`]), if it does.
    pub own_exchange: Option<&'static str>,
    /// The virtual host of `amq.rabbitmq.event`, if that exchange is enabled.
    pub event_vhost: Option<&'static str>,
    /// Whether offline MQTT sessions always collect QoS 0 messages.
    pub queues_offline_qos0: bool,
    /// A publish to more queues is sliced: [`crate::FAN_OUT_SLICE`], except in tests.
    pub fan_out_slice: u32,
    /// The least time between two small entries of the log.
    pub commit_interval: Duration,
    /// Whether a full MQTT queue drops its newest messages instead of its oldest.
    pub mqtt_drops_newest: bool,
    /// What a change of leader may cost.
    pub handover: crate::HandoverOptions,
    /// The limits of what clients share.
    pub shares: crate::ShareOptions,
    /// Called when the log has failed, on its thread, or when a checkpoint shows that the disk
    /// cannot be relied on. Nothing is confirmed any more by a log that has failed; the process is
    /// expected to end.
    pub on_log_failure: Box<dyn FnOnce(StorageError) + Send>,
    /// How the threads of log, pages and checkpoints are executed: real ones in production. They
    /// are the log's as well, whatever `node` says.
    pub threads: Threads,
}

impl BrokerOptions {
    /// The limit for the outbox of a client that is not fast. More would only take memory.
    fn slow_outbox_bytes_max(&self) -> u64 {
        self.outbox_bytes_max.min(96 << 10)
    }
}

/// Statistics for operators.
#[derive(Clone, Debug, Default)]
pub struct Stats {
    /// Counts since the start.
    pub counters: Counters,
    /// Traffic by protocol.
    pub protocols: Vec<ProtocolCounters>,
    /// Totals over all queues.
    pub queues: QueueTotals,
    /// Consumers.
    pub consumers: usize,
    /// What exchanges keep.
    pub retained: Size,
    /// Scheduled messages.
    pub scheduled: u64,
    /// Parked messages.
    pub parked: u64,
    /// Connections that have a persistent session open.
    pub sessions_open: usize,
    /// Persistent sessions that are kept for clients that are away.
    pub sessions_kept: usize,
    /// Entries proposed to the log.
    pub log_entries: u64,
    /// Groups of entries that were synced.
    pub log_syncs: u64,
    /// The longest time for which operators' requests have held up a turn ([`Broker::inspect`]).
    pub longest_look: Duration,
    /// How long the engine's turns took.
    pub turn_times: Durations,
    /// How long publishers were held.
    pub held_times: crate::HeldTimes,
    /// How long the syncs of all files took.
    pub sync_times: Durations,
    /// How long deleting, renaming and preallocating files took.
    pub housekeeping_times: Durations,
    /// How long entries took from their proposal until they were applied.
    pub commit_times: Durations,
    /// The age of the oldest disk operation that has not returned.
    pub disk_pending: Duration,
}

/// The running broker. Clones share it.
#[derive(Clone)]
pub struct Broker(pub(crate) Arc<Inner>);

/// The hook for a failure of the log or its disk. It is called only once.
pub(crate) struct OnFailure {
    hook: Mutex<Option<FailureHook>>,
    /// Set in a cluster, where damage is repaired instead.
    pub(crate) damage: OnceLock<Arc<Damage>>,
}

pub(crate) type FailureHook = Box<dyn FnOnce(StorageError) + Send>;

impl OnFailure {
    /// Whether the node survives `error`, because its peers can repair it.
    pub(crate) fn is_repairable(&self, error: &StorageError) -> bool {
        self.damage.get().is_some_and(|damage| damage.is_repairable(error))
    }

    /// Whether a repair is in progress.
    pub(crate) fn is_repairing(&self) -> bool {
        self.damage.get().is_some_and(|damage| damage.is_present())
    }

    /// Suspends the engine for a repair if that is possible, and otherwise fails it.
    pub(crate) fn handle(&self, engine: &mut Engine, error: StorageError) {
        match self.damage.get().filter(|damage| damage.is_repairable(&error)) {
            Some(damage) => damage.report(engine, error, 0),
            None => {
                engine.fail();
                self.call(error);
            }
        }
    }

    /// The disk has failed.
    pub(crate) fn call(&self, error: StorageError) {
        let on_failure = self.hook.lock().take();
        if let Some(on_failure) = on_failure {
            on_failure(error);
        }
    }
}

/// What the log's thread reports, and to whom.
struct Reports<D> {
    driver: Option<Weak<D>>,
    /// The last index known to be durable.
    durable: u64,
}

impl<D: Driver> Reports<D> {
    /// The log is durable up to `index`; returns whom to tell.
    fn hear(&mut self, index: u64) -> Option<Arc<D>> {
        self.durable = index;
        self.driver.as_ref().and_then(Weak::upgrade)
    }

    /// From now on `driver` is told; returns what it has missed.
    fn begin(&mut self, driver: &Arc<D>) -> u64 {
        self.driver = Some(Arc::downgrade(driver));
        self.durable
    }
}

pub(crate) struct Inner {
    pub(crate) driver: Arc<dyn Driver>,
    /// What connections share.
    connections: Arc<Common>,
    next_session: AtomicU64,
    log_syncs: Arc<AtomicU64>,
    monitors: Monitors,
    longest_look_ns: Arc<AtomicU64>,
    pressure: Arc<Pressure>,
    space: Arc<Space>,
    stop: watch::Sender<bool>,
    backups: Backups,
    encryption: Arc<Encryption>,
    /// Disconnected once no checkpoint is written any more.
    checkpoints_end: Mutex<Receiver<()>>,
    leads: watch::Receiver<bool>,
    formats: watch::Receiver<Formats>,
    settings: watch::Receiver<Settings>,
    pub(crate) secret_keys: OnceLock<Arc<dyn crate::secrets::SecretKeys>>,
    notices: Arc<QueueNotices>,
    traced: Arc<Feed>,
    clocks: Arc<Clocks>,
    /// Set in a cluster. Behind a trait object, because the compiler would otherwise examine all of
    /// openraft's types again for each future that holds a broker.
    membership: Option<Box<dyn std::borrow::Borrow<Membership> + Send + Sync>>,
    threads: Threads,
}

impl Broker {
    /// Recovers what is in the storage and begins to lead, alone. Blocks while it reads the log; to
    /// be called within a tokio runtime, on a thread that may block. `drive` puts the engine under
    /// its driver.
    ///
    /// # Errors
    /// If the data is damaged or cannot be read, or a thread cannot be started.
    pub fn start<D: Driver>(
        options: BrokerOptions,
        drive: impl FnOnce(Engine) -> Arc<D>,
    ) -> Result<Broker, RecoveryError> {
        let mut assembly = Assembly::new(options);
        let options = assembly.options();
        let mut node = options.node.clone();
        node.writer.threads = options.threads.clone();
        let (recovered, started) = recover(&options.storage, node, options.scrub.at_start_bytes)?;
        state_format(&*options.storage, recovered.ledger.format().max(FORMAT_VERSION))?;
        // The writer's thread reports to a driver that is not there before the node leads.
        let reports = Arc::new(Mutex::new(Reports::<D> { driver: None, durable: 0 }));
        let reported = Arc::clone(&reports);
        let on_log_failure = Arc::clone(&assembly.on_failure);
        let synced = Arc::clone(&assembly.log_syncs);
        let node = started.lead(move |event| match event {
            WriterEvent::Durable(durable) => {
                synced.fetch_add(1, Ordering::Relaxed);
                if let Some(driver) = reported.lock().hear(durable.index) {
                    driver.submit_elsewhere(Input::Committed { index: durable.index });
                }
            }
            WriterEvent::Failed(error) => on_log_failure.call(error),
        })?;
        let prepared = assembly.prepare(recovered, None);
        let driver = drive(Engine::lead(prepared.recovered, node, prepared.context));
        let committed = reports.lock().begin(&driver);
        let driver: Arc<dyn Driver> = driver;
        driver.submit(Input::Committed { index: committed });
        assembly.finish(driver, prepared.services, None)
    }

    /// Serves one connection until it ends. `session` makes the protocol's session; when
    /// `closing` completes, the session is told that the broker goes down.
    ///
    /// # Errors
    /// What the socket says, if it was cut off.
    pub fn serve<M>(
        &self,
        stream: Stream,
        peer: Peer,
        session: M,
        closing: Requested,
    ) -> impl Future<Output = io::Result<()>> + use<M>
    where
        M: FnOnce(SessionId, Time) -> Box<dyn Session>,
    {
        let id = self.next_session();
        let common = Arc::clone(&self.0.connections);
        let session = session(id, crate::clock::monotonic(common.start));
        Connection::new(common, id, peer, stream, session, closing)
    }

    fn next_session(&self) -> SessionId {
        SessionId(self.0.next_session.fetch_add(1, Ordering::Relaxed))
    }

    /// A session within the process, in `vhost`, that may do what `access` says.
    ///
    /// # Errors
    /// If there is no such virtual host.
    pub async fn client(
        &self,
        vhost: Arc<str>,
        access: Box<dyn Access>,
    ) -> Result<Client, CommandError> {
        self.client_of_protocol(vhost, access, "").await
    }

    /// As [`Broker::client`], with its traffic counted under `protocol`.
    ///
    /// # Errors
    /// If there is no such virtual host.
    pub async fn client_of_protocol(
        &self,
        vhost: Arc<str>,
        access: Box<dyn Access>,
        protocol: &'static str,
    ) -> Result<Client, CommandError> {
        self.open_client(Opening::Granted { vhost, access, protocol }).await
    }

    /// A session within the process that is in no virtual host and may change settings. What may
    /// be set is for the caller to decide.
    ///
    /// # Errors
    /// None that its caller could do something about.
    pub async fn operator(&self) -> Result<Client, CommandError> {
        self.open_client(Opening::Operator).await
    }

    /// Opens an in-process session in `vhost` with the user's permissions and limits. It is counted
    /// and listed as one of the user's connections. `peer` is the user's address or a local one,
    /// and `protocol` is the name shown to operators.
    ///
    /// # Errors
    /// If the virtual host does not exist, the user may not access it, or a limit is reached; and
    /// [`CommandError::NotLeader`] if this node is not the leader.
    pub async fn connect(
        &self,
        user: Arc<dyn User>,
        vhost: &str,
        peer: Peer,
        protocol: &'static str,
    ) -> Result<Client, CommandError> {
        let vhost = Arc::from(vhost);
        self.open_client(Opening::User(Principal { user, vhost, peer, protocol })).await
    }

    async fn open_client(&self, opening: Opening) -> Result<Client, CommandError> {
        Client::open(Arc::clone(&self.0.connections), self.next_session(), opening).await
    }

    /// Whether this node leads and has a dispatcher. Where the node is alone, it always does.
    pub fn leads(&self) -> watch::Receiver<bool> {
        self.0.leads.clone()
    }

    /// How this node's disk, network and log are doing.
    pub fn progress(&self) -> Progress {
        match self.membership() {
            Some(membership) => membership.member().health().own().progress,
            None => self.0.monitors.measure(STALL_TIMEOUT),
        }
    }

    /// As [`Membership::readiness`], also for a node without a cluster.
    ///
    /// # Errors
    /// Why the node is not ready.
    pub fn readiness(&self) -> Result<(), NotReady> {
        self.membership().map_or_else(|| progress::check(&self.progress()), Membership::readiness)
    }

    /// What makes it a member of a cluster, if it is one.
    pub fn membership(&self) -> Option<&Membership> {
        self.0.membership.as_deref().map(std::borrow::Borrow::borrow)
    }

    /// The format of the log, and what keeps a later one from beginning.
    pub fn format(&self) -> FormatStatus {
        FormatStatus::new(&self.0.formats.borrow(), self.membership())
    }

    /// See [`Formats::check_newest`].
    ///
    /// # Errors
    /// While a member of the cluster may still run release 0.5.
    pub fn check_newest_format(&self, what: &str) -> Result<(), CommandError> {
        self.0.formats.borrow().check_newest(what)
    }

    /// The log of refused clients, for those as well who are refused before they are served
    /// ([`Broker::serve`]).
    pub fn refusals(&self) -> &Arc<RefusalLog> {
        &self.0.connections.refusals
    }

    /// How many connections are open.
    pub fn connection_count(&self) -> usize {
        self.0.connections.registry.counts().0
    }

    /// How many channels are open, over all connections.
    pub fn channel_count(&self) -> u64 {
        self.0.connections.registry.channel_count()
    }

    /// What has happened on all channels since the start.
    pub fn channel_counts(&self) -> ChannelCounts {
        self.0.connections.registry.channel_counts()
    }

    /// How many connections were opened since the start.
    pub fn connections_opened(&self) -> u64 {
        self.0.connections.registry.counts().1
    }

    /// Every change of definitions that a user makes while this node leads.
    pub fn changes(&self) -> &Arc<NewChanges> {
        &self.0.connections.changes.new
    }

    /// The names of the virtual hosts. A new one is here before its author is answered.
    pub fn vhost_names(&self) -> Arc<BTreeSet<Arc<str>>> {
        Arc::clone(&self.0.notices.vhosts.lock())
    }

    /// The queues that need a service's attention.
    pub fn queue_notices(&self) -> &QueueNotices {
        &self.0.notices
    }

    /// `access` with the restrictions of [`BrokerOptions::delivery_checks`], for callers that show
    /// messages without a session.
    pub fn restrict(&self, access: Box<dyn Access>) -> Box<dyn Access> {
        with_delivery_checks(self.0.connections.delivery_checks.as_ref(), access, false)
    }

    /// How many logins have succeeded and failed.
    pub fn logins(&self) -> &LoginCounts {
        &self.0.connections.logins
    }

    /// The first half of this node's AWS request ids, by which a move recognises its own broker.
    pub fn request_id_prefix(&self) -> &std::sync::OnceLock<u64> {
        &self.0.connections.request_id_prefix
    }

    /// Tells redrives which bridges use a dead-letter queue. Only the first call has an effect.
    pub fn set_dead_letter_sources(&self, bridges: std::sync::Weak<dyn DeadLetterSources>) {
        self.0.connections.dead_letter_sources.set(bridges).ok();
    }

    pub(crate) fn dead_letter_sources(&self) -> Option<Arc<dyn DeadLetterSources>> {
        self.0.connections.dead_letter_sources.get()?.upgrade()
    }

    /// Every connection, oldest first.
    pub fn connections(&self) -> Vec<ConnectionStatus> {
        self.each_connection().collect()
    }

    /// The same one by one, for a caller that pauses in a long list.
    pub fn each_connection(&self) -> impl Iterator<Item = ConnectionStatus> + use<> {
        self.0.connections.registry.statuses()
    }

    /// The ids of all connections, in ascending order.
    pub fn connection_ids(&self) -> Vec<SessionId> {
        self.0.connections.registry.ids()
    }

    /// One connection, if it is open.
    pub fn connection(&self, id: SessionId) -> Option<ConnectionStatus> {
        self.0.connections.registry.status(id)
    }

    /// What the sessions of these connections say of their clients. Connections that are gone or
    /// busy, and clients within the process, are left out.
    pub async fn describe(&self, connections: &[SessionId]) -> Vec<(SessionId, Arc<Description>)> {
        self.0.connections.registry.describe(connections).await
    }

    /// The time of day: this node's clock, or the majority's time if that clock is wrong.
    pub fn wall_clock(&self) -> std::time::SystemTime {
        std::time::UNIX_EPOCH + Duration::from_nanos(self.0.clocks.time_of_day().0)
    }

    /// An environment for services, with the time of [`Broker::wall_clock`].
    pub fn environment(&self) -> crate::Environment {
        crate::Environment::with_clocks(Arc::clone(&self.0.clocks))
    }

    /// The latest comparison of the clocks.
    pub fn clock_status(&self) -> ClockStatus {
        self.0.clocks.status()
    }

    /// Does `work` where it may block; see [`blocking`](crate::blocking).
    pub async fn blocking<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        crate::blocking(&self.0.threads, name, work).await
    }

    /// How the properties of messages are read and written.
    pub fn encodings(&self) -> Encodings {
        self.0.connections.encodings
    }

    /// The types of exchanges. From this call on, turns keep a copy of the topology for it.
    pub fn exchange_kinds(&self) -> crate::ExchangeKinds {
        crate::ExchangeKinds::new(&self.0.connections.prefilter)
    }

    /// What routing needs to look into messages.
    pub fn readers(&self) -> Readers {
        self.0.connections.prefilter.readers()
    }

    /// The settings as this node has them. A change is here before its author is answered.
    pub fn settings(&self) -> watch::Receiver<Settings> {
        self.0.settings.clone()
    }

    /// Lets a connection close in its protocol's way, for an operator; `false` if it is not there.
    pub fn close_connection(&self, id: SessionId) -> bool {
        self.0.connections.registry.close(id, CloseReason::Forced)
    }

    /// The connections of [`Broker::serve`], oldest first.
    pub fn served_connections(&self) -> Vec<ConnectionStatus> {
        self.0.connections.registry.with_sessions()
    }

    /// Closes the connections of [`Broker::serve`] as a stopping node does. Completes when what
    /// they held is released and committed, or this node does not lead.
    pub async fn close_served_connections(&self) {
        const CHECK_INTERVAL: Duration = Duration::from_millis(5);
        let ids: Arc<[SessionId]> = self.served_connections().iter().map(|it| it.id).collect();
        for id in ids.iter() {
            self.0.connections.registry.close(*id, CloseReason::Shutdown);
        }
        while !ids.is_empty() {
            let ids = Arc::clone(&ids);
            if self.look(move |engine| Some(engine.has_any_session(&ids))).await != Some(true) {
                break;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// As [`Broker::close_connection`], because the client's certificate has been revoked.
    pub fn close_revoked(&self, id: SessionId) -> bool {
        self.0.connections.registry.close(id, CloseReason::Revoked)
    }

    /// Refuses the logins of clients whose certificates `is_revoked` selects. A standby may have
    /// verified them with older files. Only the first call has an effect.
    pub fn refuse_certificates(
        &self,
        is_revoked: impl Fn(&crate::CertificateIdentity) -> bool + Send + Sync + 'static,
    ) {
        let check = crate::registry::RevocationCheck(Box::new(is_revoked));
        self.0.connections.registry.revocation.set(check).ok();
    }

    /// The connections whose peer `is_wanted` selects, oldest first.
    pub fn connections_where(&self, is_wanted: &dyn Fn(&Peer) -> bool) -> Vec<ConnectionStatus> {
        self.0.connections.registry.statuses_where(is_wanted)
    }

    /// The block of `user` or of the address of `peer`, for protocols without a session.
    pub fn block_of(&self, peer: &Peer, user: &str) -> Option<BlockTarget> {
        self.0.connections.registry.blocks.find(peer, Some(user), None)
    }

    /// Whether any block applies to a connection.
    pub fn is_blocked(&self, connection: &ConnectionStatus) -> bool {
        let common = &self.0.connections;
        common.authenticate.is_blocked(&connection.peer)
            || common.registry.block_of(connection).is_some()
    }

    /// Looks at what the leader has between commands, in a turn. `None` if this node does not lead,
    /// or the broker has stopped.
    pub async fn inspect<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Leader<'_>) -> T + Send + 'static,
    ) -> Option<T> {
        self.look(move |engine| engine.leader().map(|leader| look(&leader))).await
    }

    /// Takes out up to `max` queues that have changed; see
    /// [`Dispatcher::take_queue_changes`](isthmus_core::Dispatcher::take_queue_changes).
    /// `None` if this node does not lead, or the broker has stopped.
    pub async fn take_queue_changes(&self, watch: Watch, max: usize) -> Option<QueueChanges> {
        self.look(move |engine| Some(engine.dispatcher_mut()?.take_queue_changes(watch, max))).await
    }

    /// Takes the links along which messages have moved, and leaves `empty` in their place. `None` if
    /// this node does not lead.
    pub async fn take_links(&self, empty: Links) -> Option<Links> {
        self.look(move |engine| Some(engine.dispatcher_mut()?.take_links(empty))).await
    }

    /// Takes up to `max` exchanges and `max` topics whose counters have changed. `None` if this node
    /// does not lead.
    pub async fn take_routing_changes(&self, max: usize) -> Option<RoutingChanges> {
        self.look(move |engine| Some(engine.dispatcher_mut()?.take_routing_changes(max))).await
    }

    pub(crate) async fn look<T: Send + 'static>(
        &self,
        look: impl FnOnce(&mut Engine) -> Option<T> + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let longest = Arc::clone(&self.0.longest_look_ns);
        let inspect = move |engine: &mut Engine| {
            let started = Instant::now();
            let seen = look(engine);
            let ns = u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX);
            longest.fetch_max(ns, Ordering::Relaxed);
            // The caller may have stopped waiting.
            sender.send(seen).ok();
        };
        self.0.driver.submit(Input::Inspect(Box::new(inspect)));
        receiver.await.ok().flatten()
    }

    /// Publishes to the broker's announcement exchange: the changed values in `batch` are sent to
    /// subscribers and retained for later ones. The messages must be transient. Does nothing unless
    /// this node is the leader.
    pub fn announce(&self, batch: Batch) {
        let announce = move |engine: &mut Engine| engine.announce(&batch);
        self.0.driver.submit(Input::Inspect(Box::new(announce)));
    }

    /// Adds a loss to the [record](crate::losses). Unless it was requested, it is committed no later
    /// than what the caller stores next. Does nothing unless this node is the leader.
    pub fn record_loss(&self, loss: Loss) {
        let record = move |engine: &mut Engine| engine.record_loss(loss);
        self.0.driver.submit(Input::Inspect(Box::new(record)));
    }

    /// Acknowledges what these rows of the record had counted when they had these IDs.
    ///
    /// # Errors
    /// If this node does not lead.
    pub async fn acknowledge_losses(&self, ids: Vec<LossId>) -> Result<(), CommandError> {
        if !ids.is_empty() {
            let op = ManageOp::AcknowledgeLosses(ids);
            self.operator().await?.ask(|token| Command::Manage { token, op }).await?;
        }
        Ok(())
    }

    /// Reads the statistics of the JMS destinations in a virtual host.
    pub fn destinations(&self, vhost: Arc<str>) -> crate::Destinations {
        crate::Destinations { common: Arc::clone(&self.0.connections), vhost }
    }

    /// Follows messages from now on, on the node that leads. Messages do not wait for it.
    pub fn trace(&self) -> Trace {
        Trace::begin(&self.0.traced, &self.0.connections)
    }

    /// Bytes read from all connections since the start, and bytes written to them.
    pub fn traffic_bytes(&self) -> (u64, u64) {
        self.0.connections.registry.traffic_bytes()
    }

    /// The approximate size of a backup of this node; `None` if it cannot make one now.
    pub async fn backup_bytes(&self) -> Option<u64> {
        self.0.backups.estimate(&*self.0.driver).await
    }

    /// Makes a consistent copy in `target`, an empty directory, while everything goes on; a broker
    /// that starts on it has what was committed when it was begun. All of it is durable when this
    /// returns; a failure leaves what was written so far, which is no backup.
    ///
    /// # Errors
    /// Why there is no backup.
    pub async fn back_up(
        &self,
        target: SharedStorage,
        options: BackupOptions,
    ) -> Result<Backup, BackupError> {
        let member = self.membership().map(Membership::member);
        let result = self.0.backups.make(&*self.0.driver, member, target, options).await;
        if let (Err(BackupError::Damaged(found)), Some(membership)) = (&result, self.membership()) {
            membership.start_repair(found.clone()).await;
        }
        result
    }

    /// Whether this node encrypts what it stores from now on.
    pub fn is_encrypted(&self) -> bool {
        self.0.encryption.active().is_some()
    }

    /// Whether this node encrypts, and no other member has reported that it does not. Every member
    /// stores all data.
    pub fn all_nodes_encrypt(&self) -> bool {
        self.is_encrypted() && self.unencrypted_nodes().is_empty()
    }

    /// The nodes of the cluster that are known not to encrypt, in order. Empty on a single node.
    pub fn unencrypted_nodes(&self) -> Vec<u64> {
        let Some(membership) = self.membership() else { return Vec::new() };
        let mut members = membership.member().health().unencrypted_members();
        members.extend((!self.is_encrypted()).then(|| membership.status().id));
        let mut nodes = Vec::from_iter(members.into_iter().map(|member| u64::from(member.node())));
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    /// Which keys cover the files of this node. It lists the data directory.
    ///
    /// # Errors
    /// If that cannot be read.
    pub async fn encryption_status(&self) -> Result<EncryptionStatus, StorageError> {
        self.0.encryption.status().await
    }

    /// Tests that the master key still unwraps the data keys of this node, if it has any.
    ///
    /// # Errors
    /// [`StorageError::Key`] if it does not.
    pub async fn test_master_key(&self) -> Result<(), StorageError> {
        self.0.encryption.test_master_key().await
    }

    /// Gives this node a new data key. Existing files are re-encrypted in the background.
    ///
    /// # Errors
    /// [`StorageError::Key`] if the node is not encrypted or the master key fails, and errors of the
    /// disk. The current key stays in use then.
    pub async fn rotate_data_key(&self) -> Result<KeyId, StorageError> {
        self.0.encryption.rotate_data_key().await
    }

    /// Wraps the data keys of this node with the current master key, and returns its name.
    ///
    /// # Errors
    /// As [`Broker::rotate_data_key`].
    pub async fn rotate_master_key(&self) -> Result<String, StorageError> {
        self.0.encryption.rotate_master_key().await
    }

    /// Says what the node is short of. While that is anything, connections are read no further
    /// than to their next publish; everything else goes on.
    pub fn set_shortage(&self, shortage: Shortage) {
        self.0.pressure.set(shortage);
        if let Some(membership) = self.membership() {
            self.0.space.report_alarm(membership.member());
        }
    }

    /// Says how far this node's free disk space is above the alarm's limit, or below it if negative.
    pub fn set_disk_headroom(&self, bytes: Option<i64>) {
        self.0.space.set_headroom(bytes);
    }

    /// Says whether the memory alarm is near.
    pub fn set_memory_low(&self, is_low: bool) {
        if self.0.pressure.set_memory_low(is_low) {
            self.0.driver.submit(Input::Tick);
        }
    }

    /// The storage that each virtual host uses; nothing if this node does not lead.
    pub async fn storage_usage(&self) -> Vec<crate::StorageUsage> {
        let usage = self.inspect(|leader| leader.dispatcher().storage_usage(leader.ledger()));
        usage.await.unwrap_or_default()
    }

    /// Counts a message of `bytes` against the rate limits of a user who has no connection.
    ///
    /// # Errors
    /// How long to wait, if a limit is reached.
    pub fn admit_request(
        &self,
        user: &dyn User,
        vhost: &Arc<str>,
        bytes: u64,
    ) -> Result<(), Duration> {
        let limits = user.limits(vhost);
        if !limits.has_rates() {
            return Ok(());
        }
        let share = self.0.connections.registry.share_of(user.name(), vhost);
        share.allowance(&limits)?;
        share.charge_amount(1, bytes);
        Ok(())
    }

    /// While memory is low: the largest queues that cannot go to disk.
    pub async fn largest_in_memory(&self) -> Vec<crate::LargeQueue> {
        if !self.0.pressure.is_memory_low() {
            return Vec::new();
        }
        self.inspect(|leader| leader.dispatcher().largest_in_memory()).await.unwrap_or_default()
    }

    /// Call it before stopping the services of a node that stops, so that their auto-delete queues
    /// stay and their deliveries do not count as failed.
    pub fn report_stop(&self) {
        self.0.driver.submit(Input::Inspect(Box::new(Engine::report_stop)));
    }

    /// Ends deliveries for good, and gives consumers a moment to finish. Call it before closing the
    /// connections of a node that stops.
    pub async fn prepare_to_stop(&self) {
        Barrier::new(Arc::downgrade(&self.0.driver)).prepare_to_stop().await;
    }

    /// Makes sure that [`Broker::stop`] loses no non-durable queue and no transient message. Call it
    /// once all clients and services have ended: later requests get no answer.
    pub async fn finish_requests(&self) {
        match self.membership() {
            Some(membership) => membership.barrier.close_if_needed().await,
            None => Barrier::new(Arc::downgrade(&self.0.driver)).flush().await,
        }
    }

    /// Whether this node's disk is full, and which other nodes' disks block publishers.
    pub fn disk_status(&self) -> DiskStatus {
        self.0.space.status()
    }

    /// Statistics of now. Blocks for a turn: not for async code.
    pub fn stats(&self) -> Stats {
        let stats = ask(&self.0.threads, &*self.0.driver, |engine| {
            let dispatcher = engine.leader()?.dispatcher();
            Some(Stats {
                counters: dispatcher.counters(),
                protocols: dispatcher.protocol_counters().to_vec(),
                queues: dispatcher.queue_totals(),
                consumers: dispatcher.consumer_count(),
                retained: dispatcher.retained().size(),
                scheduled: dispatcher.scheduled_count(),
                parked: dispatcher.parked().map(|parked| parked.messages).sum(),
                sessions_open: dispatcher.open_clients(),
                sessions_kept: dispatcher.kept_clients(),
                log_entries: engine.entries_proposed(),
                turn_times: engine.turn_times(),
                held_times: engine.held_times(),
                ..Stats::default()
            })
        });
        let log_syncs = self.0.log_syncs.load(Ordering::Relaxed);
        let longest_look = Duration::from_nanos(self.0.longest_look_ns.load(Ordering::Relaxed));
        let Monitors { disk, commits } = &self.0.monitors;
        Stats {
            log_syncs,
            longest_look,
            sync_times: disk.sync_durations(),
            housekeeping_times: disk.housekeeping_durations(),
            commit_times: commits.durations(),
            disk_pending: disk.oldest_pending(),
            ..stats.flatten().unwrap_or_default()
        }
    }

    /// Writes what is proposed, seals the log and stops. A single node first stores what is in
    /// memory. Blocks: not for async code. Connections that are still open get no more answers.
    ///
    /// # Errors
    /// If the log failed before or fails now.
    pub fn stop(self) -> Result<(), StorageError> {
        self.0.stop.send_replace(true);
        self.0.encryption.close();
        // The directory is not left to others while a checkpoint is written into it. Nothing is
        // ever sent: the end is what is waited for.
        self.0.checkpoints_end.lock().recv().unwrap_or_default();
        let node = ask(&self.0.threads, &*self.0.driver, Engine::stop).flatten();
        self.0.traced.end();
        if let Some(membership) = self.membership() {
            return membership.stop();
        }
        node.map_or(Ok(()), |node| node.shutdown())
    }
}
