//! Data streams for the management API.

use std::ops::RangeInclusive;

use isthmus_model::CommandError;
use isthmus_model::shards::shard_id;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::arn::{is_name, stream_arn};
use super::attributes::{Attributes, Consumer};
use super::shards::shard_number;
use crate::endpoint::Shared;
use crate::managed_stream::{DataEncoding, Managed, REGION, TagChanges};

const RETENTION_HOURS: RangeInclusive<u32> = 24..=8760;

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Operation {
    Create {
        shards: Option<u32>,
        mode: Option<String>,
        retention_hours: Option<u32>,
        max_record_kib: Option<u32>,
        #[serde(default)]
        tags: TagChanges,
    },
    Update(Changes),
    Scale {
        shards: u32,
    },
    Split {
        shard: Value,
        hash_key: Option<String>,
    },
    Merge {
        shard: Value,
        adjacent_shard: Value,
    },
    Put {
        partition_key: Option<String>,
        hash_key: Option<String>,
        data: String,
        #[serde(default)]
        encoding: DataEncoding,
    },
    Deregister {
        consumer: String,
    },
    Delete {},
}

/// What is absent stays as it is.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Changes {
    mode: Option<String>,
    retention_hours: Option<u32>,
    max_record_kib: Option<u32>,
    tags: TagChanges,
    /// A document, or its text. An empty text removes the policy.
    policy: Option<Value>,
}

pub(crate) async fn execute(stream: &Managed, operation: Operation) -> Result<Value, CommandError> {
    let name = &*stream.name;
    let (operation, mut parameters) = match operation {
        Operation::Create { shards, mode, retention_hours, max_record_kib, tags } => {
            check_retention(retention_hours)?;
            let mode = mode.unwrap_or_else(|| "PROVISIONED".to_owned());
            let parameters = json!({
                "StreamName": name,
                "ShardCount": shards.or((mode == "PROVISIONED").then_some(1)),
                "StreamModeDetails": { "StreamMode": mode },
                "MaxRecordSizeInKiB": max_record_kib,
                "Tags": Some(tags.set()).filter(|tags| !tags.is_empty()),
            });
            stream.run("CreateStream", parameters).await?;
            return update(stream, Changes { retention_hours, ..Changes::default() }).await;
        }
        Operation::Update(changes) => return update(stream, changes).await,
        Operation::Put { partition_key, hash_key, data, encoding } => {
            let parameters = json!({
                "StreamName": name,
                "PartitionKey": partition_key,
                "ExplicitHashKey": hash_key,
                "Data": encoding.to_base64(data),
            });
            let put = stream.run("PutRecord", parameters).await?;
            return Ok(
                json!({ "shard": put["ShardId"], "sequence_number": put["SequenceNumber"] }),
            );
        }
        Operation::Deregister { consumer } => {
            let parameters = json!({ "StreamARN": arn_of(stream), "ConsumerName": consumer });
            return stream.run("DeregisterStreamConsumer", parameters).await.map(|_| Value::Null);
        }
        // Other protocols allow names that Kinesis cannot address.
        Operation::Delete {} if !is_name(name) => {
            return stream.client.delete_super_stream(name).await.map(|()| Value::Null);
        }
        Operation::Delete {} => ("DeleteStream", json!({ "EnforceConsumerDeletion": true })),
        Operation::Scale { shards } => (
            "UpdateShardCount",
            json!({ "TargetShardCount": shards, "ScalingType": "UNIFORM_SCALING" }),
        ),
        Operation::Split { shard, hash_key } => {
            let shard = id_of(&shard)?;
            let hash_key = match hash_key {
                Some(given) => given,
                None => middle(stream, &shard).await?.to_string(),
            };
            ("SplitShard", json!({ "ShardToSplit": shard, "NewStartingHashKey": hash_key }))
        }
        Operation::Merge { shard, adjacent_shard } => {
            let (one, other) = (id_of(&shard)?, id_of(&adjacent_shard)?);
            ("MergeShards", json!({ "ShardToMerge": one, "AdjacentShardToMerge": other }))
        }
    };
    parameters["StreamName"] = name.into();
    stream.run(operation, parameters).await.map(|_| Value::Null)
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

async fn update(stream: &Managed, changes: Changes) -> Result<Value, CommandError> {
    let Changes { mode, retention_hours, max_record_kib, tags, policy } = changes;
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
    let (removed, set) = (tags.removed(), tags.set());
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
    Ok(Value::Null)
}

fn attributes(shared: &Shared, vhost: &str, name: &str) -> Attributes {
    Attributes::of(&shared.broker.settings().borrow(), vhost, name)
}

/// The ARN is null if Kinesis cannot address the super stream.
pub(crate) fn describe(shared: &Shared, vhost: &str, name: &str) -> Map<String, Value> {
    let attributes = attributes(shared, vhost, name);
    let arn = stream_arn(REGION, &shared.accounts.of(vhost), name);
    let consumer = |(name, one): (&String, &Consumer)| json!({ "name": name, "arn": format!("{arn}/consumer/{name}:{}", one.created_s) });
    let fields = [
        ("registered_consumers", attributes.consumers.iter().map(consumer).collect()),
        ("arn", is_name(name).then_some(arn).into()),
        ("mode", attributes.mode().into()),
        ("created_at", Some(attributes.created_ms).filter(|ms| *ms > 0).into()),
        ("max_record_kib", attributes.record_kib_max.into()),
        ("encryption", attributes.encryption_type().into()),
        ("tags", json!(attributes.tags)),
        ("policy", json!(attributes.policy)),
    ];
    fields.into_iter().map(|(name, value): (&str, Value)| (name.to_owned(), value)).collect()
}
