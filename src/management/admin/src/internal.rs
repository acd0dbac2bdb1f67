//! Internal queues: those that a protocol or a service of the broker creates for its own use.

use isthmus_model::QueueDef;
use isthmus_model::federation::{FEDERATION, MESH};
use isthmus_model::internal::Internal;

/// What a queue is for, if lists hide it as internal. The scheduler's queues are in no list.
pub(crate) fn purpose(def: &QueueDef) -> Option<&'static str> {
    Some(match Internal::of(def)? {
        Internal::MqttSession => "mqtt-session",
        Internal::MqttShared => "mqtt-shared-subscription",
        Internal::StompSubscription => "stomp-subscription",
        Internal::JmsSubscription => "jms-subscription",
        Internal::Temporary => "temporary",
        Internal::Sns => "sns",
        Internal::ServiceStream => "service-stream",
        Internal::Bridge => "bridge",
        Internal::Federation => FEDERATION,
        Internal::Mesh => MESH,
        // Operators must see them.
        Internal::DeadLetters | Internal::Parked => return None,
    })
}
