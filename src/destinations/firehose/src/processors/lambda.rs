//! Transformation by a Lambda function.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use isthmus_notify::{Failure, Lambda};
use isthmus_outbound::aws::FunctionArn;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{Batch, Item, Parameters, Stage};
use crate::delivery::{Delivery, runs};
use crate::error_records::{ErrorRecord, PROCESSING_FAILED, Reason};
use crate::isolation::{Blame, Refusal, Sender, send_all};
use crate::plan::{Origin, Step};
use crate::retries::{PAUSE_MAX, Problem, Retries, quote};
use crate::settings::{Kind, Target};
use crate::{Invalid, Plan, blocking};

const TIMEOUT: Duration = Duration::from_secs(300);

/// Lambda's limit for an event and for a result.
const PAYLOAD_BYTES_MAX: usize = 6 << 20;

/// What a record adds to an event beside its data and its key, at most. Batches of small records
/// count it as their size, which keeps events below the limit.
const RECORD_OVERHEAD_BYTES: usize = 200;

const CONCURRENT_INVOCATIONS: usize = 4;

#[derive(Debug)]
pub(crate) struct Function {
    pub(crate) arn: String,
    retries: u32,
    /// The size of the records in one invocation.
    batch_bytes: usize,
}

impl Function {
    pub(super) fn read(kind: Kind, given: &mut Parameters<'_>) -> Result<Function, String> {
        let arn = given.required("LambdaArn")?;
        FunctionArn::parse(arn).ok_or("LambdaArn is not the ARN of a function")?;
        // The operator's credentials replace the role, and the destination's interval this one.
        given.optional("RoleArn");
        given.number("BufferIntervalInSeconds", 0.0, 900.0)?;
        let default_mib = if kind == Kind::Splunk { 0.25 } else { 1.0 };
        let mib = given.number("BufferSizeInMBs", 0.2, 3.0)?.unwrap_or(default_mib);
        Ok(Function {
            arn: arn.to_owned(),
            retries: given.number("NumberOfRetries", 0.0, 300.0)?.map_or(3, |it| it as u32),
            batch_bytes: (mib * f64::from(1 << 20)) as usize,
        })
    }

    /// How much [`transform`] should be given.
    pub(crate) fn bytes_at_once(&self) -> usize {
        self.batch_bytes * CONCURRENT_INVOCATIONS
    }
}

/// Replaces the items of `batch` by what the function returns for them.
pub(crate) async fn transform(
    delivery: &Delivery<'_>,
    function: &Function,
    mut batch: Batch,
) -> Result<Batch, Invalid> {
    let (lambda, items) = (delivery.sinks.lambda()?, std::mem::take(&mut batch.items));
    batch.weight = batch.errors.iter().map(ErrorRecord::weight).sum();
    let is_transformed = |item: &Item| delivery.plan.stage_at(item.origin) == Stage::Transformed;
    let (transformed, items): (Vec<_>, Vec<_>) = items.into_iter().partition(is_transformed);
    let earlier_errors = batch.errors.len();
    delivery.begin(Step::Function);
    // JSON may write a byte of a key as six.
    let weight =
        |item: &Item| item.data.len() + 4 * item.partition_key.len() + RECORD_OVERHEAD_BYTES;
    for group in
        runs(&items, usize::MAX, function.batch_bytes, weight).chunks(CONCURRENT_INVOCATIONS)
    {
        let mut invocations = Vec::new();
        for items in group {
            invocations.push(invoke(delivery, lambda, function, items));
        }
        join_all(invocations).await.into_iter().for_each(|result| batch.append(result));
    }
    let stage = delivery.settings.processors.unpacked_stage();
    batch.errors[earlier_errors..].iter_mut().for_each(|error| error.stage = stage);
    if !transformed.is_empty() {
        transformed.into_iter().for_each(|item| batch.push(item));
        // A redrive has one shard.
        batch.items.sort_by_key(|item| item.origin.offset);
    }
    Ok(batch)
}

async fn invoke(
    delivery: &Delivery<'_>,
    lambda: &Lambda,
    function: &Function,
    items: &[Item],
) -> Batch {
    // A repeat counts attempts from the start. If it were cancelled at a report too, it would never
    // reach the last one.
    let on_failure =
        if delivery.plan.failing_for.is_zero() { delivery.on_failure } else { &|_: &str| () };
    let retries = Retries::new(on_failure, None, Duration::ZERO, PAUSE_MAX);
    let mut calls = Calls { delivery, lambda, function, items, retries, results: BTreeMap::new() };
    let errors = send_all(&mut calls, PROCESSING_FAILED, items).await.into_errors();
    let mut batch = Batch { final_failures: calls.retries.final_failures, ..Batch::default() };
    calls.results.into_values().for_each(|result| batch.append(result));
    errors.into_iter().for_each(|error| batch.push_error(error));
    batch
}

/// The invocations for one batch: more than one if a record makes the function fail.
struct Calls<'c> {
    delivery: &'c Delivery<'c>,
    lambda: &'c Lambda,
    function: &'c Function,
    items: &'c [Item],
    retries: Retries<'c>,
    /// By the index of their first record, which keeps the order.
    results: BTreeMap<usize, Batch>,
}

impl Calls<'_> {
    /// Upserts wait for the end of throttling or an outage, since a redrive cannot update rows.
    /// A timeout is not waited out, because a record may cause it.
    async fn call_in_order(&self, event: Bytes) -> Result<Bytes, Refusal> {
        let upserts =
            matches!(&self.delivery.settings.target, Target::Database(it) if it.upserts());
        let keeps_order = upserts && self.delivery.plan.queued.is_empty();
        let mut retries = self.delivery.endless_retries();
        loop {
            let start = Instant::now();
            match call(self.lambda, &self.function.arn, event.clone()).await {
                Err((Blame::Destination, problem))
                    if keeps_order && !problem.is_final && start.elapsed() < TIMEOUT =>
                {
                    retries.pause(&problem.message, PAUSE_MAX).await;
                }
                result => return result,
            }
        }
    }
}

impl<'c> Sender<'c> for Calls<'c> {
    fn send(&mut self, range: Range<usize>) -> BoxFuture<'_, Result<(), Refusal>> {
        Box::pin(async move {
            let (start, items) = (range.start, Arc::<[Item]>::from(&self.items[range]));
            let id = self.delivery.id("invocation", items.iter().map(|item| item.origin)).uuid();
            let (plan, given) = (Arc::clone(&self.delivery.plan), Arc::clone(&items));
            let event = blocking(move || event(&plan, &id, &given)).await;
            let attempts = self.retries.attempts() + 1;
            let is_last = attempts > self.function.retries;
            let body = self.call_in_order(event).await;
            let body = body.map_err(|(blame, problem)| (blame, problem.final_if(is_last)))?;
            let batch = blocking(move || read_result(&body, &items, attempts)).await;
            let batch = batch.map_err(|problem| (Blame::Crash, problem.final_if(is_last)))?;
            self.results.insert(start, batch);
            Ok(())
        })
    }

    fn retries(&mut self) -> &mut Retries<'c> {
        &mut self.retries
    }
}

async fn call(lambda: &Lambda, arn: &str, event: Bytes) -> Result<Bytes, Refusal> {
    let function = FunctionArn::parse(arn).expect("the settings are checked");
    let name = function.name;
    if event.len() > PAYLOAD_BYTES_MAX {
        let why = format!("the record is too large for an event of {PAYLOAD_BYTES_MAX} bytes");
        return Err((Blame::Records, Problem::new("Lambda.RequestTooLarge", why)));
    }
    let result = lambda.call(function, event, TIMEOUT).await.map_err(|failure| {
        let problem =
            Problem::new("Lambda.InvocationFailed", format!("cannot invoke {name}: {failure}"));
        (Blame::Destination, problem.final_if(matches!(failure, Failure::Permanent(_))))
    })?;
    let result = result.map_err(|error| {
        let why = format!("the function {name} failed: {error}");
        (Blame::Crash, Problem::new("Lambda.FunctionError", why))
    })?;
    if result.len() > PAYLOAD_BYTES_MAX {
        let why = format!("the result of {name} exceeds {PAYLOAD_BYTES_MAX} bytes");
        return Err((Blame::Records, Problem::new("Lambda.FunctionError", why)));
    }
    Ok(result)
}

fn record_id(Origin { shard, offset, subsequence, .. }: Origin) -> String {
    format!("{shard:010}{offset:020}{subsequence:010}")
}

fn event(plan: &Plan, id: &str, items: &[Item]) -> Bytes {
    let mut head = json!({
        "invocationId": id,
        "deliveryStreamArn": plan.arn,
        "region": plan.arn.split(':').nth(3),
    });
    if let Some(source) = &plan.source {
        head["sourceKinesisStreamArn"] = source.arn.as_str().into();
    }
    let records = items.iter().map(|Item { origin, partition_key, data, .. }| {
        let (id, (origin, sequence_number)) = (record_id(*origin), plan.in_source(*origin));
        let mut record = json!({
            "recordId": id,
            "approximateArrivalTimestamp": origin.arrived_ms,
            "data": BASE64_STANDARD.encode(data),
        });
        if plan.source.is_some() {
            record["kinesisRecordMetadata"] = json!({
                "shardId": format!("shardId-{:012}", origin.shard),
                "partitionKey": String::from_utf8_lossy(partition_key),
                "approximateArrivalTimestamp": origin.arrived_ms,
                "sequenceNumber": sequence_number,
                "subsequenceNumber": origin.subsequence,
            });
        }
        record
    });
    head["records"] = records.collect();
    head.to_string().into()
}

#[derive(Deserialize)]
struct Results {
    records: Vec<Returned>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Returned {
    record_id: String,
    result: String,
    data: Option<String>,
    metadata: Option<Metadata>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    partition_keys: Option<BTreeMap<String, Value>>,
}

/// The items keep their order, whatever the order of the results.
pub(crate) fn read_result(body: &[u8], items: &[Item], attempts: u32) -> Result<Batch, Problem> {
    let results: Results = serde_json::from_slice(body).map_err(|error| {
        let detail = quote(&error.to_string(), "");
        let why =
            format!("the function must return records with recordId, result and data{detail}");
        Problem::new("Lambda.JsonMappingException", why)
    })?;
    // `None` for an id that is returned twice.
    let mut by_id = HashMap::new();
    for returned in &results.records {
        by_id.entry(&*returned.record_id).and_modify(|it| *it = None).or_insert(Some(returned));
    }
    let mut batch = Batch::default();
    for item in items {
        let (code, why) = match by_id.get(&*record_id(item.origin)) {
            None => ("Lambda.MissingRecordId", "the function did not return the record"),
            Some(None) => ("Lambda.DuplicatedRecordId", "the function returned the record twice"),
            Some(Some(returned)) => match (returned.result.as_str(), returned.transformed(item)) {
                ("Ok", Some(item)) => {
                    batch.push(item);
                    continue;
                }
                ("Dropped", _) => {
                    batch.dropped += 1;
                    continue;
                }
                ("Ok", None) => ("Lambda.InvalidReturnFormat", "data is missing, or is not base64"),
                ("ProcessingFailed", _) => {
                    ("Lambda.ProcessingFailedStatus", "the function returned ProcessingFailed")
                }
                _ => {
                    ("Lambda.InvalidReturnFormat", "result must be Ok, Dropped or ProcessingFailed")
                }
            },
        };
        let (error_type, message) = (PROCESSING_FAILED, why.to_owned());
        let reason = Reason { error_type, code, message, attempts, ended_ms: None };
        batch.push_error(ErrorRecord::of(item, Arc::new(reason)));
    }
    Ok(batch)
}

/// Functions append `Cg==` to padded text to add a line feed, and some encoders wrap their lines.
pub(crate) fn decode_base64(text: &str) -> Option<Vec<u8>> {
    if let Ok(data) = BASE64_STANDARD.decode(text) {
        return Some(data);
    }
    let (text, mut data) = (text.replace(['\r', '\n'], ""), Vec::new());
    for part in text.as_bytes().chunk_by(|a, b| *a != b'=' || *b == b'=') {
        BASE64_STANDARD.decode_vec(part, &mut data).ok()?;
    }
    Some(data)
}

impl Returned {
    fn transformed(&self, item: &Item) -> Option<Item> {
        let data = decode_base64(self.data.as_ref()?)?.into();
        let keys = self.metadata.iter().filter_map(|it| it.partition_keys.as_ref()).flatten();
        let keys = keys.filter_map(|(name, value)| match value {
            Value::String(text) => Some((name.clone(), text.clone())),
            Value::Number(_) | Value::Bool(_) => Some((name.clone(), value.to_string())),
            _ => None,
        });
        Some(Item { origin: item.origin, partition_key: Bytes::new(), data, keys: keys.collect() })
    }
}
