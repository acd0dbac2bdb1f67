//! The metrics the broker reports: under names of its own ([`own`]), and under RabbitMQ's
//! ([`rabbitmq`]), so that dashboards and alerts made for that work here.

mod own;
mod rabbitmq;
mod text;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use isthmus_broker::cluster::peer::Expiry;
use isthmus_broker::cluster::peer::{ForwardingStats, NodeReport};
use tokio::sync::Mutex;

pub(crate) use self::rabbitmq::{identity as write_identity, write as write_node};
pub(crate) use self::text::{Format, Page, Type};
use crate::api::ApiError;
use crate::health::Status;
use crate::process::ProcessUsage;

/// How long gathered statistics are used for other requests. `/metrics` needs no login, and gathering
/// costs the broker's core some time, so that must not happen for every request.
const SHARED: Duration = Duration::from_secs(1);

/// The source of the broker's metrics.
pub trait Metrics: fmt::Debug + Send + Sync + 'static {
    /// The current statistics. Called once a scrape, on a thread that may block.
    fn snapshot(&self) -> Snapshot;

    /// Only the alarms. It may block.
    fn alarms(&self) -> Alarms {
        self.snapshot().alarms
    }

    /// This node's certificates, connections and settings. The caller adds the other fields.
    fn node_report(&self) -> NodeReport {
        NodeReport::default()
    }
}

/// The statistics of one moment. Totals count from the start of the process.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Snapshot {
    /// Client connections open.
    pub connections: u64,
    /// Client connections accepted.
    pub connections_opened_total: u64,
    /// Client connections refused because too many were open.
    pub connections_refused_total: u64,
    /// Client connections that this node serves itself, so without those that it forwards.
    pub connections_served: u64,
    /// All that it has served.
    pub connections_served_total: u64,
    /// Bytes read from clients.
    pub received_bytes_total: u64,
    /// Bytes written to clients.
    pub sent_bytes_total: u64,
    /// Logins that succeeded.
    pub logins_succeeded_total: u64,
    /// Logins that failed.
    pub logins_failed_total: u64,
    /// How many may be open.
    pub connections_max: u64,
    /// OpenWire connections that have outlasted the handshake timeout without a login.
    pub idle_connections: u64,
    /// Those that were closed because there were too many.
    pub idle_connections_evicted_total: u64,
    /// Channels of AMQP clients, and one for each other client.
    pub channels: u64,
    /// Channels that AMQP clients have opened.
    pub channels_opened_total: u64,
    /// Open channels on which something was published.
    pub publishers: u64,
    /// Queues that exist.
    pub queues: u64,
    /// Declarations of queues, those of existing ones included.
    pub queues_declared_total: u64,
    /// Queues that were created.
    pub queues_created_total: u64,
    /// Queues that were deleted.
    pub queues_deleted_total: u64,
    /// Consumers attached.
    pub consumers: u64,
    /// Sessions that outlive their connection, with the client connected.
    pub sessions_open: u64,
    /// The same, with the client disconnected.
    pub sessions_kept: u64,
    /// Messages published by clients.
    pub messages_published_total: u64,
    /// Messages delivered to clients, those of the next three included.
    pub messages_delivered_total: u64,
    /// Those delivered to consumers that do not acknowledge them.
    pub messages_delivered_settled_total: u64,
    /// Those fetched without a consumer, to be acknowledged.
    pub messages_fetched_total: u64,
    /// Those fetched without a consumer or an acknowledgement.
    pub messages_fetched_settled_total: u64,
    /// Deliveries acknowledged by clients.
    pub messages_acknowledged_total: u64,
    /// Deliveries of messages that may have been delivered before.
    pub messages_redelivered_total: u64,
    /// Messages published that were routed to no queue.
    pub messages_unroutable_total: u64,
    /// Those that went back to their publishers.
    pub messages_returned_total: u64,
    /// Messages published on AMQP channels with publisher confirms.
    pub messages_to_confirm_total: u64,
    /// Those that were confirmed.
    pub messages_confirmed_total: u64,
    /// Those whose publishers wait for the confirm.
    pub messages_unconfirmed: u64,
    /// Requests of AMQP clients for a message that found the queue empty.
    pub fetches_empty_total: u64,
    /// Messages that expired.
    pub messages_expired_total: u64,
    /// Messages moved to a dead-letter exchange.
    pub messages_dead_lettered_total: u64,
    /// Messages rejected, expired or over a limit, and dropped because there was no dead-letter
    /// exchange.
    pub messages_dropped_total: u64,
    /// All messages that were neither delivered nor dead-lettered, by reason.
    pub messages_discarded_total: isthmus_model::Discards,
    /// Messages in queues that wait for a consumer, and those in streams.
    pub messages_ready: u64,
    /// Their size in bytes.
    pub messages_ready_bytes: u64,
    /// Messages delivered and not yet acknowledged.
    pub messages_unacked: u64,
    /// Messages that wait for a delay or a retry, and dead letters that their queue holds.
    pub messages_delayed: u64,
    /// Messages that streams keep.
    pub stream_messages: u64,
    /// Their size in bytes.
    pub stream_bytes: u64,
    /// Messages that retention has removed from streams.
    pub stream_trimmed_total: u64,
    /// Those that a consumer had not read, counted for each consumer.
    pub stream_missed_total: u64,
    /// Scheduled messages.
    pub scheduled_messages: u64,
    /// Messages that the broker has given up on, and keeps for an operator.
    pub parked_messages: u64,
    /// Retained messages.
    pub retained_messages: u64,
    /// Approximate memory used by them, in bytes.
    pub retained_bytes: u64,
    /// Whether a restore has paused bridges and outgoing deliveries.
    pub is_paused_after_restore: bool,
    /// The offsets of the clocks and of log time.
    pub clocks: isthmus_broker::ClockStatus,
    /// Disk space used by the log, in bytes.
    pub log_bytes: u64,
    /// Entries appended to the log.
    pub log_appends_total: u64,
    /// Syncs of the log to disk.
    pub log_syncs_total: u64,
    /// The longest time for which a request of the management API has held up all messages.
    pub management_hold_max: Duration,
    /// How long the turns took in which the broker works on queues, in seconds.
    pub turn_times: Histogram,
    /// How long any publisher was held, by cause.
    pub publishers_held: Vec<(&'static str, Duration)>,
    /// How long syncs took, in seconds.
    pub sync_times: Histogram,
    /// How long deleting, renaming and preallocating files took, in seconds.
    pub housekeeping_times: Histogram,
    /// How long commits took, in seconds.
    pub commit_times: Histogram,
    /// The age of the oldest disk operation that has not returned.
    pub disk_pending: Duration,
    /// The alarms that block publishers, and the measurements behind them.
    pub alarms: Alarms,
    /// The cluster, if the node is one of a cluster.
    pub cluster: Option<Cluster>,
    /// When certificates and revocation lists expire.
    pub expiries: Vec<Expiry>,
    /// Spans for OpenTelemetry, if messages are traced.
    pub traces: Option<Traces>,
    /// The export to CloudWatch, if it is on.
    pub cloudwatch: Option<CloudWatchExport>,
    /// Traffic by protocol.
    pub protocols: Vec<crate::ProtocolTraffic>,
    /// What endpoints of other services count.
    pub counts: Vec<Count>,
}

/// Spans for OpenTelemetry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traces {
    /// Spans that the collector has taken.
    pub spans_sent_total: u64,
    /// Spans that it has not taken, or that were too many to wait for it.
    pub spans_dropped_total: u64,
    /// Messages that were not looked at, because too many came at once.
    pub messages_skipped_total: u64,
}

/// The export of queue metrics to CloudWatch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CloudWatchExport {
    /// Data points that CloudWatch has accepted.
    pub data_points_total: u64,
    /// Exports that failed.
    pub failures_total: u64,
    /// Why metrics are missing at present, if any are.
    pub problem: Option<String>,
}

/// A count since the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Count {
    /// Its name, with `isthmus_` before it and `_total` behind it.
    pub name: &'static str,
    /// What is counted.
    pub help: &'static str,
    /// The label `reason`. Counts with the same name must be neighbours.
    pub reason: Option<&'static str>,
    /// How many there were.
    pub total: u64,
}

/// What a node and its cluster are called.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) node: String,
    pub(crate) cluster: String,
    pub(crate) cluster_id: String,
}

/// Durations or sizes, counted in groups.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Histogram {
    /// All of them together.
    pub sum: f64,
    /// The upper bound of each group, the last being [`f64::MAX`], and how many are in it.
    pub groups: Vec<(f64, u64)>,
}

/// A cluster as one of its nodes sees it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Cluster {
    /// Whether the node leads.
    pub is_leader: bool,
    /// Whether it is a voter that reaches no majority of the voters.
    pub is_isolated: bool,
    /// The consensus term.
    pub term: u64,
    /// The last entry of the node's log.
    pub last_entry: u64,
    /// The last entry that it knows to be committed.
    pub committed_entry: u64,
    /// Members that vote.
    pub voters: u64,
    /// Voters in contact with the leader, itself included; 0 on other nodes.
    pub voters_heard: u64,
    /// The tunnels that carry forwarded clients.
    pub forwarding: ForwardingStats,
    /// On the leader: how many entries each member is behind, by member id.
    pub lags: Vec<(u64, u64)>,
    /// Whether this node has damaged data.
    pub is_damaged: bool,
    /// How often it has repaired its data.
    pub repairs: u64,
    /// The format of the data.
    pub format: u64,
    /// Members that keep a later format from beginning.
    pub members_without_newest_format: u64,
    /// On the leader: the disaster-recovery replicas.
    pub replicas: Vec<ReplicaState>,
    /// Whether this node is a replica.
    pub is_replica: bool,
    /// On a replica: how long ago a leader last reached it.
    pub leader_silent: Option<Duration>,
    /// Whether the cluster is drained for a switchover.
    pub is_drained: bool,
    /// Whether a promoted or recovered node has replaced the cluster.
    pub is_fenced: bool,
    /// Running nodes of the cluster that this one has replaced.
    pub fenced_nodes: u64,
}

/// A disaster-recovery replica as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ReplicaState {
    /// Its node number.
    pub node: u16,
    /// Whether it responds.
    pub is_up: bool,
    /// How far it is behind, if that is known.
    pub lag: Option<isthmus_broker::cluster::member::Lag>,
}

/// The alarms that block publishers, and the measurements behind them.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Alarms {
    /// Resident memory is above its limit.
    pub memory: bool,
    /// Free disk space is below its limit.
    pub disk: bool,
    /// How many other nodes block publishers with their disk alarms.
    pub blocking_nodes: u64,
    /// What is left of the disk reserve, in bytes.
    pub disk_reserve_bytes: u64,
    /// The limit of resident memory, in bytes, if there is one.
    pub memory_limit_bytes: Option<u64>,
    /// The limit of free disk space, in bytes; 0 if there is none.
    pub disk_free_limit_bytes: u64,
    /// Bytes free on the file system of the data directory, if the system says.
    pub disk_free_bytes: Option<u64>,
    /// The size of that file system, in bytes.
    pub disk_size_bytes: Option<u64>,
}

/// Gathers the statistics and writes them, for all requests of a second together.
#[derive(Clone, Debug)]
pub(crate) struct Scrapes {
    status: Arc<Status>,
    metrics: Arc<dyn Metrics>,
    /// The latest statistics and their time. Locked while statistics are gathered.
    latest: Arc<Mutex<Latest>>,
}

type Latest = Option<(Instant, Arc<Gathered>)>;

/// The statistics of one moment.
#[derive(Debug)]
struct Gathered {
    snapshot: Snapshot,
    usage: ProcessUsage,
}

impl Scrapes {
    pub(crate) fn new(status: Arc<Status>, metrics: Arc<dyn Metrics>) -> Scrapes {
        Scrapes { status, metrics, latest: Arc::default() }
    }

    /// Writes the node's metrics under Isthmus's names.
    pub(crate) async fn write_own(&self, page: &mut Page) -> Result<(), ApiError> {
        let Gathered { snapshot, usage } = &*self.gather().await?;
        own::write(page, snapshot, usage, &self.status);
        Ok(())
    }

    /// Writes the node's metrics and the totals of all queues under RabbitMQ's names.
    pub(crate) async fn write_aggregated(
        &self,
        page: &mut Page,
        identity: &Identity,
    ) -> Result<(), ApiError> {
        let Gathered { snapshot, usage } = &*self.gather().await?;
        write_identity(page, identity, self.status.version(), "aggregated");
        rabbitmq::write(page, snapshot, usage, &self.status);
        rabbitmq::queue_totals(page, snapshot);
        Ok(())
    }

    async fn gather(&self) -> Result<Arc<Gathered>, ApiError> {
        let mut latest = Arc::clone(&self.latest).lock_owned().await;
        if let Some((at, gathered)) = &*latest
            && at.elapsed() < SHARED
        {
            return Ok(Arc::clone(gathered));
        }
        let metrics = Arc::clone(&self.metrics);
        // Blocks: it reads files and asks the broker. The lock moves into the task, because a client
        // that disconnects cancels this function but not the task.
        let gathering = tokio::task::spawn_blocking(move || {
            let gathered =
                Arc::new(Gathered { snapshot: metrics.snapshot(), usage: ProcessUsage::read() });
            *latest = Some((Instant::now(), Arc::clone(&gathered)));
            gathered
        });
        gathering.await.map_err(|_| ApiError::Failed("cannot gather the metrics".to_owned()))
    }
}
