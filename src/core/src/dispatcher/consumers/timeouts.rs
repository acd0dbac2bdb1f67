//! Which consumer timeout applies to a consumer.

use isthmus_model::federation::ConsumerRole;
use isthmus_model::{Attach, RabbitMqRules};

use crate::dispatcher::queues::{Queue, Timeout};
use crate::policy::{CONSUMER_TIMEOUT, milliseconds};

pub(super) fn timeout_of(
    attach: &Attach,
    queue: &Queue,
    protocol: &str,
    rules: RabbitMqRules,
) -> Timeout {
    // In RabbitMQ 4.3, only quorum queues have timeouts.
    if attach.lease_ms.is_some() || rules.follows_4_3 && !queue.follows_4_3() {
        return Timeout::Never;
    }
    if let Some(ms) = milliseconds(&attach.arguments, CONSUMER_TIMEOUT) {
        return Timeout::Own(ms);
    }
    // Links, bridges and JMS's prefetch hold messages for as long as they must wait.
    let has_default = attach.role() == ConsumerRole::Application
        && queue.stream().is_none()
        && match protocol {
            "AMQP 0-9-1" => true,
            "AMQP 1.0" => queue.follows_4_3(),
            other => other.starts_with("STOMP"),
        };
    Timeout::OfQueue { default_ms: rules.consumer_timeout_ms.filter(|_| has_default) }
}
