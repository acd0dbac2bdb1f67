//! Advisories as messages.
//!
//! The body is a map with one entry, named after the class of ActiveMQ's data structure. OpenWire
//! turns it into that structure; other protocols deliver it as it is.

use isthmus_model::advisory::{Advisory, ConsumerInfo, Owner, Subject, TOPIC_EXCHANGE, Target};
use isthmus_model::shape::SHAPE;
use isthmus_model::{Batch, Encodings, Properties, Table, Typed, Value};

use super::{BROKER_NAME, Entries, MapMessages, entries, text, text_or_null};
use crate::connection::Common;

/// The most properties of an expired or dead-lettered message that are included.
const PROPERTIES_MAX: usize = 1000;

/// Adds the message for an advisory.
pub(crate) fn encode_advisory(common: &Common, advisory: &Advisory, out: &mut MapMessages) {
    let broker = || Value::String(BROKER_NAME.to_owned());
    let mut headers = vec![("originBrokerId", broker()), ("originBrokerName", broker())];
    let count = Value::Int(advisory.count.into());
    let (class, fields) = match &*advisory.subject {
        Subject::Connection(owner) => connection_info(common, owner),
        Subject::Destination(target, owner) => destination_info(target, owner.as_ref(), advisory),
        Subject::Consumer(target, info) => {
            headers.push(("consumerCount", count));
            consumer_info(target, info)
        }
        Subject::Producer(target, owner, id) => {
            headers.push(("producerCount", count));
            let to = text(&target.qualified_name());
            ("ProducerInfo", entries([("producerId", endpoint(owner, *id)), ("destination", to)]))
        }
        Subject::Message { target, batch, record, .. } => {
            let (class, id, fields) = message(common.encodings, target, batch, *record);
            // ActiveMQ's spelling.
            headers.extend(id.map(|id| ("orignalMessageId", Value::String(id))));
            (class, fields)
        }
    };
    let (class, fields) = match &*advisory.subject {
        Subject::Destination(..) => (class, fields),
        _ if advisory.is_removed => remove_info(fields),
        _ => (class, fields),
    };
    let headers = headers.into_iter().map(|(name, value)| (name.to_owned(), value));
    let properties = Properties { headers: Table(headers.collect()), ..Properties::default() };
    out.add((TOPIC_EXCHANGE, &advisory.topic), properties, entries([(class, Typed::Map(fields))]));
}

/// The end of what `fields` describe. Their first is its id.
fn remove_info(mut fields: Entries) -> (&'static str, Entries) {
    fields.truncate(1);
    ("RemoveInfo", entries([("objectId", Typed::Map(fields))]))
}

fn endpoint(owner: &Owner, (session, value): (i64, i64)) -> Typed {
    Typed::Map(entries([
        ("connectionId", text(&owner.connection_id)),
        ("sessionId", Typed::Long(session)),
        ("value", Typed::Long(value)),
    ]))
}

fn connection_id(owner: &Owner) -> Typed {
    Typed::Map(entries([("value", text(&owner.connection_id))]))
}

fn connection_info(common: &Common, owner: &Owner) -> (&'static str, Entries) {
    let status = common.registry.status(owner.session);
    let address = status.map(|status| format!("tcp://{}", status.peer.address));
    let fields = entries([
        ("connectionId", connection_id(owner)),
        // Like ActiveMQ's clients, a connection without a client id goes by its own id.
        ("clientId", text(owner.client_id.as_ref().unwrap_or(&owner.connection_id))),
        ("userName", text(&owner.user)),
        ("clientIp", text_or_null(address.as_deref())),
    ]);
    ("ConnectionInfo", fields)
}

fn destination_info(
    target: &Target,
    owner: Option<&Owner>,
    advisory: &Advisory,
) -> (&'static str, Entries) {
    let fields = entries([
        ("connectionId", owner.map_or(Typed::Null, connection_id)),
        ("destination", text(&target.qualified_name())),
        ("operationType", Typed::Int(advisory.is_removed.into())),
    ]);
    ("DestinationInfo", fields)
}

/// A consumer's prefetch as ActiveMQ shows it.
pub(super) fn prefetch_size(info: &ConsumerInfo) -> Typed {
    Typed::Int(info.prefetch.map_or(0, |limit| limit.try_into().unwrap_or(i32::MAX)))
}

fn consumer_info(target: &Target, info: &ConsumerInfo) -> (&'static str, Entries) {
    let fields = entries([
        ("consumerId", endpoint(&info.owner, info.id)),
        ("destination", text(&target.qualified_name())),
        ("prefetchSize", prefetch_size(info)),
        ("selector", text_or_null(info.selector.as_deref())),
        ("clientId", text_or_null(info.owner.client_id.as_deref())),
        ("subscriptionName", text_or_null(info.subscription.as_deref())),
        ("noLocal", Typed::Bool(info.no_local)),
        ("exclusive", Typed::Bool(info.is_exclusive)),
        ("priority", Typed::Long(info.priority)),
    ]);
    ("ConsumerInfo", fields)
}

/// A message without its body: its class, its id, and all fields.
fn message(
    encodings: Encodings,
    target: &Target,
    batch: &Batch,
    record: u32,
) -> (&'static str, Option<String>, Entries) {
    let (encoding, head) =
        (encodings.get(batch.encoding), batch.head(&batch.records[record as usize]));
    let sent = encoding.map(|encoding| encoding.properties(head)).unwrap_or_default();
    let class = match sent.headers.get(SHAPE).and_then(Value::as_str).map(|s| s.chars().next()) {
        Some(Some('M')) => "ActiveMQMapMessage",
        Some(Some('L')) => "ActiveMQStreamMessage",
        Some(_) => "ActiveMQMessage",
        None if sent.body_is_text == Some(true) => "ActiveMQTextMessage",
        None => "ActiveMQBytesMessage",
    };
    let untyped =
        || sent.headers.0.iter().map(|(name, value)| (name.clone(), typed(value))).collect();
    let mut properties = encoding.and_then(|e| e.typed_headers(head)).unwrap_or_else(untyped);
    properties.retain(|(name, value)| name != SHAPE && name != "JMSXUserID" && is_property(value));
    properties.truncate(PROPERTIES_MAX);
    let id = sent.message_id.as_ref().and_then(Value::as_str);
    let expiration = sent.timestamp_ms.zip(sent.expiry_ms);
    let fields = entries([
        ("messageId", text_or_null(id)),
        ("destination", text(&target.qualified_name())),
        ("correlationId", text_or_null(sent.correlation_id.as_ref().and_then(Value::as_str))),
        ("groupID", text_or_null(sent.group_id.as_deref())),
        ("type", text_or_null(sent.subject.as_deref())),
        ("persistent", Typed::Bool(sent.durable)),
        ("priority", Typed::Long(sent.priority.unwrap_or(4).into())),
        ("timestamp", Typed::Long(sent.timestamp_ms.unwrap_or(0))),
        (
            "expiration",
            Typed::Long(expiration.map_or(0, |(at, ms)| at.saturating_add_unsigned(ms))),
        ),
        ("properties", Typed::Map(properties)),
    ]);
    (class, id.map(str::to_owned), fields)
}

/// The JMS property for a header; null if there is none.
fn typed(value: &Value) -> Typed {
    match value {
        Value::Bool(value) => Typed::Bool(*value),
        Value::Float(value) => Typed::Float(*value),
        Value::Double(value) => Typed::Double(*value),
        Value::String(value) => text(value),
        other => match other.as_i64() {
            Some(number) => i32::try_from(number).map_or(Typed::Long(number), Typed::Int),
            None => Typed::Null,
        },
    }
}

/// Whether a value is a JMS property that JSON can carry.
fn is_property(value: &Typed) -> bool {
    match value {
        Typed::Null | Typed::Binary(_) | Typed::List(_) | Typed::Map(_) => false,
        Typed::Float(number) => number.is_finite(),
        Typed::Double(number) => number.is_finite(),
        _ => true,
    }
}
