//! The table of operations.

use super::records::{self, PUT_BODY_BYTES_MAX};
use super::{
    account, consumers, lifecycle, listing, policies, scaling, settings, shard_lists, tags,
};
use crate::common::answer::XmlStyle;
use crate::common::error::{Code, Error};
use crate::common::protocol::Protocol;
use crate::common::service::{Operation, Service, invalid_action};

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

/// The most frequent first.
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
    Operation::new("AddTagsToStream", |c, f| Box::pin(tags::add(c, f))),
    Operation::new("CreateStream", |c, f| Box::pin(lifecycle::create(c, f))),
    Operation::new("DecreaseStreamRetentionPeriod", |c, f| {
        Box::pin(lifecycle::set_retention(c, f))
    }),
    Operation::new("DeleteResourcePolicy", |c, f| Box::pin(policies::delete(c, f))),
    Operation::new("DeleteStream", |c, f| Box::pin(lifecycle::delete(c, f))),
    Operation::new("DeregisterStreamConsumer", |c, f| Box::pin(consumers::deregister(c, f))),
    Operation::new("DescribeAccountSettings", |c, _| Box::pin(account::describe(c))),
    Operation::new("DescribeLimits", |c, _| Box::pin(listing::describe_limits(c))),
    Operation::new("DescribeStream", |c, f| Box::pin(lifecycle::describe(c, f))),
    Operation::new("DescribeStreamConsumer", |c, f| Box::pin(consumers::describe(c, f))),
    Operation::new("DescribeStreamSummary", |c, f| Box::pin(lifecycle::summarize(c, f))),
    Operation::new("DisableEnhancedMonitoring", |c, f| Box::pin(settings::set_monitoring(c, f))),
    Operation::new("EnableEnhancedMonitoring", |c, f| Box::pin(settings::set_monitoring(c, f))),
    Operation::new("GetResourcePolicy", |c, f| Box::pin(policies::get(c, f))),
    Operation::new("IncreaseStreamRetentionPeriod", |c, f| {
        Box::pin(lifecycle::set_retention(c, f))
    }),
    Operation::new("ListShards", |c, f| Box::pin(shard_lists::list(c, f))),
    Operation::new("ListStreamConsumers", |c, f| Box::pin(consumers::list(c, f))),
    Operation::new("ListStreams", |c, f| Box::pin(listing::list(c, f))),
    Operation::new("ListTagsForResource", |c, f| Box::pin(tags::list(c, f))),
    Operation::new("ListTagsForStream", |c, f| Box::pin(tags::list(c, f))),
    Operation::new("MergeShards", |c, f| Box::pin(scaling::merge(c, f))),
    Operation::new("PutResourcePolicy", |c, f| Box::pin(policies::put(c, f))),
    Operation::new("RegisterStreamConsumer", |c, f| Box::pin(consumers::register(c, f))),
    Operation::new("RemoveTagsFromStream", |c, f| Box::pin(tags::remove(c, f))),
    Operation::new("SplitShard", |c, f| Box::pin(scaling::split(c, f))),
    Operation::new("StartStreamEncryption", |c, f| Box::pin(settings::set_encryption(c, f))),
    Operation::new("StopStreamEncryption", |c, f| Box::pin(settings::set_encryption(c, f))),
    Operation::new("TagResource", |c, f| Box::pin(tags::add(c, f))),
    Operation::new("UntagResource", |c, f| Box::pin(tags::remove(c, f))),
    Operation::new("UpdateAccountSettings", |c, f| Box::pin(account::update(c, f))),
    Operation::new("UpdateMaxRecordSize", |c, f| Box::pin(settings::set_record_size(c, f))),
    Operation::new("UpdateShardCount", |c, f| Box::pin(scaling::scale(c, f))),
    Operation::new("UpdateStreamMode", |c, f| Box::pin(settings::set_mode(c, f))),
    Operation::new("UpdateStreamRecordDistributionStrategy", |c, f| {
        Box::pin(settings::set_strategy(c, f))
    }),
    Operation::new("UpdateStreamWarmThroughput", |c, f| {
        Box::pin(settings::set_warm_throughput(c, f))
    }),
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
