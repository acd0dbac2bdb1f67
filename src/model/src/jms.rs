//! ActiveMQ's conventions, which the core and the JMS protocols share.

use std::borrow::Cow;

pub use crate::advisory::TOPIC_EXCHANGE;
use crate::{Death, Encoding, EncodingId};

/// The queue for poison and expired JMS messages that no dead-letter exchange takes.
pub const DEAD_LETTER_QUEUE: &str = "ActiveMQ.DLQ";

/// The property that keeps a dead letter's expiration time, in milliseconds since 1970.
pub const ORIGINAL_EXPIRATION: &str = "originalExpiration";

/// The property that says why a message was dead-lettered.
pub const FAILURE_CAUSE: &str = "dlqDeliveryFailureCause";

/// The property of a retained message that a new subscriber gets.
pub const RETAINED: &str = "ActiveMQ.Retained";

/// The default prefetch of ActiveMQ's non-durable subscribers.
pub const TOPIC_PREFETCH: u32 = 32_767;

/// The queue argument that is true if a subscription leaves out its own connection's messages.
pub const NO_LOCAL: &str = "x-jms-no-local";

/// The name under which [`Encoding::property`](crate::Encoding::property) gives `JMSXProducerTXID`.
pub const TRANSACTION_PROPERTY: &str = "transaction_id";

/// The property with the delay before a poison message was retried, in milliseconds.
pub const REDELIVERY_DELAY: &str = "redeliveryDelay";

/// The property that counts the retries of a poison message.
pub const RETRY_COUNT: &str = "brokerRedeliveryCount";

/// The sender's login. Applications trust it, so it is never taken from another protocol's headers.
pub const USER: &str = "JMSXUserID";

/// The queue argument with the topics of a subscription.
pub const SUBSCRIBED_TOPICS: &str = "x-jms-topics";

/// The argument of the bindings that a virtual topic's queue gets from its name or its policy.
pub const VIRTUAL_TOPIC: &str = "x-virtual-topic";

/// The argument that the broker gives a consumer, or the declaration of a queue, if its user may not
/// read the queue's virtual topic.
pub const TOPIC_REFUSED: &str = "x-virtual-topic-refused";

/// JMS properties for what JMS has no header field for.
pub mod property {
    /// The content type, under ActiveMQ's name.
    pub const CONTENT_TYPE: &str = "JMS_AMQP_ContentType";
    /// The content encoding, under ActiveMQ's name.
    pub const CONTENT_ENCODING: &str = "JMS_AMQP_ContentEncoding";
    /// Another protocol's message id.
    pub const MESSAGE_ID: &str = "isthmus-message-id";
    /// A correlation id that is not text.
    pub const CORRELATION_ID: &str = "isthmus-correlation-id";
    /// Another protocol's user id.
    pub const USER_ID: &str = "isthmus-user-id";
    /// AMQP 0-9-1's application id.
    pub const APP_ID: &str = "isthmus-app-id";
}

/// The sender's login, if the broker has written or verified it.
pub fn verified_sender(id: EncodingId, encoding: &dyn Encoding, head: &[u8]) -> Option<String> {
    match id {
        EncodingId::OPENWIRE => encoding.property(head, USER),
        EncodingId::AMQP_0_9_1 | EncodingId::AMQP_1_0 => encoding.property(head, "user_id"),
        _ => None,
    }
}

/// What the policy of a queue or topic sets for a new consumer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConsumerPolicy {
    /// Replaces the client's default prefetch.
    pub prefetch: Option<u32>,
    /// Whether messages that the application has received count against the prefetch until they are
    /// settled.
    pub strict_prefetch: bool,
    /// How many messages may wait for a non-durable subscriber, beyond its prefetch.
    pub pending_max: Option<u32>,
}

/// The [`FAILURE_CAUSE`] of a dead letter whose consumer gave none.
pub fn failure_cause(death: &Death) -> String {
    format!("dead-lettered from queue '{}': {}", death.queue, death.reason.name())
}

/// A topic as a binding's key: `>` as the last word is ActiveMQ's word for any number of words.
pub fn binding_key(topic: &str) -> Cow<'_, str> {
    // Several of them at the end mean the same as one.
    match topic.trim_end_matches(".>") {
        ">" => "#".into(),
        before if before.len() < topic.len() => format!("{before}.#").into(),
        _ => topic.into(),
    }
}

/// Whether a queue's name is a pattern for ActiveMQ and Artemis: it has a word that stands for
/// others.
pub fn is_pattern(queue: &str) -> bool {
    queue.split('.').any(|word| matches!(word, "*" | ">" | "#"))
}

/// The topic whose messages come into a queue of this name, which is one of ActiveMQ's virtual
/// topics (<https://activemq.apache.org/components/classic/documentation/virtual-destinations>).
pub fn virtual_topic(queue: &str) -> Option<&str> {
    after_prefix("Consumer.*", queue).filter(|topic| topic.starts_with("VirtualTopic."))
}

/// What follows the words of `prefix` in the queue name of a virtual topic. `*` stands for any word.
pub fn after_prefix<'n>(prefix: &str, queue: &'n str) -> Option<&'n str> {
    prefix.split('.').try_fold(queue, |rest, wanted| {
        let (word, rest) = rest.split_once('.')?;
        (wanted == "*" || wanted == word).then_some(rest)
    })
}

/// Why a consumer of a JMS destination gives up on a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Failure {
    /// It was rejected, or the client's redelivery policy is exhausted.
    Poison,
    /// The client has had it before. It is dead-lettered as poison is, and never retried.
    Duplicate,
    /// AMQP 1.0's `undeliverable-here`. It is dead-lettered as poison is.
    Undeliverable {
        /// Whether the delivery counts as failed.
        delivery_failed: bool,
    },
    /// The same at one of RabbitMQ's addresses, whose clients dead-letter a message in this way.
    /// Without a dead-letter target, it stays for other consumers.
    Declined {
        /// Whether the delivery counts as failed.
        delivery_failed: bool,
    },
    /// It expired in the client's prefetch buffer.
    Expired,
}
