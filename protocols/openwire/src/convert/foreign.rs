//! Heads that are made for one delivery: of messages from other protocols, and of messages that the
//! broker has delayed or dead-lettered.

use std::borrow::Cow;
use std::collections::HashMap;
use std::hash::BuildHasher;

use isthmus_contract::jms::{Destination, ORIGINAL_EXPIRATION, SCHEDULED_PREFIX};
use isthmus_contract::typed::as_text;
use isthmus_model::jms::{FAILURE_CAUSE, REDELIVERY_DELAY, RETAINED, USER, failure_cause};
use isthmus_model::{
    Annotations, Delivery, Encodings, LeaseEpoch, Properties, Record, Sequence, Typed, Value,
};
use rustc_hash::FxBuildHasher;

use super::stored::{Content, Extras, Head};
use super::{
    APP_ID, CONTENT_ENCODING, CONTENT_TYPE, CORRELATION_ID, DELAY, GROUP_SEQUENCE, JAVA_OBJECT,
    MESSAGE_ID, SHAPE, USER_ID, shape,
};
use crate::codec::values::{self, from_value};
use crate::codec::{EndpointId, Fields, MessageId, Text, WireDestination, types};

/// Properties that only repeat a JMS sender's `JMSDestination`, `JMSExpiration` and `JMSMessageID`.
/// Their names are no JMS identifiers, so an application that copies all properties would fail.
const IN_JMS_HEADERS: [&str; 3] = ["isthmus-to", "isthmus-absolute-expiry-time", MESSAGE_ID];

const DEFAULT_PRIORITY: u8 = 4;
const PRIORITY_MAX: u8 = 9;

/// A delayed message that is released more than this many milliseconds late gets a new expiration.
const LATE_MS: i64 = 500;

/// When a message expires by its own time to live; 0 for never.
pub(crate) fn expiration(delivery: &Delivery, record: &Record, unix_ms: i64) -> i64 {
    let is_spent = delivery.annotations.as_deref().is_some_and(Annotations::expiry_spent);
    let ttl_ms = record.ttl_ms.get().filter(|_| !is_spent);
    ttl_ms.map_or(0, |ms| unix_ms.saturating_add_unsigned(ms.saturating_sub(delivery.waited_ms)))
}

/// The head of an OpenWire message with what the broker has written beside it.
pub(crate) fn annotated(mut head: Head<'_>, annotations: &Annotations, expiration: i64) -> Vec<u8> {
    let mut added = added_properties(annotations);
    let sent = &mut head.fields.expiration;
    if annotations.expiry_spent() {
        // The sender's value is exact; the core's is in log time.
        added.retain(|(name, _)| name != ORIGINAL_EXPIRATION);
        added.push((ORIGINAL_EXPIRATION.to_owned(), Typed::Long(std::mem::take(sent))));
    } else if annotations.delay_spent && expiration > sent.saturating_add(LATE_MS) {
        // The broker was down when it was due. The client would discard it as expired.
        *sent = expiration;
    }
    let keeps = |name: &str| !is_replaced(name, &added, annotations);
    let properties = values::edited_map(head.properties.unwrap_or_default(), keeps, &added);
    let mut out = Vec::with_capacity(256);
    Head { properties: Some(&properties), ..head }.write(&mut out);
    out
}

fn added_properties(annotations: &Annotations) -> Vec<(String, Typed)> {
    let mut added = annotations.headers.clone();
    added.0.retain(|(name, _)| name != USER);
    if let (None, Some(death)) = (added.get(FAILURE_CAUSE), annotations.deaths.first()) {
        added.0.push((FAILURE_CAUSE.to_owned(), Value::String(failure_cause(death))));
    }
    if annotations.recalled {
        added.0.push((RETAINED.to_owned(), Value::Bool(true)));
    }
    let typed = |(name, value): (String, Value)| match value {
        Value::Int(ms) if name == REDELIVERY_DELAY => (name, Typed::Long(ms)),
        value => (name, from_value(value)),
    };
    added.0.into_iter().map(typed).collect()
}

/// Whether the sender's property of this name is left out.
fn is_replaced(name: &str, added: &[(String, Typed)], annotations: &Annotations) -> bool {
    // A message that is sent on must not be delayed again.
    annotations.delay_spent && (name == DELAY || name.starts_with(SCHEDULED_PREFIX))
        || added.iter().any(|(other, _)| other == name)
}

pub(crate) fn with_properties(head: Head<'_>, entries: &[(String, Typed)]) -> Vec<u8> {
    let (mut properties, mut out) = (Vec::new(), Vec::with_capacity(256));
    if !entries.is_empty() {
        values::write_map(&mut properties, entries);
    }
    Head { properties: (!entries.is_empty()).then_some(&properties), ..head }.write(&mut out);
    out
}

/// The OpenWire head of a message that came by another protocol.
pub(crate) fn converted(
    encodings: Encodings,
    delivery: &Delivery,
    record: &Record,
    sequence: Sequence,
    unix_ms: i64,
) -> Vec<u8> {
    let batch = &delivery.batch;
    let (encoding, stored, body) =
        (encodings.get(batch.encoding), batch.head(record), batch.body(record));
    let foreign = Foreign {
        neutral: encoding.map(|e| e.properties(stored)).unwrap_or_default(),
        body,
        typed_body: encoding.and_then(|e| e.typed_body(stored, body)),
        typed_headers: encoding.and_then(|e| e.typed_headers(stored)),
        is_jms: encoding.is_some_and(|e| e.is_jms(stored)),
        annotations: delivery.annotations.as_deref(),
    };
    // Clients treat a message as poison if they have seen its producer and sequence. Sequences repeat
    // under a new leader and after a restore, so the producer includes the term and the salt.
    let term = delivery.epoch.0 / LeaseEpoch::new(1, 0).0;
    let value = (term ^ (delivery.salt.0 >> 1)).cast_signed();
    let session = delivery.queue.0.cast_signed();
    let producer = EndpointId { connection: Text(b"ID:isthmus"), session, value };
    let id = MessageId { text: None, producer, sequence: sequence.cast_signed(), tag: 0 };
    let made_id = |is_durable: bool| {
        let unsalted = || is_durable.then(|| unsalted_id(delivery, record, sequence));
        delivery.jms_message_id(sequence).or_else(unsalted)
    };
    foreign.head(id, made_id, expiration(delivery, record, unix_ms))
}

/// A message of another protocol.
pub(crate) struct Foreign<'a> {
    pub(crate) neutral: Properties,
    pub(crate) body: &'a [u8],
    pub(crate) typed_body: Option<Typed>,
    pub(crate) typed_headers: Option<Vec<(String, Typed)>>,
    /// Whether a JMS client has sent it.
    pub(crate) is_jms: bool,
    pub(crate) annotations: Option<&'a Annotations>,
}

impl Foreign<'_> {
    /// Its OpenWire head. If it has no id, `made_id` is asked for one, and told whether it is durable.
    pub(crate) fn head(
        self,
        id: MessageId<'_>,
        made_id: impl FnOnce(bool) -> Option<String>,
        expiration: i64,
    ) -> Vec<u8> {
        let Foreign { mut neutral, body, typed_body, typed_headers, is_jms, annotations } = self;
        let (kind, original) = body_of(&mut neutral, body, typed_body);
        let number = |value: &Value| value.as_i64().or_else(|| value.as_str()?.parse().ok());
        let group_sequence = neutral.headers.get(GROUP_SEQUENCE).and_then(number).unwrap_or(0);
        let mut entries = properties_of(&mut neutral, typed_headers);
        if is_jms {
            entries.retain(|(name, _)| !IN_JMS_HEADERS.contains(&&**name));
        }
        if let Some(annotations) = annotations {
            let added = added_properties(annotations);
            entries.retain(|(name, _)| !is_replaced(name, &added, annotations));
            entries.extend(added);
        }
        let reply_to = neutral.reply_to.as_deref().filter(|to| !to.is_empty());
        let reply_to = reply_to.map(Destination::from_reply_to);
        let texts = [
            neutral.message_id.as_ref().and_then(id_text).or_else(|| made_id(neutral.durable)),
            neutral.correlation_id.as_ref().and_then(id_text),
            neutral.group_id,
            neutral.subject,
            reply_to.as_ref().map(Destination::name),
        ];
        let encoded: [Option<Cow<'_, [u8]>>; 5] =
            texts.each_ref().map(|t| t.as_deref().map(Text::encode));
        let [text, correlation_id, group, subject, reply_name] =
            encoded.each_ref().map(|bytes| bytes.as_deref().map(Text));
        let fields = Fields {
            group,
            group_sequence: group_sequence as i32,
            correlation_id,
            persistent: neutral.durable,
            expiration,
            priority: neutral
                .priority
                .map_or(DEFAULT_PRIORITY, |priority| priority.min(PRIORITY_MAX)),
            reply_to: reply_to
                .zip(reply_name)
                .map(|(to, name)| WireDestination { kind: to.kind(), name }),
            timestamp: neutral.timestamp_ms.unwrap_or(0),
            subject,
        };
        let id = MessageId { text, ..id };
        let content = match &original {
            Some(bytes) => Content::Original(bytes, Text::default()),
            None if body.is_empty() && kind != types::TEXT_MESSAGE => Content::Null,
            None => Content::Body,
        };
        with_properties(
            Head {
                kind,
                fields,
                id,
                user: None,
                properties: None,
                content,
                extras: Extras::default(),
            },
            &entries,
        )
    }
}

/// A message id or correlation id as text.
pub(super) fn id_text(id: &Value) -> Option<String> {
    id.as_str().map(str::to_owned).or_else(|| Some(as_text(id)?.0))
}

/// The `JMSMessageID` of a persistent message that was stored without one before format 4.
fn unsalted_id(delivery: &Delivery, record: &Record, sequence: Sequence) -> String {
    let hash = FxBuildHasher.hash_one((delivery.batch.head(record), delivery.batch.body(record)));
    format!("ID:isthmus-{hash:x}:{}:1:{sequence}", delivery.queue)
}

/// The type of JMS message for a body, and its content if that is not the body itself. A content type
/// that only says what the type says is removed.
fn body_of(neutral: &mut Properties, body: &[u8], typed: Option<Typed>) -> (u8, Option<Vec<u8>>) {
    let shape = neutral.headers.get(SHAPE).and_then(Value::as_str);
    let media = neutral.content_type.as_deref().unwrap_or_default();
    let media = media.split(';').next().unwrap_or_default().trim();
    let looks_textual =
        media.starts_with("text/") || media.ends_with("json") || media.ends_with("xml");
    let mut content = Vec::new();
    let found = match typed.or_else(|| shape::restore(body, shape?)) {
        Some(Typed::Map(entries)) => {
            values::write_map(&mut content, &entries);
            (types::MAP_MESSAGE, Some(content))
        }
        Some(Typed::List(items)) => {
            items.iter().for_each(|item| values::write(&mut content, item));
            (types::STREAM_MESSAGE, Some(content))
        }
        Some(Typed::Binary(bytes)) => (types::BYTES_MESSAGE, Some(bytes)),
        _ if media == JAVA_OBJECT => (types::OBJECT_MESSAGE, None),
        _ if body.is_empty() && shape == Some(shape::NO_BODY) => return (types::MESSAGE, None),
        _ if neutral.body_is_text.unwrap_or(looks_textual) && str::from_utf8(body).is_ok() => {
            return (types::TEXT_MESSAGE, None);
        }
        _ => return (types::BYTES_MESSAGE, None),
    };
    neutral.content_type = None;
    found
}

/// Takes what becomes JMS properties out of `neutral`. `typed` has headers with their exact types.
fn properties_of(
    neutral: &mut Properties,
    typed: Option<Vec<(String, Typed)>>,
) -> Vec<(String, Typed)> {
    let mut typed: HashMap<String, Typed> = typed.into_iter().flatten().collect();
    let mut entries = Vec::new();
    // Of several with one name the first counts elsewhere, and the last in a JMS client.
    for (name, value) in neutral.headers.0.drain(..).rev() {
        match (name.as_str(), value) {
            // Applications trust JMSXUserID, and clients read it from the properties too.
            ("" | SHAPE | GROUP_SEQUENCE | USER, _) => {}
            ("JMSXGroupID", Value::String(group)) if neutral.group_id.is_none() => {
                neutral.group_id = Some(group);
            }
            (_, value) => {
                let value = typed.remove(&name).unwrap_or_else(|| from_value(value));
                entries.push((name, value));
            }
        }
    }
    let fields = [
        (CONTENT_TYPE, neutral.content_type.take().map(Value::String)),
        (CONTENT_ENCODING, neutral.content_encoding.take().map(Value::String)),
        (USER_ID, neutral.user_id.take().map(Value::String)),
        (APP_ID, neutral.app_id.take().map(Value::String)),
        // A JMS client replaces the id of a message that it sends on.
        (MESSAGE_ID, neutral.message_id.clone()),
        (CORRELATION_ID, neutral.correlation_id.clone().filter(|id| id.as_str().is_none())),
    ];
    let property =
        |(name, value): (&str, Option<Value>)| value.map(|v| (name.to_owned(), from_value(v)));
    entries.extend(fields.into_iter().filter_map(property));
    entries
}
