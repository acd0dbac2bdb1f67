//! What the bridges report for history and for the flow map.

use isthmus_api::bridges::BridgeReading;
use isthmus_model::Destination;

/// The statistics of the bridges.
pub trait BridgeSource: Send + Sync {
    /// Every bridge. Called once a second, so it must be cheap.
    fn readings(&self) -> Vec<BridgeReading>;

    /// The source and the destination of a bridge; `None` if its definition is invalid.
    fn ends(&self, vhost: &str, name: &str) -> Option<[BridgeEnd; 2]>;
}

/// One end of a bridge.
#[derive(Clone, Debug)]
pub struct BridgeEnd {
    /// The kind of end, such as `amqp091` or `sqs`.
    pub protocol: String,
    /// Its virtual host and its queue or exchange, if it is a fixed place in this broker.
    pub local: Option<(String, Destination)>,
}
