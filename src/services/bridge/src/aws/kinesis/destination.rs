//! Sends batches to a Kinesis stream.
//!
//! PutRecords keeps no order, and fails entry by entry. The pump's lanes keep the order of each
//! partition key, by sending its next record only after the last one was accepted.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::shapes::{PutResponse, PutResult};
use crate::aws::client::Client;
use crate::aws::errors::Error;
use crate::context::Context;
use crate::definition::Service;
use crate::end::{Cause, Destination, Failure, Verdict, Work};
use crate::message::Message;

/// The limit of a record with its key, where the stream does not report its own.
const RECORD_BYTES_MAX: u64 = 1 << 20;

/// The limit of a request in streams without large records.
const BATCH_BYTES_MAX: usize = 5 << 20;

#[derive(Clone)]
struct KinesisDestination {
    client: Arc<Client>,
    record_bytes_max: usize,
}

pub(crate) async fn open(
    cx: &Arc<Context>,
    service: &Service,
    record_bytes_max: Option<u64>,
) -> Result<Box<dyn Destination>, Failure> {
    let client = Client::new(cx, service)?;
    let reported = match client.describe_stream().await {
        Ok(summary) => summary.record_kib_max.map(|kib| kib.saturating_mul(1024)),
        // Many policies allow only PutRecords.
        Err(error) if error.is_denial() && !cx.is_test => None,
        Err(error) => return Err(error.failure),
    };
    let record_bytes_max = record_bytes_max.or(reported).unwrap_or(RECORD_BYTES_MAX) as usize;
    Ok(Box::new(KinesisDestination { client, record_bytes_max }))
}

fn key_of(message: &Message) -> &str {
    message.partition_key.as_deref().unwrap_or_default()
}

/// The entry of PutRecords for `message`.
pub(crate) fn entry(message: &Message) -> Value {
    let mut entry = json!({ "PartitionKey": key_of(message) });
    entry["Data"] = STANDARD.encode(&message.body).into();
    entry
}

/// An entry fails because of its shard, never because of its record.
fn verdict(result: PutResult) -> Verdict {
    match (result.error_code, result.sequence_number) {
        (None, Some(_)) => Verdict::Accepted,
        (None, None) => Verdict::InDoubt,
        (Some(code), _) => {
            let error = Error::new(&code, &result.error_message.unwrap_or_default(), false);
            Verdict::Retry(error.failure.caused_by(Cause::Outage))
        }
    }
}

impl KinesisDestination {
    async fn put(&self, batch: &[Message], verdicts: &mut [Verdict]) -> Result<(), Failure> {
        let (mut entries, mut places, mut total) = (Vec::new(), Vec::new(), 0);
        for (at, message) in batch.iter().enumerate() {
            let (bytes, max) = (message.body.len() + key_of(message).len(), self.record_bytes_max);
            if bytes > max {
                let reason = format!("it has {bytes} bytes with its key, and the limit is {max}");
                verdicts[at] = Verdict::Rejected(reason);
                continue;
            }
            total += bytes;
            if total > BATCH_BYTES_MAX && !entries.is_empty() {
                break;
            }
            entries.push(entry(message));
            places.push(at);
        }
        if entries.is_empty() {
            return Ok(());
        }
        let mut request = self.client.stream();
        request["Records"] = Value::Array(entries);
        let body = request.to_string();
        drop(request);
        let results = match self.client.kinesis::<PutResponse>("PutRecords", body).await {
            Ok(response) if response.records.len() == places.len() => response.records,
            Ok(_) => return Error::unreadable().apply(places.into_iter(), verdicts),
            Err(error) => return error.apply(places.into_iter(), verdicts),
        };
        places.into_iter().zip(results).for_each(|(at, result)| verdicts[at] = verdict(result));
        match verdicts.contains(&Verdict::InDoubt) {
            true => Err(Error::unreadable().failure),
            false => Ok(()),
        }
    }
}

impl Destination for KinesisDestination {
    fn send<'a>(&'a mut self, batch: &'a [Message], verdicts: &'a mut [Verdict]) -> Work<'a> {
        Box::pin(self.put(batch, verdicts))
    }

    fn batch_bytes_max(&self) -> usize {
        BATCH_BYTES_MAX
    }

    fn share(&self) -> Option<Box<dyn Destination>> {
        Some(Box::new(self.clone()))
    }
}
