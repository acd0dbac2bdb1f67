//! The attributes of the MBeans. What Isthmus does not measure is left out.

use std::time::Duration;

use isthmus_broker::{DestinationStatistics, DurableSubscription};
use isthmus_model::advisory::Target;
use serde_json::{Map, Value, json};

use super::beans::{Inventory, destination_name, subscription_name};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError};

/// What is the same for all virtual hosts. `/metrics` shows it without a login.
pub(super) struct Node {
    version: &'static str,
    uptime: Duration,
    connections: usize,
    connections_opened: u64,
    alarms: Vec<&'static str>,
    /// Resident memory and its limit, in bytes, if there is a limit.
    memory: Option<(u64, u64)>,
}

impl Node {
    pub(super) async fn read(api: &Api) -> Result<Node, ApiError> {
        let metrics = api.metrics.get().cloned();
        let memory = spawn_blocking(move || {
            let limit = metrics?.snapshot().alarms.memory_limit_bytes?;
            Some((crate::process::ProcessUsage::read().resident_bytes?, limit))
        });
        Ok(Node {
            version: api.status.version(),
            uptime: api.status.uptime(),
            connections: api.broker()?.connection_count(),
            connections_opened: api.broker()?.connections_opened(),
            alarms: api.status.alarms(),
            memory: memory.await?,
        })
    }
}

fn object(value: Value) -> Map<String, Value> {
    if let Value::Object(attributes) = value { attributes } else { Map::new() }
}

fn total(inventory: &Inventory) -> DestinationStatistics {
    DestinationStatistics::total(
        inventory.queues.iter().chain(&inventory.topics).map(|(_, its)| its),
    )
}

pub(super) fn of_destination(target: &Target, of: &DestinationStatistics) -> Map<String, Value> {
    object(json!({
        "Name": &**target.key(),
        "QueueSize": of.size,
        "EnqueueCount": of.enqueued,
        "DequeueCount": of.dequeued,
        "DispatchCount": of.dispatched,
        "InFlightCount": of.in_flight,
        "ExpiredCount": of.expired,
        "ConsumerCount": of.consumers,
        "ProducerCount": of.producers,
    }))
}

pub(super) fn of_subscription(subscription: &DurableSubscription) -> Map<String, Value> {
    let of = &subscription.statistics;
    object(json!({
        "ClientId": subscription.client_id,
        "SubscriptionName": subscription.name,
        "DestinationName": subscription.topic,
        "Selector": subscription.selector,
        "Durable": true,
        "Active": of.consumers > 0,
        "PendingQueueSize": of.ready,
        "DispatchedQueueSize": of.in_flight,
        "MessageCountAwaitingAcknowledge": of.in_flight,
        "EnqueueCounter": of.enqueued,
        "DequeueCounter": of.dequeued,
        "DispatchedCounter": of.dispatched,
    }))
}

pub(super) fn of_broker(broker: &str, inventory: &Inventory) -> Map<String, Value> {
    let names = |all: &[(Target, DestinationStatistics)]| {
        let name = |target| json!({ "objectName": destination_name(broker, target).text(true) });
        all.iter().map(|(target, _)| name(target)).collect::<Value>()
    };
    let (total, node) = (total(inventory), &inventory.node);
    let mut attributes = json!({
        "BrokerName": broker,
        "BrokerVersion": node.version,
        "Uptime": format!("{} seconds", node.uptime.as_secs()),
        "UptimeMillis": node.uptime.as_millis() as u64,
        // Standby nodes forward the request to the leader.
        "Slave": false,
        "Persistent": true,
        "CurrentConnectionsCount": node.connections,
        "TotalConnectionsCount": node.connections_opened,
        "TotalMessageCount": total.size,
        "TotalEnqueueCount": total.enqueued,
        "TotalDequeueCount": total.dequeued,
        "TotalConsumerCount": total.consumers,
        "TotalProducerCount": total.producers,
    });
    attributes["Queues"] = names(&inventory.queues);
    attributes["Topics"] = names(&inventory.topics);
    for (key, is_active) in
        [("DurableTopicSubscribers", true), ("InactiveDurableTopicSubscribers", false)]
    {
        let all = inventory.subscriptions.iter();
        let listed = all.filter(|one| (one.statistics.consumers > 0) == is_active);
        let name = |one| json!({ "objectName": subscription_name(broker, one).text(true) });
        attributes[key] = listed.map(name).collect();
    }
    if let Some((used, limit)) = node.memory {
        attributes["MemoryLimit"] = limit.into();
        attributes["MemoryPercentUsage"] = (used * 100 / limit.max(1)).into();
    }
    object(attributes)
}

pub(super) fn of_health(_broker: &str, inventory: &Inventory) -> Map<String, Value> {
    let status = match &inventory.node.alarms[..] {
        [] => "Good".to_owned(),
        alarms => format!("Getting Worried {{alarms: {}}}", alarms.join(", ")),
    };
    object(json!({ "CurrentStatus": status }))
}

/// Artemis counts messages that are not visible yet.
pub(super) fn of_artemis_queue(name: &str, of: &DestinationStatistics) -> Map<String, Value> {
    object(json!({
        "Name": name,
        "MessageCount": of.size + of.delayed,
        "DeliveringCount": of.in_flight,
        "MessagesAdded": of.enqueued,
        "MessagesAcknowledged": of.acknowledged,
        "MessagesExpired": of.expired,
        "ConsumerCount": of.consumers,
    }))
}

pub(super) fn of_artemis_broker(broker: &str, inventory: &Inventory) -> Map<String, Value> {
    let (total, node) = (total(inventory), &inventory.node);
    object(json!({
        "Name": broker,
        "Version": node.version,
        "Active": true,
        "Started": true,
        "UptimeMillis": node.uptime.as_millis() as u64,
        "ConnectionCount": node.connections,
        "TotalConnectionCount": node.connections_opened,
        "TotalMessageCount": total.size + total.delayed,
        "TotalMessagesAdded": total.enqueued,
        "TotalMessagesAcknowledged": total.acknowledged,
        "TotalConsumerCount": total.consumers,
        "QueueNames": inventory.queues.iter().map(|(queue, _)| &**queue.key()).collect::<Value>(),
    }))
}
