//! What the bridges report for history and for the flow map.

use std::sync::Arc;

use isthmus_model::Destination;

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
