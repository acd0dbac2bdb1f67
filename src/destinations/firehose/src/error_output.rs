//! Where error records go: under the error prefix in S3, or else into the error queue.

use std::sync::Arc;
use std::time::Duration;

use crate::delivery::{Delivery, runs};
use crate::error_records::ErrorRecord;
use crate::plan::{Id, Origin, Step};
use crate::processors::Item;
use crate::retries::PAUSE_MAX;
use crate::settings::Target;
use crate::targets::bucket::{KeyParts, Object};
use crate::targets::s3;
use crate::time_partitions::TimePartitions;
use crate::{ErrorQueue, Invalid, QueuedRecord, blocking};

/// The size of an object with error records, before compression.
const OBJECT_BYTES_MAX: usize = 16 << 20;

const APPEND_BYTES_MAX: usize = 1 << 20;

/// An upload that fails without a refusal may have been stored. Repeating it avoids a second copy.
const UPLOAD_ATTEMPTS: u32 = 3;
const UPLOAD_PAUSE: Duration = Duration::from_secs(1);

/// Durably sets aside records that have passed all processors.
pub(crate) async fn write(delivery: &mut Delivery<'_>, errors: Vec<ErrorRecord>) {
    let stage = delivery.settings.processors.last_stage();
    let errors = errors.into_iter().map(|error| ErrorRecord { stage, ..error });
    write_unprocessed(delivery, errors.collect()).await;
}

/// The same for records that a processor has refused, and given their stage.
pub(crate) async fn write_unprocessed(delivery: &mut Delivery<'_>, mut errors: Vec<ErrorRecord>) {
    errors.sort_by_key(|error| error.reason.error_type);
    let Some(last) = errors.last() else { return };
    delivery.outcome.last_error = Some(last.reason.message.clone());
    delivery.outcome.error_records += errors.len() as u64;
    errors.retain(|error| !is_queued(delivery, error.origin));
    delivery.begin(Step::ErrorOutput);
    let bucket = &delivery.settings.bucket;
    let times = TimePartitions::of(&delivery.plan, &bucket.error_prefix, &bucket.zone);
    let place = |it: &ErrorRecord| (it.reason.error_type, times.time_of(it.origin.arrived_ms));
    errors.sort_by_key(place);
    let by_place = errors.chunk_by(|a, b| place(a) == place(b));
    let by_object =
        by_place.flat_map(|all| runs(all, usize::MAX, OBJECT_BYTES_MAX, ErrorRecord::weight));
    for errors in Vec::from_iter(by_object) {
        if !delivery.queues_errors {
            let id = delivery.id(errors[0].reason.error_type, errors.iter().map(|it| it.origin));
            let records = to_queued(delivery, errors);
            let object = object(delivery, id, place(&errors[0]).1, records).await;
            if upload(delivery, &object).await {
                continue;
            }
        }
        let queue =
            delivery.plan.error_queue.as_deref().expect("only an export has no error queue");
        append(delivery, queue, errors).await;
    }
    delivery.begin(Step::Destination);
}

/// Uploads an object about failed records. Returns false if they must go to the queue instead.
pub(crate) async fn upload(delivery: &mut Delivery<'_>, object: &Object) -> bool {
    let mut attempts = 1;
    while let Err(failure) = s3::put_once(delivery, object).await {
        if failure.is_refusal || attempts == UPLOAD_ATTEMPTS {
            delivery.queues_errors = true;
            delivery.outcome.error_output_failure = Some(failure.problem.message);
            return false;
        }
        attempts += 1;
        tokio::time::sleep(UPLOAD_PAUSE).await;
    }
    true
}

async fn append(delivery: &Delivery<'_>, queue: &dyn ErrorQueue, errors: &[ErrorRecord]) {
    for errors in runs(errors, usize::MAX, APPEND_BYTES_MAX, ErrorRecord::weight) {
        let records = to_queued(delivery, errors);
        let encoded =
            blocking(move || Vec::from_iter(records.iter().map(QueuedRecord::encode))).await;
        let mut retries = delivery.endless_retries();
        while let Err(why) = queue.append(&encoded).await {
            retries.pause(&why, PAUSE_MAX).await;
        }
    }
}

fn to_queued(delivery: &Delivery<'_>, errors: &[ErrorRecord]) -> Vec<QueuedRecord> {
    errors.iter().map(|it| it.to_queued(&delivery.plan, id_of(delivery, it.origin))).collect()
}

/// A redriven record that fails again keeps its id, so that a replay still finds it.
fn id_of(delivery: &Delivery<'_>, origin: Origin) -> u128 {
    let queued = delivery.plan.queued_at(origin).filter(|_| origin.subsequence == 0);
    queued.map_or_else(|| delivery.numbering.derive("error", [origin]).0, |queued| queued.id)
}

fn is_queued(delivery: &Delivery<'_>, origin: Origin) -> bool {
    let plan = &delivery.plan;
    let queue = plan.error_queue.as_ref().filter(|_| plan.is_repeat || plan.is_rewound);
    queue.is_some_and(|queue| queue.contains(id_of(delivery, origin)))
}

/// Removes the items that are in the error queue, since a redrive would duplicate them.
pub(crate) fn skip_queued(delivery: &mut Delivery<'_>, items: &mut Vec<Item>) {
    let skips = match &delivery.settings.target {
        // A repeat must keep its object keys or request ids, which depend on all items.
        Target::S3(_) | Target::HttpEndpoint(_) => false,
        // An upsert adds no duplicate, and needs its records in order.
        Target::Database(database) => !database.upserts(),
        Target::Search(_) | Target::Splunk(_) => true,
    };
    if skips {
        let count = items.len();
        items.retain(|item| !is_queued(delivery, item.origin));
        delivery.outcome.error_records += (count - items.len()) as u64;
    }
}

/// Makes one attempt to write the plan's queued records under the error prefix.
pub(crate) async fn export(delivery: &Delivery<'_>) -> Result<(), Invalid> {
    let mut records = delivery.plan.queued.clone();
    records.sort_by(|a, b| a.failure.error_type.cmp(&b.failure.error_type));
    let by_type = records.chunk_by(|a, b| a.failure.error_type == b.failure.error_type);
    for records in Vec::from_iter(by_type) {
        // A repeat begins with the same record and may have more, so it replaces the object.
        let id = delivery.id(&records[0].failure.error_type, [records[0].origin]);
        let object = object(delivery, id, delivery.plan.time_ms, records.to_vec()).await;
        s3::put_once(delivery, &object).await.map_err(|it| Invalid(it.problem.message))?;
    }
    Ok(())
}

/// The object for records of one error type.
async fn object(
    delivery: &Delivery<'_>,
    id: Id,
    time_ms: u64,
    records: Vec<QueuedRecord>,
) -> Object {
    let (plan, bucket) = (Arc::clone(&delivery.plan), Arc::clone(&delivery.settings.bucket));
    let function = delivery.settings.processors.lambda.as_ref().map(|it| it.arn.clone());
    blocking(move || {
        let mut lines = Vec::new();
        records.iter().for_each(|record| record.write_line(function.as_deref(), &mut lines));
        let error_type = records.first().map_or("", |record| &record.failure.error_type);
        let (prefix, extension) = (&bucket.error_prefix, bucket.compression.extension());
        let parts = KeyParts { prefix, id, error_type, partition_keys: &[], extension };
        let body = bucket.compression.compress(&id.uuid(), [&lines[..]].into_iter());
        bucket.object(&bucket.key_at(&plan, time_ms, parts), body, bucket.compression)
    })
    .await
}
