//! The behaviour flags of releases 0.3 to 0.5. This release behaves as they do with all flags enabled.

use isthmus_model::{SettingKey, SettingKind};

macro_rules! flags {
    ($($flag:ident = $name:literal,)+) => {
        /// A behaviour flag.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Flag {
            $(#[doc = $name] $flag,)+
        }

        impl Flag {
            pub(crate) const ALL: &[Flag] = &[$(Flag::$flag),+];

            pub(crate) fn name(self) -> &'static str {
                [$($name),+][self as usize]
            }
        }
    };
}

flags! {
    AwsSemantics = "aws-semantics",
    BridgeBufferMarks = "bridge-buffer-marks",
    BridgeEnvelopes = "bridge-envelopes",
    BridgePassthrough = "bridge-passthrough",
    ClientDefaults = "client-defaults",
    ExchangeSubscriptions = "exchange-subscriptions",
    FirehoseWithoutS3 = "firehose-without-s3",
    FleetProtection = "fleet-protection",
    ForwardingPermissions = "forwarding-permissions",
    JmsDeadLetters = "jms-dead-letters",
    LinkBufferPolicies = "link-buffer-policies",
    LinkDiversion = "link-diversion",
    MqttOfflineQos0 = "mqtt-offline-qos0",
    NonDurableExchanges = "non-durable-exchanges",
    OauthRoutingKeys = "oauth-routing-keys",
    PipelineDefaults = "pipeline-defaults",
    PolicyPermissions = "policy-permissions",
    PolicyQueueTypes = "policy-queue-types",
    PolicyTtlBacklog = "policy-ttl-backlog",
    PrivateSubscriptions = "private-subscriptions",
    ProxyVariables = "proxy-variables",
    QueueTrash = "queue-trash",
    QuorumPriorities = "quorum-priorities",
    RabbitmqSemantics = "rabbitmq-semantics",
    ReservedUserNames = "reserved-user-names",
    ShardEnd = "shard-end",
    SignedEnvelopes = "signed-envelopes",
    SqlSemantics = "sql-semantics",
    SqsQueueSettings = "sqs-queue-settings",
    StreamArguments = "stream-arguments",
    StreamChunkFilters = "stream-chunk-filters",
    StreamPolicyRetention = "stream-policy-retention",
    StrictListeners = "strict-listeners",
    TransientStorage = "transient-storage",
    TypedSelectors = "typed-selectors",
    VirtualTopicQueues = "virtual-topic-queues",
    VirtualTopicWildcards = "virtual-topic-wildcards",
}

impl Flag {
    /// The setting that exists while the flag is enabled.
    pub(crate) fn key(self) -> SettingKey {
        SettingKey::global(SettingKind::Behaviour, self.name())
    }
}
