//! The behaviour flags of releases 0.3 to 0.5. This release behaves as they do with all flags enabled.

use isthmus_model::{SettingKey, SettingKind};

macro_rules! flags {
    ($($flag:ident = $name:literal since $release:literal,)+) => {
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

            /// The minor version of the first release that had the flag.
            pub(crate) fn release(self) -> u32 {
                [$($release),+][self as usize]
            }
        }
    };
}

flags! {
    AwsSemantics = "aws-semantics" since 5,
    BridgeBufferMarks = "bridge-buffer-marks" since 5,
    BridgeEnvelopes = "bridge-envelopes" since 3,
    BridgePassthrough = "bridge-passthrough" since 3,
    ClientDefaults = "client-defaults" since 5,
    ExchangeSubscriptions = "exchange-subscriptions" since 4,
    FirehoseWithoutS3 = "firehose-without-s3" since 4,
    FleetProtection = "fleet-protection" since 5,
    ForwardingPermissions = "forwarding-permissions" since 4,
    JmsDeadLetters = "jms-dead-letters" since 3,
    LinkBufferPolicies = "link-buffer-policies" since 4,
    LinkDiversion = "link-diversion" since 4,
    MqttOfflineQos0 = "mqtt-offline-qos0" since 4,
    NonDurableExchanges = "non-durable-exchanges" since 4,
    OauthRoutingKeys = "oauth-routing-keys" since 4,
    PipelineDefaults = "pipeline-defaults" since 5,
    PolicyPermissions = "policy-permissions" since 4,
    PolicyQueueTypes = "policy-queue-types" since 4,
    PolicyTtlBacklog = "policy-ttl-backlog" since 4,
    PrivateSubscriptions = "private-subscriptions" since 3,
    ProxyVariables = "proxy-variables" since 3,
    QueueTrash = "queue-trash" since 5,
    QuorumPriorities = "quorum-priorities" since 4,
    RabbitmqSemantics = "rabbitmq-semantics" since 5,
    ReservedUserNames = "reserved-user-names" since 4,
    ShardEnd = "shard-end" since 4,
    SignedEnvelopes = "signed-envelopes" since 3,
    SqlSemantics = "sql-semantics" since 4,
    SqsQueueSettings = "sqs-queue-settings" since 3,
    StreamArguments = "stream-arguments" since 3,
    StreamChunkFilters = "stream-chunk-filters" since 4,
    StreamPolicyRetention = "stream-policy-retention" since 4,
    StrictListeners = "strict-listeners" since 3,
    TransientStorage = "transient-storage" since 5,
    TypedSelectors = "typed-selectors" since 3,
    VirtualTopicQueues = "virtual-topic-queues" since 3,
    VirtualTopicWildcards = "virtual-topic-wildcards" since 4,
}

impl Flag {
    /// The setting that exists while the flag is enabled.
    pub(crate) fn key(self) -> SettingKey {
        SettingKey::global(SettingKind::Behaviour, self.name())
    }
}
