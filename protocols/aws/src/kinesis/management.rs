//! Data streams for the management API.

use std::ops::RangeInclusive;

use isthmus_api::aws::{KinesisOperations, Pending};
use isthmus_api::kinesis::{
    CreateDataStream, DataStreamAttributes, DataStreamDescription, FanOutConsumer, KinesisRecordId,
    MergeShards, PutKinesisRecord, ScaleDataStream, SplitShard, UpdateDataStream,
};
use isthmus_model::CommandError;
use isthmus_model::shards::shard_id;
use serde_json::{Value, json};

use super::arn::{is_name, stream_arn};
use super::attributes::{Attributes, Consumer};
use super::shards::shard_number;
use crate::common::managed::{Managed, REGION, member, tags_to_remove, tags_to_set, to_base64};
use crate::common::shared::Shared;

const RETENTION_HOURS: RangeInclusive<u32> = 24..=8760;

impl KinesisOperations for Managed {
    fn create(&self, request: CreateDataStream) -> Pending<'_, ()> {
        let CreateDataStream { shards, mode, retention_hours, max_record_kib, tags } = request;
        Box::pin(async move {
            check_retention(retention_hours)?;
            let mode = mode.unwrap_or_else(|| "PROVISIONED".to_owned());
            let parameters = json!({
                "ShardCount": shards.or((mode == "PROVISIONED").then_some(1)),
                "StreamModeDetails": { "StreamMode": mode },
                "MaxRecordSizeInKiB": max_record_kib,
                "Tags": Some(tags_to_set(&tags)).filter(|tags| !tags.is_empty()),
            });
            run_by_name(self, "CreateStream", parameters).await?;
            update(self, UpdateDataStream { retention_hours, ..Default::default() }).await
        })
    }

    fn update(&self, request: UpdateDataStream) -> Pending<'_, ()> {
        Box::pin(update(self, request))
    }

    fn scale(&self, ScaleDataStream { shards }: ScaleDataStream) -> Pending<'_, ()> {
        let parameters = json!({ "TargetShardCount": shards, "ScalingType": "UNIFORM_SCALING" });
        Box::pin(run_by_name(self, "UpdateShardCount", parameters))
    }

    fn split(&self, request: SplitShard) -> Pending<'_, ()> {
        Box::pin(async move {
            let shard = id_of(&request.shard)?;
            let hash_key = match request.hash_key {
                Some(given) => given,
                None => middle(self, &shard).await?.to_string(),
            };
            let parameters = json!({ "ShardToSplit": shard, "NewStartingHashKey": hash_key });
            run_by_name(self, "SplitShard", parameters).await
        })
    }

    fn merge(&self, request: MergeShards) -> Pending<'_, ()> {
        Box::pin(async move {
            let (one, other) = (id_of(&request.shard)?, id_of(&request.adjacent_shard)?);
            let parameters = json!({ "ShardToMerge": one, "AdjacentShardToMerge": other });
            run_by_name(self, "MergeShards", parameters).await
        })
    }

    fn put(&self, record: PutKinesisRecord) -> Pending<'_, KinesisRecordId> {
        let parameters = json!({
            "StreamName": &*self.name,
            "PartitionKey": record.partition_key,
            "ExplicitHashKey": record.hash_key,
            "Data": to_base64(record.data, record.encoding),
        });
        Box::pin(async move {
            let response = self.run("PutRecord", parameters).await?;
            let text = |name| member(&response, name).unwrap_or_default();
            Ok(KinesisRecordId { shard: text("ShardId"), sequence_number: text("SequenceNumber") })
        })
    }

    fn deregister(&self, consumer: String) -> Pending<'_, ()> {
        let parameters = json!({ "StreamARN": arn_of(self), "ConsumerName": consumer });
        Box::pin(async move { self.run("DeregisterStreamConsumer", parameters).await.map(drop) })
    }

    fn delete(&self) -> Pending<'_, ()> {
        // Other protocols allow names that Kinesis cannot address.
        if !is_name(&self.name) {
            return Box::pin(self.client.delete_super_stream(&self.name));
        }
        Box::pin(run_by_name(self, "DeleteStream", json!({ "EnforceConsumerDeletion": true })))
    }
}

async fn run_by_name(
    stream: &Managed,
    operation: &'static str,
    mut parameters: Value,
) -> Result<(), CommandError> {
    parameters["StreamName"] = (&*stream.name).into();
    stream.run(operation, parameters).await.map(drop)
}

fn arn_of(stream: &Managed) -> String {
    stream_arn(REGION, &stream.account, &stream.name)
}

/// The id of a shard that is given by its id or its number.
fn id_of(shard: &Value) -> Result<String, CommandError> {
    let text = shard.as_str().map_or_else(|| shard.to_string(), str::to_owned);
    shard_number(&text).or_else(|| text.parse().ok()).map(shard_id).ok_or_else(|| {
        let example = shard_id(3);
        CommandError::Invalid(format!("'{text}' is no shard; use an id such as {example}, or 3"))
    })
}

/// The first hash key of a shard's upper half.
async fn middle(stream: &Managed, id: &str) -> Result<u128, CommandError> {
    let routes = stream.client.shards(&stream.name).await?;
    let shard = shard_number(id).and_then(|number| routes.map.get(number)).ok_or_else(|| {
        CommandError::NotFound(format!("data stream '{}' has no shard {id}", stream.name))
    })?;
    Ok(shard.range.start().midpoint(*shard.range.end()).saturating_add(1))
}

/// Checked first, so that a request with a wrong retention changes nothing.
fn check_retention(hours: Option<u32>) -> Result<(), CommandError> {
    let Some(hours) = hours.filter(|hours| !RETENTION_HOURS.contains(hours)) else { return Ok(()) };
    let (min, max) = RETENTION_HOURS.into_inner();
    Err(CommandError::Invalid(format!("the retention must be {min} to {max} hours, not {hours}")))
}

async fn update(stream: &Managed, changes: UpdateDataStream) -> Result<(), CommandError> {
    let UpdateDataStream { mode, retention_hours, max_record_kib, tags, policy } = changes;
    check_retention(retention_hours)?;
    stream.client.shards(&stream.name).await?;
    let (arn, mut steps) = (arn_of(stream), Vec::new());
    let has_policy = || attributes(stream.shared(), &stream.vhost, &stream.name).policy.is_some();
    match policy.map(|policy| policy.as_str().map_or_else(|| policy.to_string(), str::to_owned)) {
        Some(text) if !text.is_empty() => {
            steps.push(("PutResourcePolicy", json!({ "ResourceARN": arn, "Policy": text })));
        }
        Some(_) if has_policy() => {
            steps.push(("DeleteResourcePolicy", json!({ "ResourceARN": arn })));
        }
        _ => {}
    }
    if let Some(kib) = max_record_kib {
        steps.push(("UpdateMaxRecordSize", json!({ "StreamARN": arn, "MaxRecordSizeInKiB": kib })));
    }
    if let Some(mode) = mode {
        let details = json!({ "StreamMode": mode });
        steps.push(("UpdateStreamMode", json!({ "StreamARN": arn, "StreamModeDetails": details })));
    }
    let (removed, set) = (tags_to_remove(&tags), tags_to_set(&tags));
    if !removed.is_empty() {
        steps.push(("RemoveTagsFromStream", json!({ "StreamARN": arn, "TagKeys": removed })));
    }
    if !set.is_empty() {
        steps.push(("AddTagsToStream", json!({ "StreamARN": arn, "Tags": set })));
    }
    // Last, because a shorter retention cannot be undone.
    if let Some(hours) = retention_hours {
        let summary = stream.run("DescribeStreamSummary", json!({ "StreamARN": arn })).await?;
        let current = summary["StreamDescriptionSummary"]["RetentionPeriodHours"].as_u64();
        let operation = match current > Some(hours.into()) {
            true => "DecreaseStreamRetentionPeriod",
            false => "IncreaseStreamRetentionPeriod",
        };
        steps.push((operation, json!({ "StreamARN": arn, "RetentionPeriodHours": hours })));
    }
    for (operation, parameters) in steps {
        stream.run(operation, parameters).await?;
    }
    Ok(())
}

fn attributes(shared: &Shared, vhost: &str, name: &str) -> Attributes {
    Attributes::of(&shared.broker.settings().borrow(), vhost, name)
}

pub(crate) fn describe(shared: &Shared, vhost: &str, name: &str) -> DataStreamDescription {
    let attributes = attributes(shared, vhost, name);
    let arn = stream_arn(REGION, &shared.accounts.of(vhost), name);
    let consumer = |(name, one): (&String, &Consumer)| FanOutConsumer {
        name: name.clone(),
        arn: format!("{arn}/consumer/{name}:{}", one.created_s),
    };
    let registered_consumers = attributes.consumers.iter().map(consumer).collect();
    DataStreamDescription {
        arn: is_name(name).then_some(arn),
        mode: attributes.mode(),
        attributes: DataStreamAttributes {
            registered_consumers,
            created_at: Some(attributes.created_ms).filter(|ms| *ms > 0),
            max_record_kib: attributes.record_kib_max,
            encryption: attributes.encryption(shared.reports_encryption()).0.to_owned(),
            tags: attributes.tags,
            policy: attributes.policy,
        },
    }
}
