//! Amazon Kinesis Data Streams. The stream NAME is the super stream NAME of the account's virtual host.

pub(crate) mod arn;
pub(crate) mod attributes;
pub(crate) mod errors;
pub(crate) mod lookup;
mod operations;
pub(crate) mod permissions;
pub(crate) mod records;
pub(crate) mod sequence;
pub(crate) mod shards;
pub(crate) mod streams;
pub(crate) mod validate;

use isthmus_broker::Broker;

pub(crate) use self::operations::SERVICE;
use self::records::Records;
use self::streams::Streams;

/// Settings of Kinesis.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KinesisOptions {
    /// Whether AWS's limits on the throughput of a shard apply.
    pub rate_limits: bool,
}

/// The state of Kinesis on this node.
pub(crate) struct Kinesis {
    pub(crate) streams: Streams,
    pub(crate) records: Records,
}

impl Kinesis {
    pub(crate) fn new(broker: &Broker) -> Kinesis {
        Kinesis { streams: Streams::new(broker), records: Records::default() }
    }
}
