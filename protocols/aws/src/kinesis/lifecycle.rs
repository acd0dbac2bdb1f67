//! Creating, describing and deleting streams, and their retention.

use std::ops::RangeInclusive;
use std::sync::Arc;

use isthmus_iam::TagChange;
use isthmus_model::CommandError;
use isthmus_model::shards::{
    NewSuperStream, OPEN_SHARDS_MAX, Shard, ShardMap, even_ranges, shard_id,
};
use isthmus_model::stream::StreamOp;

use super::arn::Address;
use super::attributes::{Attributes, RECORD_KIB_MAX, RECORD_KIB_MIN, to_setting};
use super::edit::{self, Edit};
use super::errors::{invalid, refusal};
use super::lookup::{self, Named};
use super::shard_lists::{with_histories, write_shards};
use super::validate::{self, INT_MAX, required};
use super::{settings, tags};
use crate::common::access::Target;
use crate::common::answer::Answer;
use crate::common::call::{Account, Call};
use crate::common::error::{Code, Error};
use crate::common::protocol::Names;
use crate::common::value::Fields;

pub(super) const HOUR_MS: u64 = 3_600_000;

/// The retention periods that can be set, in hours. A new stream has the shortest.
pub(super) const RETENTION_HOURS: RangeInclusive<u64> = 24..=8760;

/// The shards of a new on-demand stream.
pub(super) const ON_DEMAND_SHARDS: usize = 4;

/// The most shards in a response to DescribeStream.
const PAGE: usize = 100;

/// The shards of a new stream.
pub(super) fn new_shards(name: &str, count: usize, now_ms: u64) -> ShardMap {
    let shards = (0..).zip(even_ranges(count)).map(|(n, range)| Shard::new(name, n, range, now_ms));
    let retention_ms = Some(isthmus_broker::DEFAULT_RETENTION_MS);
    ShardMap { version: 0, retention_ms, shards: shards.collect() }
}

pub(super) fn check_shard_limit(count: usize) -> Result<(), Error> {
    if count <= OPEN_SHARDS_MAX {
        return Ok(());
    }
    let text = format!("A stream can have {OPEN_SHARDS_MAX} open shards; {count} were requested.");
    Err(Error::new(Code::LIMIT_EXCEEDED, text))
}

/// CreateStream
pub(super) async fn create(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let name = required(validate::name, fields, "StreamName")?;
    let (count, attributes) = read_new(fields, call.env().now_ms())?;
    let account = lookup::account(call, Address::of_name(name)).await?;
    // Policies see the stream with the tags that it will have.
    let change = TagChange { set: attributes.tags.clone(), removed: Vec::new() };
    let resource = format!("stream/{name}");
    let (tags, tag_change) = (Some(&change.set), Some(&change));
    let target = Target { tags, tag_change, ..Target::named(&account.id, &resource) };
    call.authorize("kinesis", call.operation, &target).await?;
    if !change.set.is_empty() {
        call.authorize("kinesis", "AddTagsToStream", &target).await?;
    }
    settings::check_warm_throughput(call, &account, &attributes)?;
    match store_new(call, &account, name, count, &attributes).await {
        Err(CommandError::Locked(_)) if lookup::load(call, &account, name).await?.is_some() => {
            let text = format!("Stream {name} under account {} already exists.", account.id);
            Err(Error::new(Code::RESOURCE_IN_USE, text)
                .explained(format!("data stream '{name}' already exists")))
        }
        stored => stored.map(|()| call.answer(0)).map_err(refusal),
    }
}

/// The number of shards and the attributes of a new stream.
fn read_new(fields: Fields<'_, '_>, now_ms: u64) -> Result<(usize, Attributes), Error> {
    let count = validate::number(fields, "ShardCount", 1..=INT_MAX)?;
    let on_demand = settings::read_mode(fields, "StreamModeDetails")?.unwrap_or(count.is_none());
    let record_kib =
        validate::number(fields, "MaxRecordSizeInKiB", RECORD_KIB_MIN..=RECORD_KIB_MAX)?;
    let attributes = Attributes {
        created_ms: now_ms,
        on_demand,
        auto_distribution: settings::read_strategy(fields, "RecordDistributionStrategy")?
            .unwrap_or(false),
        record_kib_max: record_kib.unwrap_or(RECORD_KIB_MIN),
        warm_throughput_mibps: settings::read_warm_throughput(fields, "WarmThroughputMiBps")?,
        tags: tags::read(fields, "Tags")?.unwrap_or_default(),
        ..Attributes::default()
    };
    settings::check_mode(&attributes)?;
    let count = match (count, on_demand) {
        (None, true) => ON_DEMAND_SHARDS,
        (Some(count), false) => count as usize,
        (Some(_), true) => {
            return Err(invalid("ShardCount cannot be set in ON_DEMAND mode.")
                .explained("an on-demand data stream takes no number of shards"));
        }
        (None, false) => return Err(invalid("ShardCount is required in PROVISIONED mode.")),
    };
    check_shard_limit(count).map(|()| (count, attributes))
}

async fn store_new(
    call: &Call<'_>,
    account: &Account,
    name: &str,
    count: usize,
    attributes: &Attributes,
) -> Result<(), CommandError> {
    let (shared, client) = (&call.connection.shared, account.client.clone());
    let new = NewSuperStream::of_shards(new_shards(name, count, attributes.created_ms));
    let key = Attributes::key(&account.vhost, name);
    let stream = Arc::clone(&key.name);
    let storing = edit::set(shared.broker.clone(), edit::author(call), key, to_setting(attributes));
    let creating = async move {
        client.ask_stream(&stream, StreamOp::CreateSuperStream(Box::new(new))).await?;
        storing.await
    };
    shared.kinesis().locks.lock(&account.vhost, name).await.commit(creating).await
}

/// DeleteStream
pub(super) async fn delete(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let is_enforced = fields.flag("EnforceConsumerDeletion")?.unwrap_or(false);
    let edit = Edit::of(call, fields).await?;
    if !is_enforced && !edit.named.stream.attributes.consumers.is_empty() {
        let text = format!(
            "{} has registered consumers. Deregister them, or set EnforceConsumerDeletion.",
            edit.named
        );
        return Err(Error::new(Code::RESOURCE_IN_USE, text));
    }
    edit.delete().await
}

/// The retention period in whole hours. For a super stream whose retention Kinesis has not set, it is
/// that of a partition, or the longest period if there is no age limit.
async fn retention_hours(named: &Named) -> Result<u64, Error> {
    let map = &named.stream.routes.map;
    let ms = match (map.retention_ms, map.shards.last()) {
        (None, Some(shard)) => {
            let described = named.account.client.describe_stream(&shard.stream).await;
            described.map_err(|error| named.refusal(error))?.options.age_ms_max
        }
        (ms, _) => ms,
    };
    Ok(ms.map_or(*RETENTION_HOURS.end(), |ms| ms.div_ceil(HOUR_MS).min(INT_MAX.into())))
}

/// IncreaseStreamRetentionPeriod and DecreaseStreamRetentionPeriod
pub(super) async fn set_retention(
    call: &Call<'_>,
    fields: Fields<'_, '_>,
) -> Result<Answer, Error> {
    let hours = required(Fields::number, fields, "RetentionPeriodHours")?;
    let (min, max) = RETENTION_HOURS.into_inner();
    let Some(hours) = u64::try_from(hours).ok().filter(|hours| RETENTION_HOURS.contains(hours))
    else {
        let (which, bound) = if hours < min as i64 { ("Minimum", min) } else { ("Maximum", max) };
        return Err(invalid(format!(
            "{which} allowed retention period is {bound} hours. Requested retention period ({hours} \
             hours) is out of range."
        )));
    };
    let edit = Edit::of(call, fields).await?;
    let (stream, current) = (&edit.named.stream, retention_hours(&edit.named).await?);
    if hours == current {
        return Ok(call.answer(0));
    }
    if (hours > current) != call.operation.starts_with("Increase") {
        let (relation, other) =
            if hours > current { ("longer", "Increase") } else { ("shorter", "Decrease") };
        return Err(invalid(format!(
            "Requested retention period ({hours} hours) for stream {} can not be {relation} than \
             existing retention period ({current} hours). Use {other}RetentionPeriod API.",
            stream.name
        )));
    }
    let map = ShardMap { retention_ms: Some(hours * HOUR_MS), ..stream.routes.map.clone() };
    edit.store_shards(map).await
}

/// Writes the members of a `StreamSummary`. Changes take effect at once, so a stream is always active.
pub(super) fn write_summary(out: &mut Answer, name: &str, arn: &str, mode: &str, created_ms: u64) {
    out.text("StreamName", name);
    out.text("StreamARN", arn);
    out.text("StreamStatus", "ACTIVE");
    out.object("StreamModeDetails", |out| out.text("StreamMode", mode));
    out.timestamp("StreamCreationTimestamp", created_ms);
}

/// Writes the members that both descriptions have.
fn write_common(out: &mut Answer, call: &Call<'_>, named: &Named, retention_hours: u64) {
    let (stream, attributes) = (&named.stream, &named.stream.attributes);
    write_summary(out, &stream.name, &named.arn(call), attributes.mode(), stream.created_ms());
    out.number("RetentionPeriodHours", retention_hours as i64);
    out.objects(Names::of("EnhancedMonitoring"), [&attributes.shard_level_metrics], |out, all| {
        out.texts(Names::of("ShardLevelMetrics"), all);
    });
    let (kind, key) = attributes.encryption(call.connection.shared.reports_encryption());
    out.text("EncryptionType", kind);
    if let Some(key) = key {
        out.text("KeyId", key);
    }
}

/// DescribeStream
pub(super) async fn describe(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let limit = validate::page_size(fields, "Limit", PAGE)?;
    let after = validate::name(fields, "ExclusiveStartShardId")?.unwrap_or_default();
    let named = lookup::shown(call, lookup::stream_address(fields)?).await?;
    let shards = &named.stream.routes.map.shards;
    let rest = &shards[shards.partition_point(|shard| *shard_id(shard.number) <= *after)..];
    let page = with_histories(&named, rest.iter().take(limit).collect()).await?;
    let hours = retention_hours(&named).await?;
    let mut out = call.answer(512);
    out.object("StreamDescription", |out| {
        write_common(out, call, &named, hours);
        write_shards(out, &page);
        out.flag("HasMoreShards", rest.len() > limit);
    });
    Ok(out)
}

/// DescribeStreamSummary
pub(super) async fn summarize(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let named = lookup::shown(call, lookup::stream_address(fields)?).await?;
    let (attributes, hours) = (&named.stream.attributes, retention_hours(&named).await?);
    let mut out = call.answer(512);
    out.object("StreamDescriptionSummary", |out| {
        write_common(out, call, &named, hours);
        out.number("OpenShardCount", named.stream.routes.map.open().len() as i64);
        out.number("ConsumerCount", attributes.consumers.len() as i64);
        out.number("MaxRecordSizeInKiB", attributes.record_kib_max.into());
        if attributes.on_demand {
            out.text("RecordDistributionStrategy", attributes.distribution_strategy());
        }
        settings::write_warm_throughput(out, attributes);
    });
    Ok(out)
}
