//! Behaviour flags: new defaults that could hurt a working deployment.
//!
//! A new data directory starts with every flag enabled. An upgraded one keeps the old behaviour until
//! an operator enables the flag. `make generate` copies the table to `docs/reference/upgrades.md`.

use crate::{SettingKey, SettingKind};

macro_rules! behaviours {
    ($($flag:ident($name:literal, $format:literal): $effect:literal $(, first $step:literal)?;)+) => {
        /// A behaviour flag.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Behaviour {
            $(#[doc = $effect] $flag,)+
        }

        impl Behaviour {
            /// Every flag.
            pub const ALL: &[Behaviour] = &[$(Behaviour::$flag),+];

            /// The name in the API, the CLI and the log. It never changes.
            pub fn name(self) -> &'static str {
                [$($name),+][self as usize]
            }

            /// The data format from which on every member of a cluster knows the flag.
            pub fn format(self) -> u32 {
                [$($format),+][self as usize]
            }

            /// What the flag does when enabled.
            pub fn description(self) -> &'static str {
                [$($effect),+][self as usize]
            }

            /// What an operator must do before enabling it, as the words that follow "First".
            pub fn preparation(self) -> Option<&'static str> {
                Some([$(concat!($($step)?)),+][self as usize]).filter(|step| !step.is_empty())
            }
        }
    };
}

behaviours! {
    AwsSemantics("aws-semantics", 6):
        "Lambda consumers without a limit retry until a message expires, instead of ten times. \
         A remote SQS queue's redrive policy applies to them. Redriven SQS messages get a new ID \
         and timestamp. SQS neither lists nor accepts Kinesis shards, and does not list the queues \
         of subscriptions.",
        first "set `dest-max-receive-count` on Lambda consumers that should give up on a message, \
         and make SQS clients that name a shard use Kinesis.";
    BridgeBufferMarks("bridge-buffer-marks", 6):
        "Catch-all policies apply to an application's queue that only resembles a bridge's \
         buffer.",
        first "exclude from catch-all policies the `bridge.` buffers that a release before 0.5 \
         created with their own `x-max-length-bytes` or `x-overflow`.";
    BridgeEnvelopes("bridge-envelopes", 4):
        "SQS consumers behind a bridge receive the SNS envelope instead of the raw message.";
    BridgePassthrough("bridge-passthrough", 4):
        "Bridges to AWS keep the sender's deduplication ID, and all SNS attributes instead of \
         ten.";
    ClientDefaults("client-defaults", 6):
        "All MQTT 3 clients get at most 20 unfinished QoS 2 deliveries, not only those that \
         announce a bridge. Mosquitto's bridges drop further messages. Consumers are disconnected \
         when LDAP no longer accepts their user or password. An MQTT client whose subscription was \
         refused gets it once it is allowed, or is disconnected if it is shared. A consumer timeout \
         closes an AMQP 0-9-1 channel instead of cancelling the consumer. When a raised or removed \
         `message-ttl` is lowered again, queued messages return to the TTL that they arrived with. \
         SNS keeps the messages of a subscriber that was deleted or lost its permission. A manual \
         backup inside the data directory is refused. Shovels, which are AMQP bridge parameters with \
         both URIs, drop messages that an exchange cannot route. A higher `x-priority` takes over as \
         a quorum queue's single active consumer.",
        first "switch MQTT subscribers that need more QoS 2 throughput to 5.0, use an LDAP service \
         account if you rotate passwords, delete abandoned SNS subscriptions, and set `unroutable` to \
         `hold` on shovels that must wait for a binding.";
    ExchangeSubscriptions("exchange-subscriptions", 5):
        "STOMP, AMQP 1.0 and JMS subscribers of exchanges other than `amq.topic` need configure, \
         write and read permissions on their queue.";
    FirehoseWithoutS3("firehose-without-s3", 5):
        "Users can create Firehose destinations that need no bucket, even without \
         `aws.firehose.s3_endpoint`.";
    FleetProtection("fleet-protection", 6):
        "An expired CA admits no clients. Each client and user gets only a share of the retained \
         store, and of the memory for sessions, subscriptions and subscribers' backlogs. Bridges \
         from SQS dead-letter the messages of absent devices, and bridges from `amq.topic` to SQS \
         or SNS add the attribute `x-isthmus-topic`.",
        first "replace the expired CAs that the `certificate` finding names.";
    ForwardingPermissions("forwarding-permissions", 5):
        "Topic permissions also apply to dead-letter exchanges, alternate exchanges and \
         exchange-to-exchange bindings.";
    JmsDeadLetters("jms-dead-letters", 4):
        "JMS queues move expired and rejected persistent messages to `ActiveMQ.DLQ`, not only \
         poison messages.";
    LinkBufferPolicies("link-buffer-policies", 5):
        "Catch-all policies skip the buffers of links and bridges, where they could discard \
         messages.",
        first "limit federation buffers with a policy for `^federation: `.";
    LinkDiversion("link-diversion", 5):
        "A link dead-letters messages for a queue that stays full, instead of stalling other \
         subscribers.";
    MqttOfflineQos0("mqtt-offline-qos0", 5):
        "Offline MQTT sessions do not collect QoS 0 messages.";
    NonDurableExchanges("non-durable-exchanges", 5):
        "New non-durable exchanges survive restarts and failovers. Existing ones are still \
         deleted by the next one.";
    OauthRoutingKeys("oauth-routing-keys", 5):
        "On new connections, a scope without a routing key grants no topics instead of all.",
        first "change `read:*/*` to `read:*/*/*`, and `write` likewise, also in \
         `auth.oidc.groups`.";
    PipelineDefaults("pipeline-defaults", 6):
        "`aws.firehose.backlog_bytes` defaults to 1 GiB instead of no limit. A query's windows wait \
         for a paused query that feeds it, and removing a statement can need a confirmation. \
         Bridges to this broker merge shards by arrival time.",
        first "raise the limit if an outage of a delivery stream's destination would produce more, \
         and delete paused queries that you no longer need.";
    PolicyPermissions("policy-permissions", 5):
        "Policymakers need permissions to dead-letter, limit, redirect or federate messages.";
    PolicyQueueTypes("policy-queue-types", 5):
        "A policy skips queue types that do not support one of its keys.",
        first "check policies with `delivery-limit` or `ha-mode`, because skipped queues also \
         lose their dead-letter exchange.";
    PolicyTtlBacklog("policy-ttl-backlog", 5):
        "A policy's shorter `message-ttl` applies only to new messages, instead of expiring the \
         backlog.";
    PrivateSubscriptions("private-subscriptions", 4):
        "Only its owner and the management API can consume from, purge or delete a JMS \
         subscription with a client ID.";
    ProxyVariables("proxy-variables", 4):
        "Outgoing connections follow the proxy environment variables. Bridges also follow \
         `AWS_ENDPOINT_URL` and the FIPS and dual-stack settings.";
    QueueTrash("queue-trash", 6):
        "Queues that are purged or deleted through the management API keep their stored messages \
         for `trash.retention`, so that an administrator can restore them.",
        first "add `permanent=true` to requests whose messages must not be kept.";
    QuorumPriorities("quorum-priorities", 5):
        "Quorum queues treat priorities 0 to 4 alike. Existing queues change at the next restart \
         or failover.";
    RabbitmqSemantics("rabbitmq-semantics", 6):
        "Quorum queues ignore a consumer's `exclusive` flag, and requeue nacked messages at the \
         back if they have no delivery limit. The management API creates non-durable classic \
         queues and exchanges if `durable` is omitted.",
        first "add `\"durable\": true` to such API requests, and replace exclusive consumers of \
         quorum queues with `x-single-active-consumer`.";
    ReservedUserNames("reserved-user-names", 5):
        "A deleted user's name is reserved while it has persistent sessions, JMS subscriptions or \
         XA transactions.";
    ShardEnd("shard-end", 5):
        "A consumer is cancelled at the end of a closed shard.";
    SignedEnvelopes("signed-envelopes", 4):
        "`aws.sns.sign_for_queues` defaults to `true`, which costs about 1 ms of CPU per publish.";
    SqlSemantics("sql-semantics", 5):
        "New queries use Flink's semantics. Imports need confirmation before they discard a \
         query's state or backlog.";
    SqsQueueSettings("sqs-queue-settings", 4):
        "`DelaySeconds` and `MaximumMessageSize` also apply to other protocols.";
    StreamArguments("stream-arguments", 4):
        "On new connections, JMS names such as `events;offset=first` and MQTT `$replay/` filters \
         read streams. Ordinary queues reject consumers with stream arguments.";
    StreamChunkFilters("stream-chunk-filters", 5):
        "Stream protocol consumers with a filter also receive some non-matching messages, and \
         must drop them.";
    StreamPolicyRetention("stream-policy-retention", 5):
        "A policy overrides a stream's retention arguments. Otherwise, the smaller value applies.";
    StrictListeners("strict-listeners", 4):
        "The broker fails to start if a configured `aws` or `awss` port is in use, even the \
         default one.";
    TransientStorage("transient-storage", 6):
        "Durable queues write transient messages to disk in a large backlog, at a planned leader \
         change, and always with `ha-mode`. Low memory first blocks the publishers of large \
         in-memory queues.",
        first "set the policy key `transient-messages` to `memory` for queues whose transient \
         messages must never be redelivered after a restart.";
    TypedSelectors("typed-selectors", 4):
        "The string `\"5\"` from an OpenWire or AMQP sender no longer matches the selector `code \
         = 5`.";
    VirtualTopicQueues("virtual-topic-queues", 4):
        "A virtual topic's queue collects messages from its creation, instead of from its first \
         consumer.";
    VirtualTopicWildcards("virtual-topic-wildcards", 5):
        "Wildcard consumers collect the topics of `virtual-topic-prefix` policies. They need \
         permission to create a queue with the wildcard name.";
}

impl Behaviour {
    /// The flag with this name.
    pub fn named(name: &str) -> Option<Behaviour> {
        Behaviour::ALL.iter().copied().find(|flag| flag.name() == name)
    }

    /// The setting that exists while the flag is enabled.
    pub fn key(self) -> SettingKey {
        SettingKey::global(SettingKind::Behaviour, self.name())
    }
}

/// A set of flags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Behaviours(u64);

const _: () = assert!(Behaviour::ALL.len() <= u64::BITS as usize);

impl Behaviours {
    /// Whether it has the flag.
    #[inline]
    pub fn contains(self, flag: Behaviour) -> bool {
        self.0 & (1 << flag as u32) != 0
    }

    /// Adds or removes the flag.
    pub fn set(&mut self, flag: Behaviour, is_enabled: bool) {
        self.0 = self.0 & !(1 << flag as u32) | u64::from(is_enabled) << flag as u32;
    }
}
