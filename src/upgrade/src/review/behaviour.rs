//! What changes for a broker that ran without a flag, and what its operator should do.

use super::Review;
use crate::Flag;

impl Review<'_> {
    /// Each change of behaviour for this data, in the order of their subjects.
    pub fn behaviour_changes(self) -> Vec<&'static str> {
        let disabled = Flag::ALL.iter().filter(|flag| self.was_disabled(**flag));
        let mut all = Vec::from_iter(disabled.flat_map(|flag| changes(*flag)).copied());
        all.sort_unstable();
        all
    }
}

fn changes(flag: Flag) -> &'static [&'static str] {
    match flag {
        Flag::AwsSemantics => &[
            "Lambda: a new consumer without a limit retries until a message expires, instead of ten \
             times, and a remote SQS queue's redrive policy applies. To limit the attempts, set \
             dest-max-receive-count.",
            "SQS: redriven messages get a new ID and timestamp. The queues of subscriptions are not \
             listed. Kinesis shards are neither listed nor accepted; use Kinesis for them.",
        ],
        Flag::BridgeBufferMarks => {
            &["Policies: catch-all policies apply to an application's queue that only resembles a \
             bridge's buffer."]
        }
        Flag::BridgeEnvelopes => &[
            "Bridges: SQS consumers behind a bridge receive the SNS envelope. For the raw message, \
             set RawMessageDelivery on the subscription.",
        ],
        Flag::BridgePassthrough => &[
            "Bridges: messages to AWS keep the sender's deduplication ID, and all SNS attributes \
             instead of ten.",
        ],
        Flag::ClientDefaults => &[
            "AMQP 0-9-1: a consumer timeout closes the channel instead of cancelling the consumer.",
            "Access: consumers are disconnected when LDAP no longer accepts their user or password. \
             If you rotate passwords, use an LDAP service account.",
            "Backups: a manual backup inside the data directory is refused.",
            "MQTT: a client whose subscription was refused gets it once it is allowed, or is \
             disconnected if it is shared.",
            "MQTT: all MQTT 3 clients get at most 20 unfinished QoS 2 deliveries. For more \
             throughput, use MQTT 5.",
            "Policies: when a raised or removed message-ttl is lowered again, queued messages \
             return to the TTL that they arrived with.",
            "Queues: a higher x-priority takes over as a quorum queue's single active consumer.",
            "SNS: the messages of a subscriber that was deleted or lost its permission are kept. \
             Delete abandoned subscriptions.",
        ],
        Flag::ExchangeSubscriptions => {
            &["Access: STOMP, AMQP 1.0 and JMS subscribers of exchanges other than amq.topic need \
             configure, write and read permissions on their queue. Grant them first."]
        }
        Flag::FirehoseWithoutS3 => {
            &["Firehose: users can create destinations that need no bucket, such as public HTTP \
             endpoints, even without aws.firehose.s3_endpoint."]
        }
        Flag::FleetProtection => &[
            "Access: an expired CA admits no clients.",
            "Bridges: those from SQS dead-letter the messages of absent devices, and those from \
             amq.topic to SQS or SNS add the attribute x-isthmus-topic.",
            "Limits: each client and user gets only a share of the retained store, and of the \
             memory for sessions, subscriptions and subscribers' backlogs.",
        ],
        Flag::ForwardingPermissions => {
            &["Access: declaring a dead-letter exchange, an alternate exchange or an \
             exchange-to-exchange binding needs topic permissions for its destination."]
        }
        Flag::JmsDeadLetters => &[
            "JMS: queues move expired and rejected persistent messages to ActiveMQ.DLQ, not only \
             poison messages. Monitor that queue.",
        ],
        Flag::LinkBufferPolicies => {
            &["Policies: catch-all policies skip the buffers of links and bridges. To limit \
             federation buffers, set a policy for '^federation: '."]
        }
        Flag::LinkDiversion => &[
            "Federation: a link dead-letters the messages for a queue that stays full, instead of \
             stalling other subscribers.",
        ],
        Flag::MqttOfflineQos0 => {
            &["MQTT: offline sessions do not collect QoS 0 messages. To keep them, set \
             mqtt.queue_qos0_messages."]
        }
        Flag::NonDurableExchanges => {
            &["Exchanges: new non-durable exchanges survive restarts and failovers."]
        }
        Flag::OauthRoutingKeys => &[
            "Access: an OAuth 2.0 scope without a routing key grants no topics instead of all. At \
             the provider, change read:*/* to read:*/*/*, and write likewise.",
        ],
        Flag::PipelineDefaults => &[
            "Bridges: those to this broker merge shards by arrival time.",
            "Firehose: puts are throttled at a backlog of 1 GiB. If an outage of a destination \
             would produce more, raise aws.firehose.backlog_bytes.",
            "Queries: windows wait for a paused query that feeds them, and removing a statement can \
             need a confirmation. Delete paused queries that you no longer need.",
        ],
        Flag::PolicyPermissions => {
            &["Access: policymakers need permissions to dead-letter, limit, redirect or federate \
             messages."]
        }
        Flag::PolicyQueueTypes => {
            &["Policies: a policy skips queue types that do not support one of its keys, such as \
             delivery-limit or ha-mode. Check those that your tools set again."]
        }
        Flag::PolicyTtlBacklog => &[
            "Policies: a shorter message-ttl applies only to new messages, instead of expiring the \
             backlog.",
        ],
        Flag::PrivateSubscriptions => &[
            "Access: only its owner and the management API can consume from, purge or delete a JMS \
             subscription with a client ID.",
        ],
        Flag::ProxyVariables => &[
            "Outgoing connections: they follow the proxy environment variables. Bridges also follow \
             AWS_ENDPOINT_URL and the FIPS and dual-stack settings, including those in AWS profiles.",
        ],
        Flag::QueueTrash => &[
            "Queues: those that are purged or deleted through the management API keep their stored \
             messages for trash.retention. To prevent that, add permanent=true to the request.",
        ],
        Flag::QuorumPriorities => &["Queues: quorum queues treat priorities 0 to 4 alike."],
        Flag::RabbitmqSemantics => &[
            "Management API: classic queues and exchanges are not durable if \"durable\" is \
             omitted. Add \"durable\": true to such requests.",
            "Queues: quorum queues ignore a consumer's exclusive flag; use \
             x-single-active-consumer. Without a delivery limit, they requeue nacked messages at \
             the back.",
        ],
        Flag::ReservedUserNames => {
            &["Access: a deleted user's name is reserved while it has persistent sessions, JMS \
             subscriptions or XA transactions. Scripts that re-create a user need --adopt."]
        }
        Flag::ShardEnd => &["Streams: a consumer is cancelled at the end of a closed shard."],
        Flag::SignedEnvelopes => &[
            "SNS: envelopes for queues are signed, which costs about 1 ms of CPU per publish. To \
             avoid that, set aws.sns.sign_for_queues = false.",
        ],
        Flag::SqlSemantics => &[
            "Queries: all use Flink's semantics. An import needs a confirmation before it discards \
             a query's state or backlog.",
        ],
        Flag::SqsQueueSettings => {
            &["SQS: DelaySeconds and MaximumMessageSize also apply to other protocols."]
        }
        Flag::StreamArguments => &[
            "Streams: JMS names such as events;offset=first and MQTT $replay/ filters read streams. \
             Other queues reject consumers with stream arguments.",
        ],
        Flag::StreamChunkFilters => {
            &["Streams: stream protocol consumers with a filter also receive some non-matching \
             messages, and must drop them."]
        }
        Flag::StreamPolicyRetention => {
            &["Streams: a policy overrides a stream's retention arguments, even if it keeps more."]
        }
        Flag::StrictListeners => &[
            "Listeners: the broker does not start if a port in the configuration is in use, even \
             the default one of aws or awss. Set unused listeners to \"off\".",
        ],
        Flag::TransientStorage => {
            &["Queues: durable queues write transient messages to disk in a large backlog, at a \
             planned leader change, and always with ha-mode. To prevent that, set the policy key \
             transient-messages to memory."]
        }
        Flag::TypedSelectors => {
            &["Selectors: the string \"5\" from an OpenWire or AMQP sender no longer matches \
             code = 5. Send a number, or compare with '5'."]
        }
        Flag::VirtualTopicQueues => &[
            "JMS: a virtual topic's queue collects messages from its creation, instead of from its \
             first consumer.",
        ],
        Flag::VirtualTopicWildcards => &[
            "JMS: wildcard consumers collect the topics of virtual-topic-prefix policies. They need \
             permission to create a queue with the wildcard name.",
        ],
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::ledger;
    use super::*;

    #[test]
    fn only_disabled_flags_change_anything() {
        let ledger = ledger(&[Flag::ShardEnd], Vec::new());
        let listed = Review::of(&ledger).expect("old data").behaviour_changes();
        assert_eq!(listed, changes(Flag::ShardEnd));
    }
}
