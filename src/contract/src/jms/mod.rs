//! The rules of JMS and ActiveMQ that OpenWire, AMQP 1.0 and STOMP share.
//!
//! - [`Destination`]: names of queues and topics, temporary and composite ones, reply addresses.
//! - [`binding_key`], [`is_pattern`], [`virtual_topic`]: wildcards and virtual topics.
//! - [`Subscription`], [`SubscriptionName`]: durable and shared subscriptions.
//! - [`Setup`]: what a session looks up, declares and binds before it publishes or consumes.
//! - [`Service`]: destinations at which the broker itself answers.
//! - [`Schedule`]: scheduled delivery.
//! - [`stream_options`]: where a consumer starts in a stream, as part of its name.

mod destination;
mod names;
mod prefixes;
mod service;
mod setup;
pub mod stream_options;
mod subscription;
#[cfg(test)]
mod tests;

pub use destination::{Destination, Kind};
pub use isthmus_model::jms::{DEAD_LETTER_QUEUE, Failure, ORIGINAL_EXPIRATION};
pub use isthmus_model::{SCHEDULED_DELAY, SCHEDULED_PREFIX, Schedule};
pub use names::{
    NAME_BYTES_MAX, TOPIC_EXCHANGE, binding_key, is_pattern, percent_decoded, percent_encoded,
    session_name, virtual_topic,
};
pub use prefixes::Prefixes;
pub use service::{SERVICE_IN_COMPOSITE, Service};
pub use setup::{Setup, Step};
pub use subscription::{Subscription, SubscriptionName};
