//! MQTT clients and retained messages, in MQTT's terms rather than as queues and routing keys.

pub(super) mod clients;
pub(super) mod retained;

use std::sync::Arc;

use isthmus_contract::SubscriptionDescription;
use isthmus_model::{Batch, Note};

use super::{Api, ApiError};

/// The group of a shared subscription, and its queue.
type SharedQueue<'a> = (&'a str, Arc<str>);

/// How MQTT maps to the broker's model. The server supplies it: this crate knows no protocol.
#[derive(Clone)]
pub struct MqttMapping {
    /// The exchange of ordinary topics.
    pub exchange: Arc<str>,
    /// The exchange of topics that start with `$`.
    pub system_exchange: Arc<str>,
    /// Converts a routing key to a topic, or back.
    pub swap: fn(&str) -> String,
    /// Whether a topic filter is valid and matches a topic.
    pub matches: fn(&str, &str) -> bool,
    /// The QoS of the first message of a batch.
    pub qos: fn(&Batch) -> u8,
    /// The subscription that a note of a persistent session records, if it records one.
    pub stored_subscription: fn(&Note) -> Option<SubscriptionDescription>,
    /// The names that the private queues of a client have, if they exist.
    pub own_queues: fn(&str) -> [Arc<str>; 4],
    /// The group and the queue of a shared subscription's filter.
    pub shared_queue: fn(&str) -> Option<SharedQueue<'_>>,
}

impl Api {
    /// Sets how MQTT maps to the model. Only the first call has an effect.
    pub fn set_mqtt(&self, mapping: MqttMapping) {
        self.mqtt.set(mapping).ok();
    }

    fn mqtt(&self) -> Result<MqttMapping, ApiError> {
        self.mqtt.get().cloned().ok_or(ApiError::Unavailable)
    }
}
