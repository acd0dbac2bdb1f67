//! The table of operations.

use super::records::{self, PUT_BODY_BYTES_MAX};
use crate::answer::XmlStyle;
use crate::error::{Code, Error};
use crate::protocol::Protocol;
use crate::service::{Operation, Service, invalid_action};

/// Kinesis's row in the table of services.
pub(crate) static SERVICE: Service = Service {
    signing_scope: "kinesis",
    protocols: &[Protocol::Json11, Protocol::Cbor],
    target_prefix: Some("Kinesis_20131202."),
    version: None,
    xml: XmlStyle::NONE,
    operations: OPERATIONS,
    unknown_operation,
};

const OPERATIONS: &[Operation] = &[
    Operation::new("PutRecords", |call, fields| Box::pin(records::put_records(call, fields)))
        .body_limit(PUT_BODY_BYTES_MAX),
    Operation::new("PutRecord", |call, fields| Box::pin(records::put_record(call, fields)))
        .body_limit(PUT_BODY_BYTES_MAX),
    Operation::new("GetRecords", |call, fields| Box::pin(records::get_records(call, fields))),
    Operation::new("GetShardIterator", |call, fields| {
        Box::pin(records::get_shard_iterator(call, fields))
    }),
    Operation::new("SubscribeToShard", |call, fields| {
        Box::pin(records::subscribe_to_shard(call, fields))
    })
    .event_stream(),
];

/// The operations of queues on a stream.
const OF_QUEUES: [&str; 12] = [
    "AcknowledgeDeadLetterQueueRecords",
    "AcknowledgeQueueRecords",
    "CreateQueue",
    "DeleteQueue",
    "DescribeQueue",
    "ListQueues",
    "ReceiveDeadLetterQueueRecords",
    "ReceiveQueueRecords",
    "RestoreDeadLetterQueueRecords",
    "UpdateDeadLetterQueueRecordsVisibility",
    "UpdateQueue",
    "UpdateQueueRecordsVisibility",
];

const OF_CHANNELS: [&str; 5] =
    ["CreateChannel", "DeleteChannel", "DescribeChannel", "ListChannels", "UpdateChannel"];

fn unknown_operation(name: &str) -> Error {
    let instead = match name {
        _ if OF_QUEUES.contains(&name) => "queues. Use an SQS queue, or a consumer of the stream",
        _ if OF_CHANNELS.contains(&name) => "channels. Use a Firehose delivery stream",
        _ => return invalid_action(name),
    };
    let text = format!("{name} is not supported: this broker has no Kinesis {instead}.");
    Error::new(Code::InvalidAction, text)
}
