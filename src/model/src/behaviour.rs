//! Behaviour flags: new defaults that could hurt a working deployment.
//!
//! A new data directory starts with every flag enabled. An upgraded one keeps the old behaviour until
//! an operator enables the flag. `docs/guides/upgrading.md` lists them.

use crate::{SettingKey, SettingKind};

/// A behaviour flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behaviour {
    /// SQS consumers behind a bridge get the envelope of an SNS notification.
    BridgeEnvelopes,
    /// Bridges to AWS keep the deduplication id of an SQS or SNS client, and all its attributes.
    BridgePassthrough,
    /// A subscriber of `/exchange/NAME` needs permissions on its temporary queue, as in RabbitMQ.
    ExchangeSubscriptions,
    /// An empty `aws.firehose.s3_endpoint` does not turn Firehose off.
    FirehoseWithoutS3,
    /// Topic permissions also apply to dead-letter exchanges, alternates and exchange bindings.
    ForwardingPermissions,
    /// JMS queues dead-letter what ActiveMQ dead-letters.
    JmsDeadLetters,
    /// Catch-all policies skip the queues of federation links and bridges.
    LinkBufferPolicies,
    /// An exchange link dead-letters the copies for a full queue that stalls other subscribers.
    LinkDiversion,
    /// Offline MQTT sessions collect no QoS 0 messages.
    MqttOfflineQos0,
    /// Non-durable exchanges survive restarts and failovers, as in RabbitMQ 4.2.
    NonDurableExchanges,
    /// An OAuth 2.0 scope without a routing key grants no key at topic exchanges, as in RabbitMQ.
    OauthRoutingKeys,
    /// The author of a policy that redirects messages needs permissions on both ends.
    PolicyPermissions,
    /// A policy skips the queues whose type does not support one of its keys, as in RabbitMQ.
    PolicyQueueTypes,
    /// A policy that shortens a queue's TTL applies it only to new messages, as in RabbitMQ.
    PolicyTtlBacklog,
    /// Only its owner may use the queue of a JMS subscription with a client id.
    PrivateSubscriptions,
    /// Requests to AWS follow the environment's proxy and endpoint variables.
    ProxyVariables,
    /// Quorum queues treat the priorities 0 to 4 alike, as in RabbitMQ.
    QuorumPriorities,
    /// A deleted user's name cannot be reused while it owns something that holds messages.
    ReservedUserNames,
    /// A consumer that has read all of a closed shard is cancelled.
    ShardEnd,
    /// SNS signs the envelopes that queues get.
    SignedEnvelopes,
    /// New SQL queries compute as Flink does, and their watermarks never pass the arrival time.
    SqlSemantics,
    /// A queue's `DelaySeconds` and `MaximumMessageSize` apply to the publishers of every protocol.
    SqsQueueSettings,
    /// Ordinary queues refuse the consumer arguments of streams, and names can carry them.
    StreamArguments,
    /// Filters of the stream protocol select chunks, as in RabbitMQ.
    StreamChunkFilters,
    /// A policy's retention overrides a stream's arguments, as in RabbitMQ.
    StreamPolicyRetention,
    /// A listener that is configured at its default address must get its port.
    StrictListeners,
    /// Selectors compare values by their types, as ActiveMQ does.
    TypedSelectors,
    /// The queue of a virtual topic is bound when it is created, not by its first consumer.
    VirtualTopicQueues,
    /// A wildcard consumer collects the virtual topics that policies configure.
    VirtualTopicWildcards,
}

impl Behaviour {
    /// Every flag.
    pub const ALL: &[Behaviour] = &[
        Behaviour::BridgeEnvelopes,
        Behaviour::BridgePassthrough,
        Behaviour::ExchangeSubscriptions,
        Behaviour::FirehoseWithoutS3,
        Behaviour::ForwardingPermissions,
        Behaviour::JmsDeadLetters,
        Behaviour::LinkBufferPolicies,
        Behaviour::LinkDiversion,
        Behaviour::MqttOfflineQos0,
        Behaviour::NonDurableExchanges,
        Behaviour::OauthRoutingKeys,
        Behaviour::PolicyPermissions,
        Behaviour::PolicyQueueTypes,
        Behaviour::PolicyTtlBacklog,
        Behaviour::PrivateSubscriptions,
        Behaviour::ProxyVariables,
        Behaviour::QuorumPriorities,
        Behaviour::ReservedUserNames,
        Behaviour::ShardEnd,
        Behaviour::SignedEnvelopes,
        Behaviour::SqlSemantics,
        Behaviour::SqsQueueSettings,
        Behaviour::StreamArguments,
        Behaviour::StreamChunkFilters,
        Behaviour::StreamPolicyRetention,
        Behaviour::StrictListeners,
        Behaviour::TypedSelectors,
        Behaviour::VirtualTopicQueues,
        Behaviour::VirtualTopicWildcards,
    ];

    /// The name in the API, the CLI and the log. It never changes.
    pub fn name(self) -> &'static str {
        match self {
            Behaviour::BridgeEnvelopes => "bridge-envelopes",
            Behaviour::BridgePassthrough => "bridge-passthrough",
            Behaviour::ExchangeSubscriptions => "exchange-subscriptions",
            Behaviour::FirehoseWithoutS3 => "firehose-without-s3",
            Behaviour::ForwardingPermissions => "forwarding-permissions",
            Behaviour::JmsDeadLetters => "jms-dead-letters",
            Behaviour::LinkBufferPolicies => "link-buffer-policies",
            Behaviour::LinkDiversion => "link-diversion",
            Behaviour::MqttOfflineQos0 => "mqtt-offline-qos0",
            Behaviour::NonDurableExchanges => "non-durable-exchanges",
            Behaviour::OauthRoutingKeys => "oauth-routing-keys",
            Behaviour::PolicyPermissions => "policy-permissions",
            Behaviour::PolicyQueueTypes => "policy-queue-types",
            Behaviour::PolicyTtlBacklog => "policy-ttl-backlog",
            Behaviour::PrivateSubscriptions => "private-subscriptions",
            Behaviour::ProxyVariables => "proxy-variables",
            Behaviour::QuorumPriorities => "quorum-priorities",
            Behaviour::ReservedUserNames => "reserved-user-names",
            Behaviour::ShardEnd => "shard-end",
            Behaviour::SignedEnvelopes => "signed-envelopes",
            Behaviour::SqlSemantics => "sql-semantics",
            Behaviour::SqsQueueSettings => "sqs-queue-settings",
            Behaviour::StreamArguments => "stream-arguments",
            Behaviour::StreamChunkFilters => "stream-chunk-filters",
            Behaviour::StreamPolicyRetention => "stream-policy-retention",
            Behaviour::StrictListeners => "strict-listeners",
            Behaviour::TypedSelectors => "typed-selectors",
            Behaviour::VirtualTopicQueues => "virtual-topic-queues",
            Behaviour::VirtualTopicWildcards => "virtual-topic-wildcards",
        }
    }

    /// What the flag does when enabled, for operators.
    pub fn description(self) -> &'static str {
        match self {
            Behaviour::BridgeEnvelopes => {
                "SQS consumers behind a bridge get the envelope of an SNS notification"
            }
            Behaviour::BridgePassthrough => {
                "Bridges to AWS keep the sender's deduplication id, and more than ten attributes of an SNS client"
            }
            Behaviour::ExchangeSubscriptions => {
                "A subscriber of /exchange/NAME needs permissions on its temporary queue, as in RabbitMQ"
            }
            Behaviour::FirehoseWithoutS3 => {
                "Users can create Firehose destinations that need no bucket while aws.firehose.s3_endpoint is empty"
            }
            Behaviour::ForwardingPermissions => {
                "Topic permissions also apply to dead-letter exchanges, alternate exchanges and exchange-to-exchange bindings"
            }
            Behaviour::JmsDeadLetters => {
                "JMS queues move expired and rejected persistent messages to ActiveMQ.DLQ"
            }
            Behaviour::LinkBufferPolicies => {
                "Catch-all policies skip the buffers and dead-letter queues of federation links and bridges"
            }
            Behaviour::LinkDiversion => {
                "Federation and mesh links dead-letter the copies for a full queue that stalls other subscribers"
            }
            Behaviour::MqttOfflineQos0 => {
                "Offline MQTT sessions collect no QoS 0 messages, unless mqtt.queue_qos0_messages is true"
            }
            Behaviour::NonDurableExchanges => {
                "New non-durable exchanges and their bindings survive restarts and failovers, as in RabbitMQ 4.2"
            }
            Behaviour::OauthRoutingKeys => {
                "An OAuth 2.0 scope without a routing key grants no key at topic exchanges, as in RabbitMQ"
            }
            Behaviour::PolicyPermissions => {
                "Policymakers need read and write permissions for dead-letter, alternate-exchange and federation policies"
            }
            Behaviour::PolicyQueueTypes => {
                "A policy skips the queues whose type does not support one of its keys, as in RabbitMQ"
            }
            Behaviour::PolicyTtlBacklog => {
                "A policy that shortens a queue's TTL applies it only to new messages, as in RabbitMQ"
            }
            Behaviour::PrivateSubscriptions => {
                "Other users cannot consume from, purge or delete a JMS subscription with a client id"
            }
            Behaviour::ProxyVariables => {
                "Requests to AWS follow HTTPS_PROXY, HTTP_PROXY and NO_PROXY, and bridges follow AWS's endpoint variables"
            }
            Behaviour::QuorumPriorities => {
                "Quorum queues treat the priorities 0 to 4 alike, as in RabbitMQ"
            }
            Behaviour::ReservedUserNames => {
                "A deleted user's name is reserved while it has persistent sessions, JMS subscriptions or XA transactions"
            }
            Behaviour::ShardEnd => {
                "A consumer that has read all of a closed Kinesis shard is notified and cancelled"
            }
            Behaviour::SignedEnvelopes => {
                "SNS signs the envelopes that queues get, unless aws.sns.sign_for_queues is false"
            }
            Behaviour::SqlSemantics => {
                "New SQL queries compute as Flink does, and their watermarks never pass the arrival time"
            }
            Behaviour::SqsQueueSettings => {
                "A queue's DelaySeconds and MaximumMessageSize also apply to AMQP, MQTT, STOMP and JMS publishers"
            }
            Behaviour::StreamArguments => {
                "JMS queue names with ;offset= and MQTT filters with $replay/ read streams, and other queues refuse x-stream-offset"
            }
            Behaviour::StreamChunkFilters => {
                "Filters of the stream protocol select chunks, and clients drop the other messages, as in RabbitMQ"
            }
            Behaviour::StreamPolicyRetention => {
                "A policy's max-age and max-length-bytes override a stream's arguments, as in RabbitMQ"
            }
            Behaviour::StrictListeners => {
                "The broker does not start if the port of a configured aws or awss listener is in use"
            }
            Behaviour::TypedSelectors => {
                "Selectors compare as in ActiveMQ: a string property of a JMS or AMQP sender is not a number"
            }
            Behaviour::VirtualTopicQueues => {
                "A queue Consumer.X.VirtualTopic.T collects its topic from its creation"
            }
            Behaviour::VirtualTopicWildcards => {
                "A consumer of a wildcard queue such as Consumer.X.shop.> gets the matching topics of virtual-topic-prefix policies"
            }
        }
    }

    /// The data format from which on every member of a cluster knows the flag.
    pub fn format(self) -> u32 {
        match self {
            Behaviour::ExchangeSubscriptions
            | Behaviour::FirehoseWithoutS3
            | Behaviour::ForwardingPermissions
            | Behaviour::LinkBufferPolicies
            | Behaviour::LinkDiversion
            | Behaviour::MqttOfflineQos0
            | Behaviour::NonDurableExchanges
            | Behaviour::OauthRoutingKeys
            | Behaviour::PolicyPermissions
            | Behaviour::PolicyQueueTypes
            | Behaviour::PolicyTtlBacklog
            | Behaviour::QuorumPriorities
            | Behaviour::ReservedUserNames
            | Behaviour::ShardEnd
            | Behaviour::SqlSemantics
            | Behaviour::StreamChunkFilters
            | Behaviour::StreamPolicyRetention
            | Behaviour::VirtualTopicWildcards => 5,
            _ => 4,
        }
    }

    /// The flag with this name.
    pub fn named(name: &str) -> Option<Behaviour> {
        Behaviour::ALL.iter().copied().find(|flag| flag.name() == name)
    }

    /// The setting that exists while the flag is enabled.
    pub fn key(self) -> SettingKey {
        SettingKey::global(SettingKind::Behaviour, self.name())
    }
}
