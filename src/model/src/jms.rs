//! ActiveMQ's conventions that the core and the JMS protocols share.

/// The queue for poison and expired JMS messages that no dead-letter exchange takes.
pub const DEAD_LETTER_QUEUE: &str = "ActiveMQ.DLQ";

/// The property that keeps a dead letter's expiration time, in milliseconds since 1970.
pub const ORIGINAL_EXPIRATION: &str = "originalExpiration";

/// The queue argument that is true if a subscription leaves out its own connection's messages.
pub const NO_LOCAL: &str = "x-jms-no-local";

/// The name under which [`Encoding::property`](crate::Encoding::property) gives `JMSXProducerTXID`.
pub const TRANSACTION_PROPERTY: &str = "transaction_id";

/// Why a consumer of a JMS destination gives up on a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Failure {
    /// It was rejected, or the client's redelivery policy is exhausted.
    Poison,
    /// AMQP 1.0's `undeliverable-here`. It means poison with
    /// [`Behaviour::JmsDeadLetters`](crate::Behaviour), and [`Outcome::Modify`](crate::Outcome)
    /// without.
    Undeliverable {
        /// Whether the delivery counts as failed.
        delivery_failed: bool,
    },
    /// It expired in the client's prefetch buffer.
    Expired,
}
