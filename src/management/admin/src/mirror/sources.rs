//! What SNS and the bridges report for history and for the flow map.

use std::sync::Arc;

use isthmus_model::{Destination, SettingKey};

use crate::{SnsTotals, TopicMetrics};

/// The statistics of SNS.
pub trait TopicSource: Send + Sync {
    /// The totals of all topics.
    fn totals(&self) -> SnsTotals;

    /// The counters of the topics that have changed since the last call, and of `others`.
    fn take_changed(&self, others: Vec<SettingKey>) -> Vec<TopicMetrics>;

    /// The subscription with this id.
    fn subscriber(&self, vhost: &str, id: &str) -> Option<Subscriber>;
}

/// Where the outbox of a subscription delivers to.
#[derive(Clone, Debug)]
pub struct Subscriber {
    /// The topic's name.
    pub topic: String,
    /// As SNS names it, such as `https` or `sms`.
    pub protocol: &'static str,
    /// The subscribed queue, if it is in the topic's virtual host.
    pub queue: Option<String>,
}

/// The statistics of the bridges.
pub trait BridgeSource: Send + Sync {
    /// Every bridge. Called once a second, so it must be cheap.
    fn readings(&self) -> Vec<BridgeReading>;

    /// The source and the destination of a bridge; `None` if its definition is invalid.
    fn ends(&self, vhost: &str, name: &str) -> Option<[BridgeEnd; 2]>;
}

/// A bridge at one moment.
#[derive(Clone, Debug)]
pub struct BridgeReading {
    /// Its virtual host.
    pub vhost: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
    /// Its state, as the API names it.
    pub state: serde_json::Value,
    /// Messages that it has forwarded since it was started.
    pub forwarded: u64,
    /// Messages that wait at its source, if it knows.
    pub backlog: Option<u64>,
    /// Messages taken from the source and not yet settled.
    pub in_flight: u64,
}

/// One end of a bridge.
#[derive(Clone, Debug)]
pub struct BridgeEnd {
    /// The kind of end, such as `amqp091` or `sqs`.
    pub protocol: String,
    /// Its virtual host and its queue or exchange, if it is a fixed place in this broker.
    pub local: Option<(String, Destination)>,
}
