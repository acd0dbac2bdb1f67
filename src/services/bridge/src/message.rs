//! A message on its way over a bridge.

use std::collections::VecDeque;
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use isthmus_amqp10::codec::Sections;
use isthmus_amqp091::codec::fields::Fields;
use isthmus_amqp091::codec::table;
use isthmus_aws_mapping::head::Head;
use isthmus_contract::{jms, typed};
pub(crate) use isthmus_model::federation::POSSIBLE_DUPLICATE;
use isthmus_model::{Annotations, EncodingId, Properties, RecordFlags, Value};

use crate::amqp091::head::with_headers;
use crate::expiry::Expiry;
use crate::transform::{Original, json};

/// The header by which queues and exchanges deduplicate.
pub(crate) const DEDUPLICATION: &str = "x-deduplication-header";

/// Headers that brokers change at each redelivery.
pub(crate) const DELIVERY_COUNTS: [&str; 2] = ["x-delivery-count", isthmus_model::ACQUIRED_COUNT];

/// A source stops reading while it holds this many bytes for which the bridge has no room.
const UNREAD_BYTES_MAX: usize = 16 << 20;

/// A message above `limits.message_bytes_max` is still read up to this size, and dead-lettered.
/// Disconnecting instead would use up its delivery limit at the source.
pub const OVERSIZED_BYTES_MAX: u64 = 128 << 20;

/// The longest partition key of Kinesis.
pub(crate) const KEY_CHARS_MAX: usize = 256;

/// Identifies a message at its source: a redelivery has the same id.
pub type Id = u128;

/// What a source needs to settle a message.
#[derive(Clone, Copy, Debug, Default)]
pub struct Receipt {
    /// The source's number for the delivery. Later deliveries have higher numbers.
    pub tag: u64,
    /// `None` if the source cannot recognise the message again.
    pub id: Option<Id>,
}

/// A message. Sources fill in what they know and leave the rest at its default.
#[derive(Debug, Default)]
pub struct Message {
    /// Settles it at the source.
    pub receipt: Receipt,
    /// The address that it was published to; after the transform, the address that it goes to.
    pub exchange: String,
    /// The second part of the address.
    pub routing_key: String,
    /// Only on its way to a destination with shards.
    pub(crate) partition_key: Option<String>,
    /// Properties and headers.
    pub properties: Properties,
    /// The properties as the publisher encoded them, which may be more exact.
    pub(crate) head: Option<(EncodingId, Bytes)>,
    /// Whether `head` can be stored in place of `properties`: it comes from this broker, and nothing
    /// has changed.
    pub(crate) keeps_head: bool,
    /// Whether its publisher has stated no delivery mode, if `head` does not tell that.
    pub(crate) omits_mode: Option<bool>,
    /// The size of the properties, for the bridge's memory limit. Ignored if there is a `head`.
    pub property_bytes: usize,
    /// The body.
    pub body: Bytes,
    /// What templates read from the body, as it came.
    pub(crate) body_values: json::Values,
    /// What this broker stores beside it: the envelope of an SNS notification, which only SQS
    /// receivers get, or the address that consumers see.
    pub(crate) annotations: Option<Arc<Annotations>>,
    /// Only in a move: the `originalDestination` of a JMS dead letter or forwarded copy.
    pub(crate) origin: Option<Box<jms::Destination>>,
    /// Only in a move: when it was appended to the old stream, in Unix time.
    pub(crate) appended_ms: Option<u64>,
    /// Set if it is a job for this broker's scheduler.
    pub(crate) scheduling: Option<RecordFlags>,
    /// Whether it is a retained message, as in MQTT.
    pub retain: bool,
    /// Whether the source, or the bridge, may have delivered it before.
    pub redelivered: bool,
    /// Whether its source may deliver a message again without saying so.
    pub(crate) may_be_unflagged: bool,
    /// Whether a stream has delivered it although its filter value is not wanted.
    pub(crate) is_unwanted: bool,
    pub(crate) expiry: Expiry,
    /// How long it has waited at the source.
    pub waited_ms: u64,
    /// Why it goes to the dead-letter queue.
    pub rejection: Option<String>,
    /// What the transform has replaced. A dead letter is stored without those changes.
    pub(crate) original: Option<Original>,
    /// Whether it is a dead letter of this bridge that gets another attempt.
    pub(crate) is_redriven: bool,
    /// The id by which destinations recognise a retry: that of the receipt, or a random one.
    pub retry_id: Id,
    /// Whether it is sent in a batch of its own, to find out if the destination refuses it.
    pub(crate) is_suspect: bool,
    /// Only on its way to a function.
    pub(crate) reception: Option<Box<Reception>>,
    /// Only on its way to a function that gets Kinesis events.
    pub(crate) shard_record: Option<Box<ShardRecord>>,
}

/// What `GetRecords` returns about a record, beside its data.
#[derive(Debug)]
pub(crate) struct ShardRecord {
    pub(crate) shard_id: String,
    pub(crate) sequence_number: String,
    pub(crate) partition_key: String,
    /// In Unix time.
    pub(crate) arrived_ms: u64,
}

/// What a function is told about the deliveries of a message.
#[derive(Debug)]
pub(crate) struct Reception {
    /// How often the source has delivered it, this time included.
    pub(crate) count: u32,
    /// How often the bridge has sent it since.
    pub(crate) invocations: u32,
    pub(crate) first_ms: u64,
    /// The message as this broker's ReceiveMessage returns it.
    pub(crate) view: Option<serde_json::Value>,
    /// The receipt handle of a remote SQS queue.
    pub(crate) handle: Option<String>,
}

impl Reception {
    pub(crate) fn new(count: u32, now_ms: u64) -> Reception {
        Reception { count, invocations: 0, first_ms: now_ms, view: None, handle: None }
    }
}

impl Message {
    /// A message without address and properties.
    pub fn new(receipt: Receipt, body: Bytes) -> Message {
        Message { receipt, body, ..Message::default() }
    }

    /// Its head, if an SQS or SNS client sent it, here or at AWS.
    pub(crate) fn aws_head(&self) -> Option<Head<'_>> {
        Head::read(&self.head.as_ref().filter(|(id, _)| *id == EncodingId::AWS)?.1)
    }

    /// What it stays in order with.
    pub(crate) fn order_key(&self) -> Option<&String> {
        let shard = self.shard_record.as_ref().map(|record| &record.shard_id);
        shard.or(self.partition_key.as_ref()).or(self.properties.group_id.as_ref())
    }

    /// Shows this address to the consumers of a local queue, instead of the queue's name.
    pub(crate) fn keep_address(&mut self, exchange: &str, routing_key: &str) {
        let (exchange, routing_key) = (Some(exchange.into()), Some(routing_key.into()));
        self.annotations =
            Some(Arc::new(Annotations { exchange, routing_key, ..Default::default() }));
    }

    /// Whether it is persistent; `None` if it has no delivery mode.
    pub(crate) fn stated_mode(&self) -> Option<bool> {
        let is_omitted_in_head = || match &self.head {
            Some((EncodingId::AMQP_0_9_1, head)) => {
                Fields::read(head).is_ok_and(|fields| fields.delivery_mode.is_none())
            }
            Some((EncodingId::AMQP_1_0, head)) => {
                Sections::read(head).is_ok_and(|sections| sections.stated_durability().is_none())
            }
            _ => false,
        };
        let durable = self.properties.durable;
        (durable || !self.omits_mode.unwrap_or_else(is_omitted_in_head)).then_some(durable)
    }

    /// Replaces the body. Drops the head, which may describe the old one.
    pub(crate) fn replace_body(&mut self, body: Bytes) {
        self.omits_mode = Some(self.stated_mode().is_none());
        self.body = body;
        if let Some((_, head)) = self.head.take_if(|(id, _)| *id != EncodingId::KINESIS) {
            (self.property_bytes, self.keeps_head) = (head.len(), false);
        }
    }

    /// Adds a header, or replaces it.
    pub(crate) fn set_header(&mut self, name: &str, value: Value) {
        self.remove_headers(|other| other == name);
        self.properties.headers.0.push((name.to_owned(), value));
        self.keeps_head = false;
    }

    /// Removes the headers whose names `is_removed` accepts.
    pub(crate) fn remove_headers(&mut self, is_removed: impl Fn(&str) -> bool) {
        let headers = &mut self.properties.headers.0;
        let before = headers.len();
        headers.retain(|(name, _)| !is_removed(name));
        self.keeps_head &= headers.len() == before;
    }

    /// Dead-letters it if its body has more than `bytes_max`.
    pub(crate) fn check_size(&mut self, bytes_max: u64) {
        let bytes = self.body.len();
        if bytes as u64 > bytes_max {
            self.rejection = Some(format!("it has {bytes} bytes, above limits.message_bytes_max"));
        }
    }

    /// Tells receivers that they may have got it before.
    pub(crate) fn mark_possible_duplicate(&mut self) {
        let (marker, before) = (Value::Bool(true), self.properties.headers.get(POSSIBLE_DUPLICATE));
        if before == Some(&marker) {
            return;
        }
        // A head that is encoded anew would lose what the properties do not have.
        let kept = match &self.head {
            Some((EncodingId::AMQP_0_9_1, head)) if self.keeps_head && before.is_none() => {
                let mut entry = Vec::new();
                table::write_entry(&mut entry, POSSIBLE_DUPLICATE, &marker);
                with_headers(head, &entry)
            }
            _ => None,
        };
        self.set_header(POSSIBLE_DUPLICATE, marker);
        if let Some(head) = kept {
            (self.head, self.keeps_head) = (Some((EncodingId::AMQP_0_9_1, head.into())), true);
        }
    }

    /// The destination may have seen it, and will get it again.
    pub(crate) fn count_attempt(&mut self) {
        self.redelivered = true;
        self.mark_possible_duplicate();
        if let Some(reception) = &mut self.reception {
            reception.invocations += 1;
        }
    }

    /// The `ApproximateReceiveCount` of the next attempt.
    pub(crate) fn receive_count(&self) -> u32 {
        self.reception.as_ref().map_or(1, |each| each.count.saturating_add(each.invocations))
    }

    /// An id for sources that assign none, if the publisher gave the message one. Publishers reuse
    /// ids, so address, properties and body count too.
    pub(crate) fn publishers_id(&self) -> Option<Id> {
        let Properties { headers, message_id, .. } = &self.properties;
        let given = text_of(headers.get(DEDUPLICATION).or(message_id.as_ref())?);
        let mut parts = vec![given, self.properties.group_id.clone().unwrap_or_default()];
        for (name, value) in
            headers.0.iter().filter(|(name, _)| !DELIVERY_COUNTS.contains(&name.as_str()))
        {
            parts.extend([name.clone(), text_of(value)]);
        }
        // A publisher that retries with a deduplication id may set a new timestamp.
        if headers.get(DEDUPLICATION).is_none() {
            let Properties { correlation_id, timestamp_ms, reply_to, subject, .. } =
                &self.properties;
            let more = [
                correlation_id.as_ref().map(text_of),
                timestamp_ms.map(|ms| ms.to_string()),
                reply_to.clone(),
                subject.clone(),
            ];
            parts.extend((0..).zip(more).filter_map(|(n, text)| Some(format!("{n}{}", text?))));
        }
        let texts = parts.iter().chain([&self.exchange, &self.routing_key]).map(String::as_bytes);
        Some(hash(&texts.chain([&self.body[..]]).collect::<Vec<_>>()))
    }

    /// Roughly the bytes that it holds.
    pub(crate) fn bytes(&self) -> usize {
        self.body.len()
            + self.routing_key.len()
            + self.head.as_ref().map_or(self.property_bytes, |(_, head)| head.len())
    }
}

/// A value as text.
pub(crate) fn text_of(value: &Value) -> String {
    match value.as_str() {
        Some(text) => text.to_owned(),
        None => typed::as_text(value).unwrap_or_default().0,
    }
}

/// The first half of a SHA-256 over `parts` and their lengths.
pub(crate) fn hash(parts: &[&[u8]]) -> Id {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&(part.len() as u32).to_be_bytes());
        context.update(part);
    }
    context.finish().as_ref().first_chunk().map_or(0, |half| Id::from_be_bytes(*half))
}

/// Whether `name` is one of `patterns`, which may end in `*`.
pub(crate) fn matches_any(patterns: &[String], name: &str) -> bool {
    patterns.iter().any(|pattern| match pattern.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => pattern == name,
    })
}

/// Messages that a source has read and not yet handed to the bridge.
#[derive(Default)]
pub(crate) struct Unread {
    messages: VecDeque<Message>,
    bytes: usize,
}

impl Unread {
    pub(crate) fn push(&mut self, message: Message) {
        self.bytes += size_of::<Message>() + message.bytes();
        self.messages.push_back(message);
    }

    /// The first `room` messages, if that is any.
    pub(crate) fn take(&mut self, room: usize) -> Option<Vec<Message>> {
        let taken: Vec<Message> = self.messages.drain(..room.min(self.messages.len())).collect();
        self.bytes -= taken.iter().map(|each| size_of::<Message>() + each.bytes()).sum::<usize>();
        (!taken.is_empty()).then_some(taken)
    }

    pub(crate) fn len(&self) -> usize {
        self.messages.len()
    }

    /// Whether the source may read more.
    pub(crate) fn has_room(&self) -> bool {
        self.bytes < UNREAD_BYTES_MAX
    }
}
