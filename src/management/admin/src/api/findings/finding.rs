//! A finding, and the table of their kinds.

use std::sync::Arc;
use std::time::Duration;

pub(crate) use isthmus_api::health::FindingSeverity as Severity;

/// The usual grace period: long enough for a client to reconnect.
pub(crate) const GRACE: Duration = Duration::from_secs(10);

macro_rules! kinds {
    ($($kind:ident $name:literal $severity:ident,)*) => {
        /// Findings of equal severity are listed in this order.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub(crate) enum Kind {
            $($kind,)*
        }

        impl Kind {
            pub(crate) const ALL: &[Kind] = &[$(Kind::$kind,)*];

            /// Its name in the API and in metrics.
            pub(crate) fn name(self) -> &'static str {
                match self {
                    $(Kind::$kind => $name,)*
                }
            }

            /// Its usual severity.
            pub(crate) fn severity(self) -> Severity {
                match self {
                    $(Kind::$kind => Severity::$severity,)*
                }
            }
        }
    };
}

// docs/reference/health.md explains each, and config/monitoring/alerts.yml names some.
kinds! {
    MemoryAlarm "memory_alarm" Urgent,
    DiskAlarm "disk_alarm" Urgent,
    PausedAfterRestore "paused_after_restore" Urgent,
    MessagesLost "messages_lost" Urgent,
    NodeAway "node_away" Urgent,
    NodeShort "node_short" Urgent,
    CommitsStalled "commits_stalled" Urgent,
    NodeNetwork "node_network" Urgent,
    NodeConnect "node_connect" Urgent,
    NodeDns "node_dns" Warning,
    SettingsDiffer "settings_differ" Warning,
    TaskFailed "task_failed" Warning,
    RepairSpace "repair_space" Warning,
    QueueMemory "queue_memory" Warning,
    StorageQuota "storage_quota" Warning,
    DiskSlow "disk_slow" Warning,
    NodeDamaged "node_damaged" Urgent,
    NodeBehind "node_behind" Warning,
    NoFaultTolerance "no_fault_tolerance" Warning,
    OldClusterRunning "old_cluster_running" Warning,
    ReplicaUnreachable "replica_unreachable" Warning,
    ReplicaBehind "replica_behind" Warning,
    ClockSkew "clock_skew" Warning,
    LogTimeOffset "log_time_offset" Warning,
    DiskFills "disk_fills" Warning,
    ConnectionLimit "connection_limit" Warning,
    FileLimit "file_limit" Warning,
    BridgeRefused "bridge_refused" Urgent,
    BridgeFailing "bridge_failing" Warning,
    FunctionFailing "function_failing" Warning,
    BridgePaused "bridge_paused" Warning,
    BridgeFallsBehind "bridge_falls_behind" Warning,
    BridgeLoop "bridge_loop" Warning,
    MigrationFailing "migration_failing" Warning,
    FederationRefused "federation_refused" Urgent,
    FederationFailing "federation_failing" Warning,
    FederationDiverting "federation_diverting" Warning,
    FederationPaused "federation_paused" Warning,
    UnknownUpstream "unknown_upstream" Warning,
    DownstreamFull "downstream_full" Warning,
    DownstreamAway "downstream_away" Warning,
    DownstreamBehind "downstream_behind" Warning,
    SnsDropped "sns_dropped" Urgent,
    SnsFailing "sns_failing" Warning,
    ProviderCredentials "provider_credentials" Urgent,
    ProviderFailing "provider_failing" Urgent,
    DeliveryOvertaken "delivery_stream_overtaken" Urgent,
    DeliveryBacklog "delivery_stream_backlog" Warning,
    DeliverySecret "delivery_stream_secret" Warning,
    DeliveryFailing "delivery_stream_failing" Warning,
    DeliveryBehind "delivery_stream_behind" Warning,
    DeliveryErrors "delivery_stream_errors" Warning,
    DeliveryRollback "delivery_stream_rollback" Warning,
    QueryMissed "query_missed" Urgent,
    QueryFailed "query_failed" Warning,
    QueryWithoutWorker "query_without_worker" Warning,
    QueryBehind "query_behind" Warning,
    QueryStalled "query_stalled" Warning,
    QueryMemory "query_memory" Warning,
    QueryRejects "query_rejects" Warning,
    KinesisThrottled "kinesis_throttled" Warning,
    KinesisConsumerBehind "kinesis_consumer_behind" Warning,
    HotShard "hot_shard" Note,
    StreamOvertaken "stream_overtaken" Urgent,
    StreamLag "stream_lag" Warning,
    StreamUnbounded "stream_without_retention" Warning,
    Parked "parked" Warning,
    JobInterrupted "job_interrupted" Warning,
    QueuePaused "queue_paused" Warning,
    Stuck "stuck" Warning,
    HungConsumer "hung_consumer" Warning,
    RedeliveryLoop "redelivery_loop" Warning,
    FallsBehind "falls_behind" Warning,
    UnmatchedSelector "unmatched_selector" Warning,
    NoConsumer "no_consumer" Warning,
    DeadLetters "dead_letters" Warning,
    DeadLettersDiscarded "dead_letters_discarded" Warning,
    Unroutable "unroutable" Warning,
    Dropped "dropped" Note,
    UnsupportedAdvisory "unsupported_advisory" Warning,
    Reconnects "reconnects" Warning,
    AuthBackend "auth_backend" Urgent,
    FailedLogins "failed_logins" Warning,
    SlowSubscriber "slow_subscriber" Warning,
    RetainedStore "retained_store" Warning,
    SessionLimit "session_limit" Warning,
    SessionConflict "session_conflict" Warning,
    MissingAck "missing_ack" Warning,
    PublishesDropped "publishes_dropped" Warning,
    SubscriptionSuspended "subscription_suspended" Warning,
    SharedStranded "shared_stranded" Warning,
    SqsRefused "sqs_refused" Warning,
    CloudWatchExport "cloudwatch_export" Warning,
    BackupOverdue "backup_overdue" Warning,
    BackupFailing "backup_failing" Warning,
    AlertsFailing "alerts_failing" Warning,
    Certificate "certificate" Warning,
    ClientCertificates "client_certificates" Warning,
    RevocationList "revocation_list" Warning,
    ReloadFailed "reload_failed" Warning,
    KeyRingLocked "key_ring_locked" Warning,
    MasterKeyMissing "master_key_missing" Urgent,
    KeyServiceUnavailable "key_service_unavailable" Warning,
    MasterKeyUnused "master_key_unused" Note,
    KeyRotationFailing "key_rotation_failing" Warning,
    EncryptionFailing "encryption_failing" Warning,
    EncryptionMixed "encryption_mixed" Warning,
    EncryptionRequested "encryption_requested" Warning,
    EncryptionInProgress "encryption_in_progress" Note,
    TestMode "test_mode" Note,
    DataNotOnVolume "data_not_on_volume" Warning,
    GuestFromElsewhere "guest_from_elsewhere" Warning,
    OnlyGuest "only_guest" Note,
}

/// A virtual host, and a name in it.
pub(crate) type Name = (Arc<str>, Arc<str>);

/// What a finding is about. This decides who may see it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum About {
    /// Something that stops the clients of every virtual host.
    Broker,
    /// A node by its name, or the leader.
    Node(Option<String>),
    /// The messages of all virtual hosts.
    Exchanges,
    Connections,
    User(&'static str),
    KeyRing,
    /// The SMS gateway, or the provider of a platform application.
    Provider(String),
    /// A virtual host, whose name is in both parts.
    Vhost(Name),
    MqttClient(Name),
    /// What a user does in one virtual host.
    UserInVhost(Name),
    Queue(Name),
    Stream(Name),
    DataStream(Name),
    DeliveryStream(Name),
    Query(Name),
    Exchange(Name),
    Bridge(Name),
    Upstream(Name),
    /// A mesh member, as the links of one virtual host see it.
    MeshMember(Name),
    Policy(Name),
    Topic(Name),
    /// A topic, and the id of one of its subscriptions.
    Subscription(Name, String),
}

/// Something that an operator should know.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Finding {
    pub(crate) kind: Kind,
    pub(crate) severity: Severity,
    pub(crate) about: About,
    /// Other objects whose pages show it.
    pub(crate) related: Vec<About>,
    pub(crate) title: String,
    pub(crate) reason: String,
    /// Follows the reason for administrators: it may name an endpoint that holds a secret.
    pub(crate) detail: Option<String>,
    pub(crate) advice: &'static str,
    /// How long the condition must hold before it is reported.
    pub(crate) grace: Duration,
}

impl Finding {
    pub(crate) fn new(
        kind: Kind,
        about: About,
        title: impl Into<String>,
        reason: impl Into<String>,
        advice: &'static str,
    ) -> Finding {
        Finding {
            kind,
            severity: kind.severity(),
            about,
            related: Vec::new(),
            title: title.into(),
            reason: reason.into(),
            detail: None,
            advice,
            grace: Duration::ZERO,
        }
    }

    pub(crate) fn after(self, grace: Duration) -> Finding {
        Finding { grace, ..self }
    }

    /// The finding with another severity, if `condition` holds.
    pub(crate) fn graded(self, severity: Severity, condition: bool) -> Finding {
        if condition { Finding { severity, ..self } } else { self }
    }
}
