//! The rules of JMS and ActiveMQ that OpenWire, AMQP 1.0 and STOMP share.
//!
//! - [`Destination`]: names of queues and topics, temporary and composite ones, reply addresses.
//! - [`binding_key`], [`is_pattern`], [`virtual_topic`]: wildcards and virtual topics.
//! - [`Subscription`], [`SubscriptionName`]: durable and shared subscriptions.
//! - [`Setup`]: what a session looks up, declares and binds before it publishes or consumes.
//! - [`Service`]: destinations at which the broker itself answers.
//! - [`delay_ms`]: scheduled delivery.

mod destination;
mod names;
mod service;
mod setup;
mod subscription;
#[cfg(test)]
mod tests;

use isthmus_model::{CommandError, Value};

pub use destination::{Destination, Kind};
pub use isthmus_model::jms::{DEAD_LETTER_QUEUE, Failure, ORIGINAL_EXPIRATION};
pub use names::{
    NAME_BYTES_MAX, TOPIC_EXCHANGE, binding_key, is_pattern, percent_decoded, percent_encoded,
    session_name, virtual_topic,
};
pub use service::{SERVICE_IN_COMPOSITE, Service};
pub use setup::{Setup, Step};
pub use subscription::{Subscription, SubscriptionName};

/// The prefix of ActiveMQ's properties for scheduled delivery.
pub const SCHEDULED_PREFIX: &str = "AMQ_SCHEDULED_";

/// The property that delays a message, in milliseconds.
pub const SCHEDULED_DELAY: &str = "AMQ_SCHEDULED_DELAY";

/// The delay that a message property asks for, in milliseconds; `None` if it asks for none.
///
/// # Errors
/// If the delay is no number or too long, or if the property asks for repeated delivery.
pub fn delay_ms(name: &str, value: &Value) -> Result<Option<u32>, CommandError> {
    let number = || value.as_i64().or_else(|| value.as_str()?.trim().parse().ok());
    match name.strip_prefix(SCHEDULED_PREFIX) {
        Some("DELAY") => match number().map(|ms| u32::try_from(ms.max(0))) {
            Some(Ok(ms)) => Ok((ms > 0).then_some(ms)),
            _ => Err(CommandError::Invalid(format!(
                "property '{name}' must be a number of milliseconds, at most {} (49 days)",
                u32::MAX
            ))),
        },
        // Applications often set all four properties, and leave the unused ones 0 or empty.
        Some("PERIOD" | "REPEAT" | "CRON") if number() != Some(0) && value.as_str() != Some("") => {
            Err(CommandError::NotImplemented(format!(
                "property '{name}': repeated and cron schedules are not supported; send one \
                 message with {SCHEDULED_DELAY} for each delivery"
            )))
        }
        _ => Ok(None),
    }
}
