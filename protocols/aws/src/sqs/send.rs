//! SendMessage and SendMessageBatch.

use std::borrow::Cow;
use std::sync::Arc;

use isthmus_aws_mapping::text::is_legal;
use isthmus_broker::Client;
use isthmus_model::{EnqueueOptions, Enqueued, PublishRefusal};

use super::lookup::Named;
use crate::common::answer::Answer;
use crate::common::attributes;
use crate::common::batch;
use crate::common::body_md5::md5_of_each;
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::head::{Field, write_field};
use crate::common::message::{
    Draft, Message, Receipt, message_id, message_ids, sequence_number, too_long, visible,
};
use crate::common::queue::{Queue, refusal};
use crate::common::stats::add;
use crate::common::throttle::retry_while_throttled;
use crate::common::value::Fields;

/// The largest batch, in bytes.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// The name of a batch's entries in a form.
const ENTRY: &str = "SendMessageBatchRequestEntry";

/// Why a message of a batch is refused.
enum Refused {
    /// The others are sent.
    Alone(Error),
    /// Nothing is sent.
    Whole(Error),
}

impl From<Error> for Refused {
    fn from(error: Error) -> Refused {
        Refused::Alone(error)
    }
}

fn invalid(text: impl Into<Cow<'static, str>>) -> Error {
    Error::new(Code::InvalidParameterValue, text)
}

impl<'v> Message<'v> {
    fn read(fields: Fields<'v, '_>, queue: &Queue) -> Result<Message<'v>, Refused> {
        const NOT_FOR_TYPE: &str =
            "The request include parameter that is not valid for this queue type.";
        let body = fields.required("MessageBody")?;
        if !is_legal(&body) {
            let text = "Invalid characters found. Valid unicode characters are #x9 | #xA | #xD | \
                        #x20 to #xD7FF | #xE000 to #xFFFD | #x10000 to #x10FFFF";
            return Err(Error::new(Code::InvalidMessageContents, text)
                .explained("the message body has a control character that SQS does not allow")
                .into());
        }
        let delay = fields.number("DelaySeconds")?;
        if let Some(delay) = delay
            && !(0..=900).contains(&delay)
        {
            let reason = "DelaySeconds must be >= 0 and <= 900.";
            let error = Error::value(&delay.to_string(), "DelaySeconds", reason);
            return Err(error.explained("the delay must be from 0 to 900 seconds").into());
        }
        let delay = delay.and_then(|delay| u32::try_from(delay).ok());
        let group = visible(fields, "MessageGroupId")?;
        let deduplication_id = visible(fields, "MessageDeduplicationId")?;
        if queue.is_fifo {
            if let Some(delay @ 1..) = delay {
                let error = Error::value(&delay.to_string(), "DelaySeconds", NOT_FOR_TYPE);
                return Err(error
                    .explained("a FIFO queue has one delay for all its messages")
                    .into());
            }
            if group.is_none() {
                return Err(Refused::Whole(Error::missing("MessageGroupId")));
            }
            if deduplication_id.is_none() && !queue.by_content {
                let error = invalid(
                    "The queue should either have ContentBasedDeduplication enabled or \
                     MessageDeduplicationId provided explicitly",
                );
                let why = "the deduplication ID is required, unless the queue has content-based \
                           deduplication";
                return Err(Refused::Whole(error.explained(why)));
            }
        } else if let Some(id) = &deduplication_id {
            let error = Error::value(id, "MessageDeduplicationId", NOT_FOR_TYPE);
            return Err(error.explained("a deduplication ID is only for FIFO queues").into());
        }
        let mut message = Message {
            body,
            body_md5: None,
            attributes: attributes::read(fields)?,
            trace_header: attributes::read_trace_header(fields)?,
            delay_s: if queue.is_fifo { queue.delay_s } else { delay.unwrap_or(queue.delay_s) },
            group,
            deduplication_id,
        };
        if queue.is_fifo && message.deduplication_id.is_none() {
            message.identify_by_content();
        }
        Ok(message)
    }
}

impl Receipt {
    fn write(&self, answer: &mut Answer) {
        answer.id("MessageId", &self.message_id);
        answer.hex("MD5OfMessageBody", &self.body_md5);
        if let Some(md5) = &self.attributes_md5 {
            answer.hex("MD5OfMessageAttributes", md5);
        }
        if let Some(md5) = &self.trace_md5 {
            answer.hex("MD5OfMessageSystemAttributes", md5);
        }
        if let Some(sequence) = self.sequence {
            answer.text("SequenceNumber", &sequence_number(sequence));
        }
    }
}

/// Messages on their way into a queue.
struct Outgoing<'q> {
    queue: &'q Queue,
    sender: &'q str,
    /// The request's X-Ray header.
    trace: Option<&'q str>,
    draft: Draft,
    each: Vec<EnqueueOptions>,
    receipts: Vec<Receipt>,
}

impl<'q> Outgoing<'q> {
    /// For `count` messages of about `bytes` together.
    fn new(call: &'q Call<'_>, queue: &'q Queue, count: usize, bytes: usize) -> Outgoing<'q> {
        let draft = Draft::new(call.env(), "", &queue.name, count, bytes);
        let (each, receipts) = (Vec::with_capacity(count), Vec::with_capacity(count));
        let trace = attributes::trace_header_of(call.headers);
        Outgoing { queue, sender: call.caller.user.name(), trace, draft, each, receipts }
    }

    fn add(&mut self, message: &Message<'_>, message_id: [u8; 16]) {
        let identity = message.identity(self.queue.by_group, message_id);
        self.each.push(EnqueueOptions { delay_ms: message.delay_s * 1_000, identity });
        // It is not an attribute that the client has sent, so the receipt has no MD5 of it.
        let trace = self.trace.filter(|_| message.trace_header.is_none());
        self.receipts.push(self.draft.add(message, message_id, self.sender, |head| {
            if let Some(trace) = trace {
                write_field(head, Field::TraceHeader, trace.as_bytes());
            }
        }));
    }

    /// Stores them. Each has a receipt, or is refused.
    async fn send(self, client: &Client) -> Result<Vec<Result<Receipt, Error>>, Error> {
        let is_fifo = self.queue.is_fifo;
        let (name, batch) = (&self.queue.name, self.draft.finish());
        let results = retry_while_throttled(|| {
            client.try_enqueue(name, Arc::clone(&batch), self.each.clone())
        })
        .await?;
        let told = |(mut receipt, result): (Receipt, Result<Enqueued, PublishRefusal>)| {
            let Enqueued { sequence, duplicate_of } = result.map_err(refusal)?;
            receipt.sequence = is_fifo.then_some(sequence);
            receipt.message_id = duplicate_of.unwrap_or(receipt.message_id);
            Ok(receipt)
        };
        Ok(self.receipts.into_iter().zip(results).map(told).collect())
    }
}

/// SendMessage
pub(crate) async fn one(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let Named { account, queue } = call.queue(fields).await?;
    call.check_transport(queue.requests_encryption)?;
    let message = Message::read(fields, &queue).map_err(|refused| match refused {
        Refused::Alone(error) | Refused::Whole(error) => error,
    })?;
    let bytes = message.bytes();
    if bytes > queue.message_bytes_max {
        let max = queue.message_bytes_max;
        return Err(invalid(format!(
            "One or more parameters are invalid. Reason: Message must be shorter than {max} bytes."
        ))
        .explained(too_long(bytes, max)));
    }
    let mut outgoing = Outgoing::new(call, &queue, 1, bytes);
    outgoing.add(&message, message_id(call.env()));
    let mut answer = call.answer(256);
    for receipt in outgoing.send(&account.client).await? {
        receipt?.write(&mut answer);
    }
    count(call, 1, bytes);
    Ok(answer)
}

/// SendMessageBatch
pub(crate) async fn batch(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let entries = batch::entries(fields, ENTRY)?;
    let Named { account, queue } = call.queue(fields).await?;
    call.check_transport(queue.requests_encryption)?;
    let mut messages = Vec::with_capacity(entries.len());
    let mut bytes = 0;
    for ((id, entry), number) in entries.into_iter().zip(1_u8..) {
        let message = match Message::read(entry, &queue) {
            Ok(message) => Ok(message),
            Err(Refused::Alone(error)) if error == Error::missing("MessageBody") => {
                let text = format!("No Value Found for {ENTRY}.{number}.MessageBody.");
                Err(Error::new(Code::EmptyValue, text))
            }
            Err(Refused::Alone(error)) => Err(error),
            Err(Refused::Whole(error)) => return Err(invalid(error.message)),
        };
        bytes += message.as_ref().map_or(0, Message::bytes);
        messages.push((id, message));
    }
    if bytes > BATCH_BYTES_MAX {
        let text = format!(
            "Batch requests cannot be longer than {BATCH_BYTES_MAX} bytes. You have sent {bytes} \
             bytes."
        );
        return Err(Error::new(Code::BatchRequestTooLong, text));
    }
    digest_bodies(messages.iter_mut().filter_map(|(_, message)| message.as_mut().ok()).collect());
    let mut outgoing = Outgoing::new(call, &queue, messages.len(), bytes);
    let ids = message_ids(call.env(), messages.len());
    // Of those that are sent the receipt comes later.
    let mut results: batch::Results<'_, Option<Receipt>> = Vec::with_capacity(ids.len());
    for ((id, message), message_id) in messages.iter_mut().zip(ids) {
        let result = message.as_ref().map_err(Error::clone).and_then(|message| {
            let max = queue.message_bytes_max;
            if message.bytes() > max {
                return Err(invalid(format!(
                    "One or more parameters cannot be validated. Reason: Message must be shorter \
                     than {max} bytes."
                )));
            }
            outgoing.add(message, message_id);
            Ok(None)
        });
        results.push((std::mem::take(id), result));
    }
    if !outgoing.receipts.is_empty() {
        let mut receipts = outgoing.send(&account.client).await?.into_iter();
        for (_, result) in results.iter_mut().filter(|(_, result)| result.is_ok()) {
            *result = receipts.next().transpose();
        }
    }
    let sent = results.iter().filter(|(_, result)| result.is_ok()).count();
    count(call, sent, bytes);
    let mut answer = call.answer(300 * results.len());
    batch::write(&mut answer, "SendMessageBatchResultEntry", &results, |answer, receipt| {
        if let Some(receipt) = receipt {
            receipt.write(answer);
        }
    });
    Ok(answer)
}

/// Notes the MD5 of each body, which is quicker for all at once.
fn digest_bodies(messages: Vec<&mut Message<'_>>) {
    let bodies: Vec<&[u8]> = messages.iter().map(|message| message.body.as_bytes()).collect();
    let digests = md5_of_each(&bodies);
    for (message, md5) in messages.into_iter().zip(digests) {
        message.body_md5 = Some(md5);
    }
}

fn count(call: &Call<'_>, messages: usize, bytes: usize) {
    let counts = &call.connection.shared.counts;
    add(&counts.sent, messages as u64);
    add(&counts.sent_bytes, bytes as u64);
}
