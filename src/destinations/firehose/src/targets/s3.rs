//! Objects in S3: delivered records and backups. An object's key follows from the
//! plan's id and the records in it, so a repeat overwrites it with the same bytes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::Value;

use super::bucket::{Bucket, KeyParts, Object, PutFailure};
use crate::compression::Compression;
use crate::delivery::{Delivery, retry_duration};
use crate::error_records::{ErrorRecord, PROCESSING_FAILED, Reason};
use crate::parquet::Conversion;
use crate::plan::Id;
use crate::prefix::{KeySource, Prefix};
use crate::processors::{Item, Processors, delimited};
use crate::retries::{PAUSE_MAX, Problem, Retries};
use crate::time_partitions::TimePartitions;
use crate::{Plan, blocking};

const CONCURRENT_UPLOADS: usize = 8;

/// The records with the same partition keys.
type Partition = (Vec<String>, Vec<Item>);

/// What an object's prefix is evaluated with.
struct Place {
    time_ms: u64,
    keys: Vec<String>,
}

pub(crate) async fn deliver(
    delivery: &mut Delivery<'_>,
    conversion: Option<&Arc<Conversion>>,
    items: Vec<Item>,
) -> Vec<ErrorRecord> {
    let settings = delivery.settings;
    let (bucket, processors) = (Arc::clone(&settings.bucket), Arc::clone(&settings.processors));
    let plan = Arc::clone(&delivery.plan);
    let (partitions, mut errors) = blocking(move || {
        let (partitions, errors) = partition(&bucket.prefix, &processors, items);
        (split_by_time(&plan, &bucket, partitions), errors)
    })
    .await;
    let mut partitions = partitions.into_iter().peekable();
    while partitions.peek().is_some() {
        let mut uploads = Vec::new();
        for partition in partitions.by_ref().take(CONCURRENT_UPLOADS) {
            uploads.push(deliver_partition(delivery, conversion.cloned(), partition));
        }
        for (delivered, failed) in join_all(uploads).await {
            if !delivered.is_empty() {
                delivery.count(&delivered);
            }
            errors.extend(failed);
        }
    }
    errors
}

fn partition(
    prefix: &Prefix,
    processors: &Processors,
    items: Vec<Item>,
) -> (Vec<Partition>, Vec<ErrorRecord>) {
    if prefix.keys().next().is_none() {
        return (vec![(Vec::new(), items)], Vec::new());
    }
    let (mut partitions, mut errors) = (BTreeMap::<_, Vec<Item>>::new(), Vec::new());
    for item in items {
        let keys = partition_keys(prefix, processors, &item).and_then(|keys| {
            if partitions.contains_key(&keys) {
                Ok(keys)
            } else {
                prefix.check_keys(&keys).map(|()| keys)
            }
        });
        match keys {
            Ok(keys) => partitions.entry(keys).or_default().push(item),
            Err(why) => {
                let code = "DynamicPartitioning.MetadataExtractionFailed";
                errors
                    .push(ErrorRecord::of(&item, Reason::of_record(PROCESSING_FAILED, code, why)));
            }
        }
    }
    (partitions.into_iter().collect(), errors)
}

fn split_by_time(
    plan: &Plan,
    bucket: &Bucket,
    partitions: Vec<Partition>,
) -> Vec<(Place, Vec<Item>)> {
    let (times, mut objects) = (TimePartitions::of(plan, &bucket.prefix, &bucket.zone), Vec::new());
    for (keys, items) in partitions {
        for (time_ms, items) in times.split(items, |item| item.origin.arrived_ms) {
            objects.push((Place { time_ms, keys: keys.clone() }, items));
        }
    }
    objects
}

fn partition_keys(
    prefix: &Prefix,
    processors: &Processors,
    item: &Item,
) -> Result<Vec<String>, String> {
    let record = processors.query.as_ref().map(|_| serde_json::from_slice::<Value>(&item.data));
    let record =
        record.transpose().map_err(|why| format!("the record is not one JSON value: {why}"))?;
    let value = |(source, key): (KeySource, &str)| match (source, &processors.query, &record) {
        (KeySource::Query, Some(query), Some(record)) => query.evaluate(key, record),
        _ => (item.keys.iter().find(|(name, _)| name == key).map(|(_, value)| value.clone()))
            .ok_or_else(|| format!("the function did not return the partition key '{key}'")),
    };
    prefix.keys().map(value).collect()
}

/// Returns the records that are in the bucket, and the others.
async fn deliver_partition(
    delivery: &Delivery<'_>,
    conversion: Option<Arc<Conversion>>,
    (place, mut items): (Place, Vec<Item>),
) -> (Vec<Item>, Vec<ErrorRecord>) {
    let (plan, bucket) = (Arc::clone(&delivery.plan), Arc::clone(&delivery.settings.bucket));
    let delimiter = delivery.settings.processors.delimiter.clone();
    let (object, items, mut errors) =
        blocking(move || match conversion.zip(plan.schema.as_ref()) {
            None => (
                Some(joined_at(&plan, &bucket, "data", &place, &items, &delimiter)),
                items,
                Vec::new(),
            ),
            Some((conversion, schema)) => {
                let id = Id(plan.id).derive("data", items.iter().map(|item| item.origin));
                let (file, errors) = conversion.convert(schema, &mut items);
                let extension = bucket.extension.as_deref().unwrap_or(".parquet");
                let parts = KeyParts {
                    prefix: &bucket.prefix,
                    id,
                    error_type: "",
                    partition_keys: &place.keys,
                    extension,
                };
                let key = bucket.key_at(&plan, place.time_ms, parts);
                let object =
                    (!items.is_empty()).then(|| bucket.object(&key, file, Compression::None));
                (object, items, errors)
            }
        })
        .await;
    let Some(object) = object else { return (items, errors) };
    let Some(duration) = retry_duration(delivery.settings, &delivery.plan) else {
        put(delivery, &object).await;
        return (items, errors);
    };
    match put_unless_refused(delivery, &object, duration).await {
        Ok(()) => (items, errors),
        Err(reason) => {
            errors.extend(ErrorRecord::all(&items, &reason));
            (Vec::new(), errors)
        }
    }
}

/// The object with `items` one after the other, under the plan's time.
pub(super) fn joined(
    plan: &Plan,
    bucket: &Bucket,
    purpose: &str,
    partition_keys: &[String],
    items: &[Item],
    delimiter: &[u8],
) -> Object {
    let place = Place { time_ms: plan.time_ms, keys: partition_keys.to_vec() };
    joined_at(plan, bucket, purpose, &place, items, delimiter)
}

fn joined_at(
    plan: &Plan,
    bucket: &Bucket,
    purpose: &str,
    Place { time_ms, keys: partition_keys }: &Place,
    items: &[Item],
    delimiter: &[u8],
) -> Object {
    let id = Id(plan.id).derive(purpose, items.iter().map(|item| item.origin));
    let extension = bucket.extension.as_deref().unwrap_or(bucket.compression.extension());
    let parts = KeyParts { prefix: &bucket.prefix, id, error_type: "", partition_keys, extension };
    let body = bucket.compression.compress(&id.uuid(), delimited(items, delimiter));
    bucket.object(&bucket.key_at(plan, *time_ms, parts), body, bucket.compression)
}

pub(crate) async fn put_once(delivery: &Delivery<'_>, object: &Object) -> Result<(), PutFailure> {
    let missing = |why| PutFailure { problem: Problem::new("S3.PutFailed", why), is_refusal: true };
    object.put(delivery.sinks.s3().map_err(missing)?).await
}

/// Uploads `object`, however long that takes.
pub(crate) async fn put(delivery: &Delivery<'_>, object: &Object) {
    let mut retries = delivery.endless_retries();
    while let Err(failure) = put_once(delivery, object).await {
        retries.pause(&failure.problem.message, PAUSE_MAX).await;
    }
}

/// Gives up on a partition that S3 has been refusing for `duration`. An outage does not count: it is
/// not caused by the records, and the object may exist.
async fn put_unless_refused(
    delivery: &Delivery<'_>,
    object: &Object,
    duration: Duration,
) -> Result<(), Arc<Reason>> {
    let mut outages = delivery.endless_retries();
    let mut refusals =
        Retries::new(delivery.on_failure, Some(duration), delivery.plan.failing_for, PAUSE_MAX);
    while let Err(PutFailure { problem, is_refusal }) = put_once(delivery, object).await {
        if is_refusal {
            refusals.failed(PROCESSING_FAILED, problem).await?;
        } else {
            outages.pause(&problem.message, PAUSE_MAX).await;
        }
    }
    Ok(())
}

/// Writes records as they were before processing.
pub(crate) async fn back_up(delivery: &Delivery<'_>, bucket: &Arc<Bucket>, items: Vec<Item>) {
    let (plan, bucket) = (Arc::clone(&delivery.plan), Arc::clone(bucket));
    let objects = blocking(move || {
        let groups = split_by_time(&plan, &bucket, vec![(Vec::new(), items)]).into_iter();
        Vec::from_iter(
            groups.map(|(place, items)| joined_at(&plan, &bucket, "backup", &place, &items, &[])),
        )
    });
    for object in objects.await {
        put(delivery, &object).await;
    }
}
