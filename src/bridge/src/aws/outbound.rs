//! Turns a message into an entry for SQS or SNS. Attributes are those that the broker's own SQS
//! endpoint shows, so a receiver reads both alike.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_aws_mapping::{self as mapping, Attribute, BYTES_BODY, ENCODING, MORE};
use isthmus_model::{Properties, Value};

use super::shapes::{AttributeValue, Entry};
use super::{EMPTY_BODY, JMS_TYPE, PAYLOAD_SIZE};
use crate::definition::{Overflow, Sending, Service};
use crate::message::{Message, POSSIBLE_DUPLICATE, hash, matches_any};
use crate::transform::PATH;

/// The longest group or deduplication id.
const ID_BYTES_MAX: usize = 128;

/// The group of messages that have none and go to a FIFO queue.
const NO_GROUP: &str = "default";

/// Attributes that say how to read the body. Only the bridge sets them.
const ABOUT_BODY: [&str; 3] = [ENCODING, EMPTY_BODY, JMS_TYPE];

/// The body that `service` gets, and whether that is base64. SQS gets a notification's envelope.
pub(super) fn body_for<'m>(message: &'m Message, service: &Service) -> (Cow<'m, str>, bool) {
    let notification = message.notification.as_deref().filter(|_| !service.is_sns);
    match mapping::forward::sqs_body(notification, &message.body) {
        Cow::Borrowed(body) => text_of(body),
        Cow::Owned(envelope) => (text_of(&envelope).0.into_owned().into(), false),
    }
}

/// The body as SQS can carry it, and whether that is base64.
fn text_of(body: &[u8]) -> (Cow<'_, str>, bool) {
    match std::str::from_utf8(body) {
        Ok("") => ("-".into(), false),
        Ok(text) if mapping::text::is_legal(text) => (text.into(), false),
        _ => (STANDARD.encode(body).into(), true),
    }
}

/// `id`, or its hash if AWS would refuse it.
fn legal_id(id: &str) -> String {
    if id.len() <= ID_BYTES_MAX && id.bytes().all(|byte| byte.is_ascii_graphic()) {
        return id.to_owned();
    }
    format!("{:032x}", hash(&[id.as_bytes()]))
}

/// The entry for `message`, or why it is dead-lettered. A `pointer` to S3 replaces its body.
pub(crate) fn entry<'m>(
    message: &'m Message,
    service: &Service,
    how: &Sending,
    pointer: Option<String>,
) -> Result<Entry<'m>, String> {
    let (text, is_base64) = body_for(message, service);
    let mut own = Vec::new();
    own.extend(pointer.as_ref().map(|_| (PAYLOAD_SIZE, Value::Int(text.len() as i64))));
    own.extend((message.body.is_empty() && text == "-").then_some((EMPTY_BODY, Value::Int(1))));
    own.extend(
        how.is_jms
            .then(|| (JMS_TYPE, Value::String(if is_base64 { "byte" } else { "text" }.to_owned()))),
    );
    let mut properties = ranked(&message.properties, own, how);
    if properties.body_is_text == Some(false) && !is_base64 && message.notification.is_none() {
        properties.headers.0.push((BYTES_BODY.to_owned(), Value::Int(1)));
    }
    // These marks must not turn a valid message into a dead letter.
    for mark in [BYTES_BODY, POSSIBLE_DUPLICATE] {
        if properties.headers.get(mark).is_none() {
            continue;
        }
        let all = mapping::attributes(&properties, is_base64);
        let bytes = pointer.as_deref().unwrap_or(&text).len()
            + all.iter().map(Attribute::bytes).sum::<usize>();
        let overflows =
            how.overflow == Overflow::Refuse && all.iter().any(|each| each.name == MORE);
        if overflows || how.message_bytes_max.is_some_and(|max| bytes as u64 > max) {
            properties.headers.0.retain(|(name, _)| name != mark);
        }
    }
    let mut attributes = mapping::attributes(&properties, is_base64);
    let count = attributes.len();
    attributes.retain(|Attribute { name, .. }| match (how.overflow, &how.attributes) {
        (Overflow::Pack, _) => true,
        (Overflow::Drop, Some(listed)) => {
            name != MORE && (is_essential(name) || matches_any(listed, name))
        }
        _ => name != MORE,
    });
    let is_trimmed = attributes.len() < count;
    if is_trimmed && how.overflow == Overflow::Refuse {
        return Err("its headers and properties do not fit into ten attributes".to_owned());
    }
    let message_body = pointer.map_or(text, Cow::Owned);
    let group = properties.group_id.as_deref().filter(|group| !group.is_empty());
    let deduplication_id = || match how.deduplication_id.as_ref().map(|id| id.render(message)) {
        Some(id) if !id.is_empty() => legal_id(&id),
        _ => format!("{:032x}", message.retry_id),
    };
    Ok(Entry {
        id: message.receipt.tag.to_string(),
        bytes: message_body.len() + attributes.iter().map(Attribute::bytes).sum::<usize>(),
        message_body,
        message_attributes: attributes
            .iter()
            .map(|each| (each.name.to_string(), value_of(each, service.is_sns)))
            .collect(),
        message_group_id: group.or(service.is_fifo().then_some(NO_GROUP)).map(legal_id),
        message_deduplication_id: service.is_fifo().then(deduplication_id),
        delay_seconds: how.delay_s,
        is_trimmed,
    })
}

/// Whether an attribute is needed to read the body or to end loops.
fn is_essential(name: &str) -> bool {
    ABOUT_BODY.contains(&name) || [PAYLOAD_SIZE, PATH].contains(&name)
}

/// The properties with the bridge's `own` headers, and with those first that must get an attribute.
fn ranked(properties: &Properties, own: Vec<(&str, Value)>, how: &Sending) -> Properties {
    let mut properties = properties.clone();
    let headers = &mut properties.headers.0;
    headers.retain(|(name, _)| name != MORE && !ABOUT_BODY.contains(&name.as_str()));
    headers.splice(..0, own.into_iter().map(|(name, value)| (name.to_owned(), value)));
    let listed = how.attributes.as_deref().unwrap_or_default();
    headers.sort_by_key(|(name, _)| match name.as_str() {
        PATH if how.overflow == Overflow::Pack => 3,
        name if is_essential(name) => 0,
        name if matches_any(listed, name) => 1,
        _ => 2,
    });
    properties
}

fn value_of(attribute: &Attribute<'_>, is_sns: bool) -> AttributeValue {
    // SNS's filter policies and the extended clients expect numbers without a label.
    let is_plain_number = (is_sns || attribute.name == PAYLOAD_SIZE)
        && matches!(
            &*attribute.kind,
            "Number.int" | "Number.long" | "Number.uint" | "Number.float" | "Number.double"
        );
    AttributeValue {
        data_type: if is_plain_number { "Number" } else { &attribute.kind }.to_owned(),
        string_value: attribute.text().map(str::to_owned),
        binary_value: attribute.text().is_none().then(|| STANDARD.encode(&attribute.value)),
    }
}
