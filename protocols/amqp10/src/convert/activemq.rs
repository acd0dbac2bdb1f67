//! The OpenWire form in which ActiveMQ holds an AMQP 1.0 message.
//!
//! Its default transformer puts the encoded message into a `BytesMessage`. The `jms` transformer
//! maps it to JMS and records the rest in properties. Moved messages are stored in that form and
//! restored for AMQP 1.0 receivers, so every consumer and a rollback get what ActiveMQ had.

use std::collections::HashMap;

use isthmus_model::{Properties as Neutral, Value};

use super::outgoing::write_section;
use super::value::{UUID_PREFIX, to_value};
use super::{ANNOTATION, Foreign, REPLY_TO_GROUP, claimed, moved};
use crate::codec::{Body, Described, Encode, Encoded, Header, Item, Sections, code, descriptor};

const PREFIX: &str = "JMS_AMQP_";
const NATIVE: &str = "JMS_AMQP_NATIVE";
const ORIGINAL_ENCODING: &str = "JMS_AMQP_ORIGINAL_ENCODING";
const MESSAGE_ANNOTATION: &str = "JMS_AMQP_MA_";

// Values of `ORIGINAL_ENCODING`.
const NO_BODY: i64 = 1;
const DATA: i64 = 2;
const VALUE_NULL: i64 = 4;
const VALUE_BINARY: i64 = 6;
const VALUE_LIST: i64 = 8;

// Prefixes that give the type of an ID.
const ID_STRING: &str = "AMQP_STRING:";
const ID_UUID: &str = "AMQP_UUID:";
const ID_ULONG: &str = "AMQP_ULONG:";
const ID_BINARY: &str = "AMQP_BINARY:";

/// What ActiveMQ has recorded about the body.
#[derive(Clone, Copy, Default)]
pub struct Recorded {
    is_native: bool,
    encoding: Option<i64>,
}

fn decode_id(id: &Value) -> Option<Value> {
    let text = id.as_str()?;
    if let Some(hex) = text.strip_prefix(ID_BINARY) {
        let byte = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
        (0..hex.len()).step_by(2).map(byte).collect::<Option<_>>().map(Value::Binary)
    } else if let Some(number) = text.strip_prefix(ID_ULONG) {
        number.parse().ok().map(Value::Uint)
    } else if let Some(uuid) = text.strip_prefix(ID_UUID) {
        Some(Value::String(format!("{UUID_PREFIX}{uuid}")))
    } else {
        text.strip_prefix(ID_STRING).map(|text| Value::String(text.to_owned()))
    }
}

/// `None` for a string, which stays as it is.
fn encode_id(id: Item<'_>) -> Option<String> {
    match to_value(id) {
        Value::Uint(number) => Some(format!("{ID_ULONG}{number}")),
        Value::Binary(bytes) => {
            Some(bytes.iter().fold(ID_BINARY.to_owned(), |hex, byte| hex + &format!("{byte:02X}")))
        }
        Value::String(text) if id.code == code::UUID => {
            Some(text.replacen(UUID_PREFIX, ID_UUID, 1))
        }
        _ => None,
    }
}

/// Undoes the mapping of IDs and annotations, and removes ActiveMQ's own properties.
pub fn restore_properties(properties: &mut Neutral) -> Recorded {
    for id in [&mut properties.message_id, &mut properties.correlation_id].into_iter().flatten() {
        if let Some(decoded) = decode_id(id) {
            *id = decoded;
        }
    }
    let recorded = Recorded {
        is_native: properties.headers.get(NATIVE) == Some(&Value::Bool(true)),
        encoding: properties.headers.get(ORIGINAL_ENCODING).and_then(Value::as_i64),
    };
    if recorded.encoding == Some(DATA) {
        properties.body_is_text = Some(false);
    }
    properties.headers.0.retain_mut(|(name, _)| {
        *name = match (name.strip_prefix(PREFIX), name.strip_prefix(MESSAGE_ANNOTATION)) {
            (Some("ORIGINAL_ENCODING" | "HEADER" | "PROPERTIES" | "FirstAcquirer"), _)
            // JMS receivers get these two with their addresses.
            | (_, Some("x-opt-jms-dest" | "x-opt-jms-reply-to")) => return false,
            (Some("ReplyToGroupID"), _) => REPLY_TO_GROUP.to_owned(),
            (_, Some(annotation)) => format!("{ANNOTATION}{annotation}"),
            _ => return true,
        };
        true
    });
    recorded
}

/// Lists the exact types of annotations under their own names.
pub(super) fn restore_types(types: &mut HashMap<String, Encoded>) {
    let annotations = types.iter().filter_map(|(name, value)| {
        Some((name.strip_prefix(MESSAGE_ANNOTATION)?.to_owned(), value.clone()))
    });
    let annotations: Vec<_> = annotations.collect();
    types.extend(annotations);
}

impl Recorded {
    /// The `converted` head of a message with this `body`, as its sender encoded it.
    pub fn restore_body(self, mut converted: Vec<u8>, body: &[u8]) -> Vec<u8> {
        if self.is_native {
            return native(&converted, body).unwrap_or(converted);
        }
        let Some(encoding) = self.encoding else { return converted };
        let section = Sections::read(&converted).unwrap_or_default().body;
        let (at, kind) = (converted.len() - section.0.len(), section.kind());
        match (encoding, kind) {
            (VALUE_BINARY, Some((descriptor::DATA, _)))
            | (VALUE_LIST, Some((descriptor::AMQP_SEQUENCE, _))) => {
                let value = Encoded::of(&Described(descriptor::AMQP_VALUE, ())).0;
                converted[at..at + value.len()].copy_from_slice(&value);
            }
            (NO_BODY | VALUE_NULL, _) if body.is_empty() => {
                converted.truncate(at);
                Described(descriptor::AMQP_VALUE, Item::NULL).encode(&mut converted);
            }
            _ => {}
        }
        converted
    }
}

/// The whole message that `body` encodes, if it is valid. Any OpenWire client can send such a body,
/// and ActiveMQ does not verify `user-id`.
fn native(converted: &[u8], body: &[u8]) -> Option<Vec<u8>> {
    let (sent, converted) = (Sections::read(body).ok()?, Sections::read(converted).ok()?);
    sent.check().ok()?;
    sent.properties().ok()?;
    sent.body.plain().map(drop).or_else(|| sent.body.for_each(drop).ok())?;
    let mut out = Vec::with_capacity(body.len() + 64);
    Header { ttl: sent.header.ttl.and(converted.header.ttl), ..sent.header }.encode(&mut out);
    moved::write_annotations(&mut out, &sent, &converted);
    claimed::write_properties(&mut out, &sent, false);
    write_section(&mut out, descriptor::FOOTER, sent.early_footer);
    out.extend_from_slice(sent.body.0);
    // Otherwise the record's body would be appended.
    if sent.body.0.is_empty() {
        Described(descriptor::AMQP_VALUE, Item::NULL).encode(&mut out);
    }
    Some(out)
}

/// Whether JMS has the type of a value. Only maps may be nested.
fn is_jms_value(value: Item<'_>, may_nest: bool) -> bool {
    if value.is_map() {
        may_nest
            && value.entries().all(|(key, it)| key.as_str().is_some() && is_jms_value(it, true))
    } else if value.is_list() {
        may_nest && value.items().is_ok_and(|all| all.flatten().all(|it| is_jms_value(it, true)))
    } else {
        !matches!(value.code, code::UUID | code::DESCRIBED)
            && value.items().is_err()
            && !matches!(
                to_value(value),
                Value::Uint(_) | Value::Timestamp(_) | Value::Decimal { .. }
            )
    }
}

/// Whether a type of JMS message can hold `body`.
fn is_jms_body(mut body: Body<'_>) -> bool {
    // A head ends before the content of a plain body.
    let Ok((_, value)) = body.take() else { return true };
    if value.is_list() {
        value.items().is_ok_and(|all| all.flatten().all(|it| is_jms_value(it, false)))
    } else if value.is_map() {
        is_jms_value(value, true)
    } else {
        value.is_null() || value.as_binary().is_some() || value.as_str().is_some()
    }
}

/// Prepares the message with this AMQP 1.0 `head` for ActiveMQ as its `jms` transformer would. Returns
/// the content of a `BytesMessage` if JMS has no type for the body.
pub fn to_openwire(head: &[u8], properties: &mut Neutral, body: &[u8]) -> Option<Vec<u8>> {
    let sections = Sections::read(head).ok()?;
    let encoded = (!is_jms_body(sections.body))
        .then(|| Foreign::new(properties, body).with_original(head).encode());
    let sent = sections.properties().unwrap_or_default();
    for (id, typed) in [
        (&mut properties.message_id, sent.message_id),
        (&mut properties.correlation_id, sent.correlation_id),
    ] {
        if let Some(text) = encode_id(typed) {
            *id = Some(Value::String(text));
        }
    }
    if encoded.is_some() {
        (properties.body_is_text, properties.content_type) = (Some(false), None);
        properties.headers.0.push((NATIVE.to_owned(), Value::Bool(true)));
    }
    encoded
}
