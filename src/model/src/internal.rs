//! Classifies the queues that protocols and services create for their own use.

use std::sync::Arc;

use crate::federation::{FEDERATION, MESH, purpose};
use crate::{Action, JMS_SUBSCRIPTION_PREFIX, Lifetime, QueueDef, REPLY_QUEUE_PREFIX, Value};

/// The prefix of the queues of an MQTT client's subscriptions.
pub const MQTT_SESSION_PREFIX: &str = "mqtt-subscription-";

/// The suffix of the one for its QoS 1 and 2 subscriptions with No Local.
pub const MQTT_NO_LOCAL_SUFFIX: &str = "qos1.nolocal";

/// The ID of the MQTT client whose subscriptions the queue `name` holds.
pub fn mqtt_client_of(name: &str) -> Option<&str> {
    let rest = name.strip_prefix(MQTT_SESSION_PREFIX)?;
    let rest = rest.strip_suffix(".nolocal").unwrap_or(rest);
    rest.strip_suffix("qos0").or_else(|| rest.strip_suffix("qos1"))
}

/// The prefix of the queues of shared MQTT subscriptions.
pub const MQTT_SHARED_PREFIX: &str = "mqtt-shared-";

/// The prefix of the queues of STOMP subscriptions.
pub const STOMP_SUBSCRIPTION_PREFIX: &str = "stomp-subscription-";

/// The prefix of the names that the broker generates.
pub const GENERATED_PREFIX: &str = "amq.gen-";

/// The prefixes of all queues that hold a topic subscription.
pub const SUBSCRIPTION_PREFIXES: &[&str] =
    &[JMS_SUBSCRIPTION_PREFIX, STOMP_SUBSCRIPTION_PREFIX, MQTT_SHARED_PREFIX, MQTT_SESSION_PREFIX];

/// The prefix of the queues that SNS keeps for itself. Users cannot use them, and neither policies nor
/// the limit on queues apply to them.
pub const SERVICE_QUEUE_PREFIX: &str = "amq.sns.";

/// The prefix of those among them that hold push notifications and SMS.
pub const SNS_MOBILE_PREFIX: &str = "amq.sns.mobile.";

/// As [`SERVICE_QUEUE_PREFIX`], for the streams of services: the buffers of Firehose, the archives of
/// SNS and the state of SQL queries. The default exchange does not route to them.
pub const SERVICE_STREAM_PREFIX: &str = "amq.stream.";

/// The prefix of the queues in which redriven dead letters wait for a bridge that cannot return them
/// to its source. Users cannot use them, and the default exchange does not route to them.
pub const BRIDGE_RETRY_PREFIX: &str = "amq.bridge.";

/// The prefix of the queues that keep the messages of a purged or deleted queue. They are not listed,
/// users cannot use them, and nothing routes to them.
pub const TRASH_PREFIX: &str = "amq.trash.";

/// The prefix of the queue in which the broker parks the messages of another queue that it has given up
/// on. It has that queue's permissions, and nothing routes to it.
pub const PARKED_PREFIX: &str = "amq.parked.";

/// The header that says why the broker has parked or dead-lettered a message.
pub const ERROR_HEADER: &str = "x-isthmus-error";

/// The service streams of SQL queries. They record the [publisher](crate::publisher) of a message.
pub const QUERY_STREAM_PREFIX: &str = "amq.stream.query.";

/// The streams that buffer a query's topics and exchanges. Only what the query has read is removed.
pub const QUERY_INPUT_PREFIX: &str = "amq.stream.query.input.";

/// The prefix of the stored offset with which a query holds back the buffer of a delivery stream.
pub const QUERY_OFFSET_PREFIX: &str = "query:";

/// The field of a progress with the streams and super streams whose retention is suspended.
pub const KEPT_STREAMS: &str = "kept-streams";

/// The prefix of the queues and exchanges that mesh links declare.
pub const MESH_PREFIX: &str = "mesh: ";

/// The same for the links of policies, and for RabbitMQ's.
pub const FEDERATION_PREFIX: &str = "federation: ";

/// The queue for messages that would otherwise be lost because they have crossed a link.
pub const LINK_DEAD_LETTERS: &str = "federation.dead-letters";

/// The argument that marks a stream which a service has created for its users.
pub const CREATED_FOR: &str = "x-created-for";

/// Its value for the rejected records of a query.
pub const FOR_QUERY: &str = "query";

/// The argument with which a bridge marks its buffer. It is false on a stream whose size a user chose.
pub const BRIDGE_BUFFER: &str = "x-isthmus-bridge-buffer";

/// The default size of such a buffer.
pub const BRIDGE_BUFFER_BYTES: i64 = 1 << 30;

/// What an internal queue is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Internal {
    /// The subscriptions of an MQTT client.
    MqttSession,
    /// A shared MQTT subscription.
    MqttShared,
    /// A STOMP subscription.
    StompSubscription,
    /// A JMS subscription.
    JmsSubscription,
    /// A reply queue, or one with a generated name.
    Temporary,
    /// An outbox or capture queue of SNS.
    Sns,
    /// A stream of Firehose, SNS or a SQL query.
    ServiceStream,
    /// The buffer of a bridge that reads from an exchange, or the retry queue of a bridge.
    Bridge,
    /// The buffer of a downstream broker's exchange link.
    Federation,
    /// A buffer or reply proxy for another mesh member.
    Mesh,
    /// The default dead-letter queue of a bridge, or [`LINK_DEAD_LETTERS`].
    DeadLetters,
    /// The parked messages of another queue.
    Parked,
}

const BY_PREFIX: [(&str, Internal); 10] = [
    (MQTT_SESSION_PREFIX, Internal::MqttSession),
    (MQTT_SHARED_PREFIX, Internal::MqttShared),
    (STOMP_SUBSCRIPTION_PREFIX, Internal::StompSubscription),
    (JMS_SUBSCRIPTION_PREFIX, Internal::JmsSubscription),
    (SERVICE_QUEUE_PREFIX, Internal::Sns),
    (SERVICE_STREAM_PREFIX, Internal::ServiceStream),
    (BRIDGE_RETRY_PREFIX, Internal::Bridge),
    (PARKED_PREFIX, Internal::Parked),
    (REPLY_QUEUE_PREFIX, Internal::Temporary),
    (GENERATED_PREFIX, Internal::Temporary),
];

impl Internal {
    /// The classes that the name alone determines: subscriptions, temporary and service queues.
    pub fn of_name(name: &str) -> Option<Internal> {
        BY_PREFIX.iter().find(|(prefix, _)| name.starts_with(prefix)).map(|(_, class)| *class)
    }

    /// Whether it holds a topic subscription of any protocol.
    pub fn is_subscription(self) -> bool {
        self.is_jms_subscription() || self.is_mqtt()
    }

    /// Whether it holds MQTT subscriptions.
    pub fn is_mqtt(self) -> bool {
        matches!(self, Internal::MqttSession | Internal::MqttShared)
    }

    /// Whether it is a subscription with JMS semantics, which STOMP's have too.
    pub fn is_jms_subscription(self) -> bool {
        matches!(self, Internal::JmsSubscription | Internal::StompSubscription)
    }

    /// `None` for an application's queue. Only the `amq.` names are reserved: any client with the
    /// permission can declare a queue of another class.
    pub fn of(def: &QueueDef) -> Option<Internal> {
        let name = &*def.name;
        if let Some(class) = Internal::of_name(name) {
            return Some(class);
        }
        let is_of_bridge = name.starts_with("bridge.");
        if name == LINK_DEAD_LETTERS || is_of_bridge && name.ends_with(".dead-letters") {
            return Some(Internal::DeadLetters);
        }
        if is_of_bridge && is_declared_by_bridge(def) {
            return Some(Internal::Bridge);
        }
        match purpose(&def.arguments)? {
            FEDERATION => Some(Internal::Federation),
            MESH => Some(Internal::Mesh),
            _ => None,
        }
    }

    /// As [`Internal::of`], but a queue that could be an unmarked buffer of a bridge counts as one.
    pub fn guess(def: &QueueDef) -> Option<Internal> {
        let has = |argument: &str| def.arguments.get(argument).is_some();
        let is_similar =
            def.name.starts_with("bridge.") && has("x-max-length-bytes") && has("x-overflow");
        Internal::of(def).or(is_similar.then_some(Internal::Bridge))
    }
}

/// Releases before 0.5 did not mark buffers, so their default limits count as a mark.
fn is_declared_by_bridge(QueueDef { arguments, .. }: &QueueDef) -> bool {
    arguments.get(BRIDGE_BUFFER) == Some(&Value::Bool(true))
        || arguments.get("x-max-length-bytes").and_then(Value::as_i64) == Some(BRIDGE_BUFFER_BYTES)
            && arguments.get("x-overflow").and_then(Value::as_str) == Some("reject-publish")
}

/// The stream that buffers direct puts to the Firehose delivery stream `name`.
pub fn firehose_buffer(name: &str) -> Arc<str> {
    format!("{SERVICE_STREAM_PREFIX}firehose.{name}").into()
}

/// The two streams that take turns as its error queue.
pub fn firehose_errors(name: &str) -> [Arc<str>; 2] {
    [0, 1].map(|slot| format!("{SERVICE_STREAM_PREFIX}firehose-errors.{slot}.{name}").into())
}

/// The queue in which the messages of an SNS subscription wait.
pub fn sns_outbox(subscription_id: &str) -> String {
    format!("{SERVICE_QUEUE_PREFIX}{subscription_id}")
}

/// The queue in which a FIFO topic orders its messages.
pub fn sns_intake(topic_id: &str) -> String {
    format!("{SERVICE_QUEUE_PREFIX}fifo.{topic_id}")
}

/// The stream with the archive of a FIFO topic.
pub fn sns_archive(topic_id: &str) -> String {
    format!("{SERVICE_STREAM_PREFIX}sns.{topic_id}")
}

/// The queue for the parked messages of the queue `source`.
pub fn parking_queue(source: &str) -> Arc<str> {
    format!("{PARKED_PREFIX}{source}").into()
}

/// The queue whose parked messages the queue `name` holds.
pub fn parked_from(name: &str) -> Option<&str> {
    name.strip_prefix(PARKED_PREFIX)
}

/// The name by which permissions for a queue are checked. Parked messages have those of their source,
/// but only the broker adds to them.
pub fn permission_name(queue: &str, action: Action) -> &str {
    parked_from(queue).filter(|_| action != Action::Write).unwrap_or(queue)
}

/// Whether a queue is the direct reply-to address of an AMQP 0-9-1 channel, which is no queue in
/// RabbitMQ. The temporary queues of JMS and STOMP have the same prefix, but no hex number after it.
pub fn is_direct_reply(name: &str) -> bool {
    let secret = name.strip_prefix(REPLY_QUEUE_PREFIX).and_then(|rest| rest.split_once('.'));
    secret.is_some_and(|(secret, _)| {
        secret.len() == 32 && secret.bytes().all(|b| b.is_ascii_hexdigit())
    })
}

/// Whether a queue or exchange is named as links name theirs.
pub fn is_link_name(name: &str) -> bool {
    name.starts_with(MESH_PREFIX) || name.starts_with(FEDERATION_PREFIX)
}

impl QueueDef {
    /// Its type as RabbitMQ's events and metrics name it.
    pub fn rabbitmq_type(&self) -> &'static str {
        match self.arguments.get("x-queue-type").and_then(Value::as_str) {
            _ if self.is_stream() => "rabbit_stream_queue",
            Some("quorum") => "rabbit_quorum_queue",
            _ => "rabbit_classic_queue",
        }
    }

    /// False for queues that a broad pattern matches by accident: those of links, of sessions, and streams.
    pub fn is_federable(&self) -> bool {
        let is_of_application = match Internal::of(self) {
            None | Some(Internal::Bridge) => !self.name.starts_with("amq."),
            Some(Internal::DeadLetters) => &*self.name != LINK_DEAD_LETTERS,
            Some(Internal::JmsSubscription) => {
                self.arguments.get("x-jms-shared") == Some(&Value::Bool(true)) && !self.auto_delete
            }
            Some(_) => false,
        };
        is_of_application
            && !matches!(self.lifetime, Lifetime::Exclusive(_))
            && !self.is_stream()
            && purpose(&self.arguments).is_none()
    }
}
