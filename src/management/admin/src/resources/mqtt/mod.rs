//! MQTT clients and retained messages, in MQTT's terms rather than as queues and routing keys.

mod clients;
pub(crate) mod findings;
mod retained;
pub(crate) mod search;

use std::sync::Arc;

use isthmus_contract::SubscriptionDescription;
use isthmus_model::{Batch, Note};

use crate::api::routes::{Route, table};
use crate::api::{Api, ApiError};

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/mqtt/clients" management clients::list "All MQTT clients, connected or offline";
    get    "/api/mqtt/clients/{vhost}" management clients::list "The MQTT clients of a virtual host";
    get    "/api/mqtt/clients/{vhost}/{client}" management clients::get "An MQTT client";
    get    "/api/mqtt/clients/{vhost}/{client}/subscriptions" management clients::subscriptions "The subscriptions of an MQTT client";
    get    "/api/mqtt/retained" management retained::list "All retained messages; `name` is a text or a topic filter";
    get    "/api/mqtt/retained/{vhost}" management retained::list "The retained messages of a virtual host";
    delete "/api/mqtt/retained/{vhost}" management retained::delete_all "Delete the retained messages of a topic filter, user or client";
    get    "/api/mqtt/retained/{vhost}/{topic}" management retained::get "The retained message of a topic, with its payload";
    delete "/api/mqtt/retained/{vhost}/{topic}" management retained::delete "Delete the retained message of a topic";
};

/// The group of a shared subscription, and its queue.
type SharedQueue<'a> = (&'a str, Arc<str>);

/// How MQTT maps to the broker's model. The server supplies it: this crate knows no protocol.
#[derive(Clone)]
pub struct MqttMapping {
    /// The exchange of ordinary topics.
    pub exchange: Arc<str>,
    /// The exchange of topics that start with `$`.
    pub system_exchange: Arc<str>,
    /// Whether every subscription is accepted, and each delivery is checked instead.
    pub authorizes_deliveries: bool,
    /// Converts a routing key to a topic, or back.
    pub swap: fn(&str) -> String,
    /// Whether a topic filter is valid and matches a topic.
    pub matches: fn(&str, &str) -> bool,
    /// Whether a topic filter is valid.
    pub is_filter: fn(&str) -> bool,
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

    pub(crate) fn mqtt(&self) -> Result<MqttMapping, ApiError> {
        self.mqtt.get().cloned().ok_or(ApiError::Unavailable)
    }
}
