//! SendMessage and SendMessageBatch.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_broker::{Client, Environment};
use isthmus_model::{
    Batch, CommandError, EncodingId, EnqueueOptions, Enqueued, Identity, NO_TTL, PublishRefusal,
    Record, RecordFlags, Sequence, Span,
};
use tokio::time::Instant;

use crate::answer::Answer;
use crate::attributes::{self, Attribute, is_legal, md5_of_all};
use crate::batch;
use crate::body_md5::{md5_of, md5_of_each};
use crate::call::{Call, Named};
use crate::convert::{BASE64, ENCODING};
use crate::error::{Code, Error};
use crate::figures::add;
use crate::head::{Field, Fixed, as_uuid, write_attribute, write_field};
use crate::queue::Queue;
use crate::value::Fields;

/// How long equal messages are noticed, in milliseconds.
pub(crate) const REMEMBERED_MS: u32 = 300_000;

/// The largest batch, in bytes.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// How long a sender is held while the broker takes no messages, before he is told to come again.
const PATIENCE: Duration = Duration::from_secs(1);

/// The pause before that is tried again.
const PAUSE: Duration = Duration::from_millis(50);

/// The attribute by which the SQS JMS library says that a body is base64.
pub(crate) const JMS_TYPE: &str = "JMS_SQSMessageType";
/// Its value then.
pub(crate) const JMS_BYTES: &str = "byte";

/// A message that is sent.
#[derive(Default)]
pub(crate) struct Message<'v> {
    pub(crate) body: Cow<'v, str>,
    /// The MD5 of `body`, if it is known already.
    pub(crate) body_md5: Option<[u8; 16]>,
    pub(crate) attributes: Vec<Attribute<'v>>,
    pub(crate) trace_header: Option<Attribute<'v>>,
    pub(crate) delay_s: u32,
    pub(crate) group: Option<Cow<'v, str>>,
    pub(crate) deduplication_id: Option<Cow<'v, str>>,
}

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

/// Reads a name that may have whatever can be seen.
pub(crate) fn visible<'v>(
    fields: Fields<'v, '_>,
    name: &str,
) -> Result<Option<Cow<'v, str>>, Error> {
    let Some(text) = fields.text(name)? else { return Ok(None) };
    if (1..=128).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(Some(text));
    }
    let reason = format!(
        "{name} can only include alphanumeric and punctuation characters. 1 to 128 in length."
    );
    Err(Error::value(&text, name, &reason))
}

impl<'v> Message<'v> {
    fn read(fields: Fields<'v, '_>, queue: &Queue) -> Result<Message<'v>, Refused> {
        const NOT_FOR_TYPE: &str =
            "The request include parameter that is not valid for this queue type.";
        let body = fields.required("MessageBody")?;
        if !is_legal(&body) {
            let text = "Invalid characters found. Valid unicode characters are #x9 | #xA | #xD | \
                        #x20 to #xD7FF | #xE000 to #xFFFD | #x10000 to #x10FFFF";
            return Err(Error::new(Code::InvalidMessageContents, text).into());
        }
        let delay = fields.number("DelaySeconds")?;
        if let Some(delay) = delay
            && !(0..=900).contains(&delay)
        {
            let reason = "DelaySeconds must be >= 0 and <= 900.";
            return Err(Error::value(&delay.to_string(), "DelaySeconds", reason).into());
        }
        let delay = delay.and_then(|delay| u32::try_from(delay).ok());
        let group = visible(fields, "MessageGroupId")?;
        let deduplication_id = visible(fields, "MessageDeduplicationId")?;
        if queue.is_fifo {
            if let Some(delay @ 1..) = delay {
                return Err(Error::value(&delay.to_string(), "DelaySeconds", NOT_FOR_TYPE).into());
            }
            if group.is_none() {
                return Err(Refused::Whole(Error::missing("MessageGroupId")));
            }
            if deduplication_id.is_none() && !queue.by_content {
                return Err(Refused::Whole(invalid(
                    "The queue should either have ContentBasedDeduplication enabled or \
                     MessageDeduplicationId provided explicitly",
                )));
            }
        } else if let Some(id) = &deduplication_id {
            return Err(Error::value(id, "MessageDeduplicationId", NOT_FOR_TYPE).into());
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

    /// What counts towards its size.
    pub(crate) fn bytes(&self) -> usize {
        self.body.len() + self.attributes.iter().map(Attribute::bytes).sum::<usize>()
    }

    /// What its attributes say is base64: others get the bytes.
    fn decoded(&self) -> Option<Vec<u8>> {
        let says = |name: &str, value: &str| {
            let mut named = self.attributes.iter().filter(|attribute| attribute.name == name);
            named.any(|attribute| attribute.text() == Some(value))
        };
        let is_coded = says(ENCODING, BASE64) || says(JMS_TYPE, JMS_BYTES);
        // What is not written as we would write it again stays a text.
        is_coded.then(|| STANDARD.decode(self.body.as_bytes()).ok()).flatten()
    }

    /// Makes the hash of its body its deduplication id.
    pub(crate) fn identify_by_content(&mut self) {
        let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, self.body.as_bytes());
        let id = crate::answer::hex(hash.as_ref(), &mut [0; 64]).to_owned();
        self.deduplication_id = Some(id.into());
    }

    /// What tells it from others, if it has a deduplication id.
    pub(crate) fn identity(&self, by_group: bool, message_id: [u8; 16]) -> Option<Identity> {
        let group = self.group.as_deref().filter(|_| by_group).unwrap_or_default();
        // Neither has a byte 0.
        let key = [group.as_bytes(), b"\0", self.deduplication_id.as_ref()?.as_bytes()].concat();
        Some(Identity { key, remembered_ms: REMEMBERED_MS, message_id })
    }
}

/// What the sender is told of a message.
pub(crate) struct Receipt {
    message_id: [u8; 16],
    body_md5: [u8; 16],
    attributes_md5: Option<[u8; 16]>,
    trace_md5: Option<[u8; 16]>,
    /// In FIFO queues.
    sequence: Option<Sequence>,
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

/// A sequence as FIFO queues show it: 20 digits, which grow.
pub(crate) fn sequence_number(sequence: Sequence) -> String {
    (18_850_000_000_000_000_000_u128 + u128::from(sequence)).to_string()
}

/// A batch that is being written. All its messages have the same address.
pub(crate) struct Draft {
    exchange: Span,
    routing_key: Span,
    sent_ms: u64,
    chunk: Vec<u8>,
    records: Vec<Record>,
}

impl Draft {
    /// For messages of about `bytes` together.
    pub(crate) fn new(env: &Environment, exchange: &str, routing_key: &str, bytes: usize) -> Draft {
        let mut chunk = Vec::with_capacity(bytes + routing_key.len() + 2_048);
        chunk.extend_from_slice(exchange.as_bytes());
        chunk.extend_from_slice(routing_key.as_bytes());
        let routing_key = Span::new(exchange.len(), routing_key.len());
        let exchange = Span::new(0, exchange.len());
        Draft { exchange, routing_key, sent_ms: env.now_ms(), chunk, records: Vec::new() }
    }

    /// Adds a message whose head `write_head` appends.
    pub(crate) fn push(&mut self, body: &[u8], write_head: impl FnOnce(&mut Vec<u8>)) {
        let head_at = self.chunk.len();
        write_head(&mut self.chunk);
        let body_at = self.chunk.len();
        self.chunk.extend_from_slice(body);
        self.records.push(Record {
            exchange: self.exchange,
            routing_key: self.routing_key,
            head: Span::new(head_at, body_at - head_at),
            body: Span::new(body_at, body.len()),
            ttl_ms: NO_TTL,
            priority: 0,
            flags: RecordFlags::DURABLE,
        });
    }

    /// Adds a message. `write_more` can append fields to its head.
    pub(crate) fn add(
        &mut self,
        message: &Message<'_>,
        message_id: [u8; 16],
        sender: &str,
        write_more: impl FnOnce(&mut Vec<u8>),
    ) -> Receipt {
        let (decoded, sent_ms) = (message.decoded(), self.sent_ms);
        let body_md5 = message.body_md5.unwrap_or_else(|| md5_of(message.body.as_bytes()));
        let attributes_md5 = md5_of_all(&message.attributes);
        self.push(decoded.as_deref().unwrap_or(message.body.as_bytes()), |out| {
            Fixed { is_base64: decoded.is_some(), message_id, body_md5, sent_ms }.write(out);
            // First, because queues with groups ask for it.
            if let Some(group) = &message.group {
                write_field(out, Field::Group, group.as_bytes());
            }
            if let Some(id) = &message.deduplication_id {
                write_field(out, Field::DeduplicationId, id.as_bytes());
            }
            write_field(out, Field::Sender, sender.as_bytes());
            if let Some(header) = &message.trace_header {
                write_field(out, Field::TraceHeader, &header.value);
            }
            if let Some(md5) = &attributes_md5 {
                write_field(out, Field::AttributesMd5, md5);
            }
            write_more(out);
            message.attributes.iter().for_each(|attribute| write_attribute(out, attribute));
        });
        let trace_md5 = md5_of_all(&message.trace_header);
        Receipt { message_id, body_md5, attributes_md5, trace_md5, sequence: None }
    }

    pub(crate) fn finish(self) -> Arc<Batch> {
        Arc::new(Batch::new(EncodingId::AWS, self.chunk.into(), self.records))
    }
}

/// Messages on their way into a queue.
struct Outgoing<'q> {
    queue: &'q Queue,
    sender: &'q str,
    draft: Draft,
    each: Vec<EnqueueOptions>,
    receipts: Vec<Receipt>,
}

impl<'q> Outgoing<'q> {
    /// For `count` messages of about `bytes` together.
    fn new(call: &'q Call<'_>, queue: &'q Queue, count: usize, bytes: usize) -> Outgoing<'q> {
        let mut draft = Draft::new(call.env(), "", &queue.name, bytes);
        draft.records.reserve_exact(count);
        let (each, receipts) = (Vec::with_capacity(count), Vec::with_capacity(count));
        Outgoing { queue, sender: call.caller.user.name(), draft, each, receipts }
    }

    fn add(&mut self, message: &Message<'_>, message_id: [u8; 16]) {
        let identity = message.identity(self.queue.by_group, message_id);
        self.each.push(EnqueueOptions { delay_ms: message.delay_s * 1_000, identity });
        self.receipts.push(self.draft.add(message, message_id, self.sender, |_| {}));
    }

    /// Stores them. Each has a receipt, or is refused.
    async fn send(self, client: &Client) -> Result<Vec<Result<Receipt, Error>>, Error> {
        let is_fifo = self.queue.is_fifo;
        let (name, batch) = (&self.queue.name, self.draft.finish());
        let results =
            patiently(|| client.try_enqueue(name, Arc::clone(&batch), self.each.clone())).await?;
        let told = |(mut receipt, result): (Receipt, Result<Enqueued, PublishRefusal>)| {
            let Enqueued { sequence, duplicate_of } = result.map_err(refusal)?;
            receipt.sequence = is_fifo.then_some(sequence);
            receipt.message_id = duplicate_of.unwrap_or(receipt.message_id);
            Ok(receipt)
        };
        Ok(self.receipts.into_iter().zip(results).map(told).collect())
    }
}

pub(crate) fn refusal(why: PublishRefusal) -> Error {
    match why {
        PublishRefusal::Full => Error::new(
            Code::RequestThrottled,
            "The queue is full. Try again once it has been read.",
        ),
        PublishRefusal::Forbidden => {
            Error::new(Code::AccessDenied, "Access to the queue is denied.")
        }
        PublishRefusal::Unroutable
        | PublishRefusal::NoExchange
        | PublishRefusal::InternalExchange => Error::no_queue(),
    }
}

/// Holds the sender for a moment while the broker takes no messages.
pub(crate) async fn patiently<T, F: Future<Output = Result<T, CommandError>>>(
    attempt: impl Fn() -> F,
) -> Result<T, CommandError> {
    let until = Instant::now() + PATIENCE;
    loop {
        match attempt().await {
            Err(CommandError::Limit(_)) if Instant::now() < until => {
                tokio::time::sleep(PAUSE).await
            }
            result => return result,
        }
    }
}

/// A random message id.
pub(crate) fn message_id(env: &Environment) -> [u8; 16] {
    as_uuid(env.random())
}

/// As [`message_id`], for a batch.
pub(crate) fn message_ids(env: &Environment, count: usize) -> Vec<[u8; 16]> {
    let mut ids = vec![[0; 16]; count];
    env.fill_random(ids.as_flattened_mut());
    ids.into_iter().map(as_uuid).collect()
}

/// SendMessage
pub(crate) async fn one(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let Named { account, queue } = call.queue(fields).await?;
    let message = Message::read(fields, &queue).map_err(|refused| match refused {
        Refused::Alone(error) | Refused::Whole(error) => error,
    })?;
    let bytes = message.bytes();
    if bytes > queue.message_bytes_max {
        let max = queue.message_bytes_max;
        return Err(invalid(format!(
            "One or more parameters are invalid. Reason: Message must be shorter than {max} bytes."
        )));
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
    let entries = batch::entries(fields, "SendMessageBatchRequestEntry")?;
    let Named { account, queue } = call.queue(fields).await?;
    let mut messages = Vec::with_capacity(entries.len());
    let mut bytes = 0;
    for (id, entry) in entries {
        let message = match Message::read(entry, &queue) {
            Ok(message) => Ok(message),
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
