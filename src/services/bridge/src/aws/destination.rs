//! Sends batches to an SQS queue or an SNS topic.

use std::sync::Arc;
use std::time::Duration;

use isthmus_outbound::aws::s3;
use parking_lot::Mutex;
use serde_json::json;

use super::client::Client;
use super::errors::Error;
use super::outbound::{self, late_ids};
use super::shapes::{BatchResult, Entry, Form, send_batch};
use crate::context::Context;
use crate::definition::{Sending, Service};
use crate::end::{Destination, Failure, Verdict, Work};
use crate::message::Message;
use crate::meter::State;

/// The limits of a message and of a batch, where the queue or topic does not tell its own.
const SQS_BYTES_MAX: u64 = 1 << 20;
const SNS_BYTES_MAX: u64 = 256 << 10;

/// The least limit of a batch at SQS, however small the queue's messages must be.
const SQS_BATCH_BYTES_MIN: usize = 256 << 10;

/// The class name in the pointers of AWS's extended clients.
const POINTER_CLASS: &str = "software.amazon.payloadoffloading.PayloadS3Pointer";

#[derive(Clone)]
struct AwsDestination {
    client: Arc<Client>,
    /// With the size limit that was read last, unless the definition has one.
    how: Arc<Mutex<Arc<Sending>>>,
    reads_limit: bool,
}

fn message_bytes_max(how: &Sending) -> usize {
    how.message_bytes_max.map_or(usize::MAX, |max| max as usize)
}

pub(crate) async fn open(
    cx: &Arc<Context>,
    service: &Service,
    how: &Sending,
) -> Result<Box<dyn Destination>, Failure> {
    let client = Client::new(cx, service)?;
    let told = client.attribute("MaximumMessageSize").await?;
    late_ids::load(cx, service);
    let usual = if service.is_sns { SNS_BYTES_MAX } else { SQS_BYTES_MAX };
    let reads_limit = how.message_bytes_max.is_none();
    let message_bytes_max = how.message_bytes_max.or(told).or(Some(usual));
    let how = Arc::new(Mutex::new(Arc::new(Sending { message_bytes_max, ..how.clone() })));
    Ok(Box::new(AwsDestination { client, how, reads_limit }))
}

impl AwsDestination {
    fn how(&self) -> Arc<Sending> {
        Arc::clone(&self.how.lock())
    }

    /// A topic's limit for a message also applies to a whole batch.
    fn request_bytes_max(&self, how: &Sending) -> usize {
        let least = if self.client.service.is_sns { 0 } else { SQS_BATCH_BYTES_MIN };
        message_bytes_max(how).max(least)
    }

    /// Reads the size limit again. Returns whether it differs from the one in `used`.
    async fn has_new_limit(&self, used: &Sending) -> Result<bool, Failure> {
        let message_bytes_max = self.client.attribute("MaximumMessageSize").await?;
        if message_bytes_max.is_some() {
            *self.how.lock() = Arc::new(Sending { message_bytes_max, ..used.clone() });
        }
        Ok(message_bytes_max.is_some() && message_bytes_max != used.message_bytes_max)
    }

    /// Sends a batch. If the size limit has changed, its rejections are void: a higher limit may
    /// admit those messages, and under a lower one their bodies may go to S3.
    async fn send_checked(
        &self,
        batch: &[Message],
        verdicts: &mut [Verdict],
    ) -> Result<(), Failure> {
        let how = self.how();
        let result = self.send_batch(&how, batch, verdicts).await;
        let was_refused = has_rejections(verdicts) || verdicts.contains(&Verdict::BatchRefused);
        if !self.reads_limit || !was_refused {
            return result;
        }
        let has_changed = self.has_new_limit(&how).await;
        if has_changed != Ok(false) {
            withdraw_rejections(verdicts);
        }
        result.and(has_changed.map(drop))
    }

    /// The entry for `message`, or why it can never be sent. A body that is too large is stored in S3
    /// first, under a key that is the same for every try.
    async fn entry<'m>(
        &self,
        how: &Sending,
        message: &'m Message,
    ) -> Result<Result<Entry<'m>, String>, Error> {
        let (service, max) = (&self.client.service, message_bytes_max(how));
        let build =
            |pointer| outbound::entry_to_send(&self.client.cx, message, service, how, pointer);
        let mut entry = build(None);
        if let Some(bucket) = &service.bucket
            && let Ok(large) = &mut entry
            && large.bytes > max
        {
            let text = std::mem::take(&mut large.message_body).into_owned();
            let key = format!("{:032x}", message.retry_id);
            let pointer = json!([POINTER_CLASS, { "s3BucketName": bucket.name, "s3Key": key }]);
            entry = build(Some(pointer.to_string()));
            if entry.is_ok() {
                self.client.s3(bucket, s3::Request::put_object(&key, text.into())).await?;
            }
        }
        Ok(entry.and_then(|entry| match entry.bytes {
            bytes if bytes <= max => Ok(entry),
            bytes => Err(format!("it has {bytes} bytes with its attributes, and the limit is {max}; larger bodies need a bucket")),
        }))
    }

    /// A request to SNS has one trace header for all its entries.
    fn can_join(&self, entries: &[Entry<'_>], entry: &Entry<'_>) -> bool {
        !self.client.service.is_sns
            || entries.first().is_none_or(|first| first.trace_header == entry.trace_header)
    }

    async fn request(&self, entries: &[Entry<'_>]) -> Result<BatchResult, Error> {
        let Service { is_sns, resource, .. } = &self.client.service;
        if *is_sns {
            BatchResult::of_sns(&self.client.sns(Form::publish_batch(resource, entries)).await?)
        } else {
            self.client
                .sqs_json("SendMessageBatch", send_batch(resource, entries), Duration::ZERO)
                .await
        }
    }

    async fn send_batch(
        &self,
        how: &Sending,
        batch: &[Message],
        verdicts: &mut [Verdict],
    ) -> Result<(), Failure> {
        let (mut entries, mut places) =
            (Vec::with_capacity(batch.len()), Vec::with_capacity(batch.len()));
        let mut room = self.request_bytes_max(how);
        for (at, message) in batch.iter().enumerate() {
            let entry = match self.entry(how, message).await.map_err(|it| it.failure.at("S3")) {
                Ok(entry) => entry,
                // Messages that need no bucket can pass meanwhile.
                Err(failure) if failure.is_outage() && failure.state != State::Refused => {
                    verdicts[at] = Verdict::Retry(failure);
                    break;
                }
                Err(failure) => return Err(failure),
            };
            match entry {
                // Nothing overtakes a rejection that may still be withdrawn.
                Ok(_) if self.reads_limit && has_rejections(verdicts) => break,
                Ok(entry) if entry.bytes > room || !self.can_join(&entries, &entry) => break,
                Ok(entry) => {
                    room -= entry.bytes;
                    entries.push(entry);
                    places.push(at);
                }
                Err(reason) => verdicts[at] = Verdict::Rejected(reason),
            }
        }
        if entries.is_empty() {
            return Ok(());
        }
        let (cx, service) = (&self.client.cx, &self.client.service);
        late_ids::save(cx, service).await?;
        let results = self.request(&entries).await;
        for (entry, at) in entries.iter().zip(&places) {
            outbound::record_sent(cx, &batch[*at], entry, how);
        }
        // If this node no longer leads, nothing is settled, and the next leader records them.
        late_ids::save(cx, service).await.ok();
        let results = match results {
            Ok(results) => results,
            Err(error) => return error.apply(places.into_iter(), verdicts),
        };
        let (mut result, mut stats) = (Ok(()), self.client.cx.meter.lock());
        for (entry, at) in entries.iter().zip(places) {
            verdicts[at] = match results.of(&entry.id) {
                Ok(()) => {
                    stats.counts.trimmed += u64::from(entry.is_trimmed);
                    Verdict::Accepted
                }
                Err(error) if error.is_in_doubt => {
                    result = Err(error.failure);
                    Verdict::InDoubt
                }
                Err(error) if error.is_final() => Verdict::Rejected(error.failure.text.to_string()),
                Err(error) => Verdict::Retry(error.failure),
            };
        }
        result
    }
}

fn has_rejections(verdicts: &[Verdict]) -> bool {
    verdicts.iter().any(|verdict| matches!(verdict, Verdict::Rejected(_)))
}

/// The rejected messages go into another batch.
fn withdraw_rejections(verdicts: &mut [Verdict]) {
    for verdict in verdicts.iter_mut().filter(|each| matches!(each, Verdict::Rejected(_))) {
        *verdict = Verdict::Unsent;
    }
}

impl Destination for AwsDestination {
    fn send<'a>(&'a mut self, batch: &'a [Message], verdicts: &'a mut [Verdict]) -> Work<'a> {
        Box::pin(self.send_checked(batch, verdicts))
    }

    fn batch_bytes_max(&self) -> usize {
        self.request_bytes_max(&self.how())
    }

    fn share(&self) -> Option<Box<dyn Destination>> {
        Some(Box::new(self.clone()))
    }
}
