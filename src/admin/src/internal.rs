//! Internal queues: those that a protocol or a service of the broker creates for its own use.

use isthmus_broker::topology::{SERVICE_QUEUE_PREFIX, SERVICE_STREAM_PREFIX};
use isthmus_model::federation::{self, FEDERATION, MESH};
use isthmus_model::{JMS_SUBSCRIPTION_PREFIX, QueueDef, REPLY_QUEUE_PREFIX};

/// How the names of internal queues begin, and what they are for. The scheduler's queues are in no list.
const PURPOSES: [(&str, &str); 8] = [
    ("mqtt-subscription-", "mqtt-session"),
    ("mqtt-shared-", "mqtt-shared-subscription"),
    ("stomp-subscription-", "stomp-subscription"),
    (JMS_SUBSCRIPTION_PREFIX, "jms-subscription"),
    (SERVICE_QUEUE_PREFIX, "sns"),
    (SERVICE_STREAM_PREFIX, "service-stream"),
    (REPLY_QUEUE_PREFIX, "temporary"),
    ("amq.gen-", "temporary"),
];

/// What a queue is for, if it is internal.
pub(crate) fn purpose(def: &QueueDef) -> Option<&'static str> {
    let known = PURPOSES.iter().find(|(prefix, _)| def.name.starts_with(prefix));
    let of_link = || {
        let purpose = federation::purpose(&def.arguments)?;
        [FEDERATION, MESH].into_iter().find(|known| *known == purpose)
    };
    let of_bridge = || is_bridge_buffer(def).then_some("bridge");
    known.map(|(_, purpose)| *purpose).or_else(of_bridge).or_else(of_link)
}

/// Whether it is the queue of a bridge that reads from an exchange. Applications may use the same
/// prefix, and so do the bridges' dead-letter queues, which operators must see.
fn is_bridge_buffer(def: &QueueDef) -> bool {
    let has = |argument: &str| def.arguments.get(argument).is_some();
    def.name.starts_with("bridge.")
        && !def.name.ends_with(".dead-letters")
        && has("x-max-length-bytes")
        && has("x-overflow")
}
