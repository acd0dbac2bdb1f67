//! The properties of stored OpenWire messages, for the broker and for other protocols.

use isthmus_contract::jms::{Destination, SCHEDULED_DELAY, Schedule};
use isthmus_model::jms::{TRANSACTION_PROPERTY, USER};
use isthmus_model::jobs::JobCopy;
use isthmus_model::{Encoding, Properties, Table, Typed, Value};

use super::foreign::id_text;
use super::stored::{Content, Head, structured};
use super::{
    APP_ID, CONTENT_ENCODING, CONTENT_TYPE, CORRELATION_ID, DELAY, GROUP_SEQUENCE, JAVA_OBJECT,
    JSON, MESSAGE_ID, SHAPE, USER_ID, shape,
};
use crate::codec::values::{self, to_value};
use crate::codec::{Reader, Text, TransactionRef, is_transaction_id, types};

/// Reads the heads of stored OpenWire messages
/// ([`EncodingId::OPENWIRE`](isthmus_model::EncodingId::OPENWIRE)).
#[derive(Clone, Copy, Debug, Default)]
pub struct OpenWireEncoding;

impl Encoding for OpenWireEncoding {
    fn headers(&self, head: &[u8]) -> Table {
        self.properties(head).headers
    }

    fn more_routing_keys(&self, _head: &[u8]) -> Vec<String> {
        Vec::new()
    }

    fn property(&self, head: &[u8], name: &str) -> Option<String> {
        if name == "group_id" {
            return owned(Head::group(head));
        }
        if name == USER {
            return owned(Head::read(head).ok()?.user);
        }
        if name == TRANSACTION_PROPERTY {
            return transaction_text(&Head::read(head).ok()?);
        }
        // Mesh links ask this of every message.
        if name == "reply_to" {
            return reply_to(&Head::read(head).ok()?);
        }
        let all = self.properties(head);
        match name {
            "message_id" => all.message_id?.as_str().map(str::to_owned),
            "correlation_id" => all.correlation_id?.as_str().map(str::to_owned),
            "delivery_mode" => Some((1 + u8::from(all.durable)).to_string()),
            "timestamp" => Some(all.timestamp_ms?.div_euclid(1000).to_string()),
            "expiration" => Some(all.expiry_ms?.to_string()),
            "priority" => Some(all.priority?.to_string()),
            "type" => all.subject,
            "content_type" => all.content_type,
            "content_encoding" => all.content_encoding,
            "user_id" => all.user_id,
            "app_id" => all.app_id,
            _ => None,
        }
    }

    fn properties(&self, head: &[u8]) -> Properties {
        let Ok(head) = Head::read(head) else { return Properties::default() };
        let (mut neutral, headers) = split(&head);
        neutral.headers.0.extend(headers.into_iter().map(|(name, value)| (name, to_value(value))));
        let shape = match head.content {
            Content::Null if head.kind == types::MESSAGE => shape::NO_BODY.into(),
            Content::Original(_, shape) if !shape.0.is_empty() => shape.decode().into(),
            _ => return neutral,
        };
        neutral.headers.0.push((SHAPE.to_owned(), Value::String(shape)));
        neutral
    }

    fn typed_body(&self, head: &[u8], _body: &[u8]) -> Option<Typed> {
        let head = Head::read(head).ok()?;
        let Content::Original(content, _) = head.content else { return None };
        structured(head.kind, content).ok()?
    }

    fn typed_headers(&self, head: &[u8]) -> Option<Vec<(String, Typed)>> {
        Some(split(&Head::read(head).ok()?).1)
    }

    /// Properties and content travel behind their lengths, and are checked wherever they are read.
    fn is_well_formed(&self, head: &[u8], _body: &[u8]) -> bool {
        Head::read(head).is_ok_and(|head| {
            (types::MESSAGE..types::BLOB_MESSAGE).contains(&head.kind)
                && head.extras.transaction_id.is_none_or(is_transaction_id)
        })
    }

    fn job_head(&self, head: &[u8], copy: &JobCopy) -> Option<Vec<u8>> {
        super::job::job_head(head, copy)
    }

    fn is_jms(&self, _head: &[u8]) -> bool {
        true
    }

    fn may_have_group(&self, head: &[u8]) -> bool {
        Head::group(head).is_some()
    }
}

fn owned(text: Option<Text<'_>>) -> Option<String> {
    text.map(|text| text.decode().into_owned())
}

fn reply_to(head: &Head<'_>) -> Option<String> {
    let to = head.fields.reply_to?;
    Some(Destination::parse(&to.name.decode(), to.kind).ok()?.reply_to())
}

/// `JMSXProducerTXID`, as ActiveMQ's client prints it.
fn transaction_text(head: &Head<'_>) -> Option<String> {
    // The byte stands for the connection, which a stored local id lacks.
    let encoded = [head.extras.transaction_id?, &[0]].concat();
    // Java widens each byte to an int, with its sign.
    let hex = |id: &[u8]| -> String {
        id.iter().map(|byte| format!("{:x}", i32::from(byte.cast_signed()))).collect()
    };
    Some(match TransactionRef::read(&mut Reader(&encoded)).ok()?? {
        TransactionRef::Local(number) => {
            format!("TX:{}:{number}", head.id.producer.connection.decode())
        }
        TransactionRef::Xa(xid) => {
            let (global, branch) = (hex(&xid.global), hex(&xid.branch));
            format!("XID:[{},globalId={global},branchId={branch}]", xid.format)
        }
    })
}

/// The neutral fields of a message, and its headers.
fn split(head: &Head<'_>) -> (Properties, Vec<(String, Typed)>) {
    let fields = &head.fields;
    let (content_type, body_is_text) = match head.kind {
        types::TEXT_MESSAGE => (None, Some(true)),
        types::MAP_MESSAGE | types::STREAM_MESSAGE => (Some(JSON), Some(true)),
        types::OBJECT_MESSAGE => (Some(JAVA_OBJECT), Some(false)),
        _ => (None, Some(false)),
    };
    let timestamp_ms = Some(fields.timestamp).filter(|ms| *ms > 0);
    let lifetime = |sent: i64| u64::try_from(fields.expiration.saturating_sub(sent)).ok();
    let mut neutral = Properties {
        message_id: Some(Value::String(head.id.to_text())),
        correlation_id: owned(fields.correlation_id).map(Value::String),
        reply_to: reply_to(head),
        expiry_ms: timestamp_ms.and_then(lifetime),
        durable: fields.persistent,
        priority: Some(fields.priority),
        subject: owned(fields.subject),
        content_type: content_type.map(str::to_owned),
        group_id: owned(fields.group),
        user_id: owned(head.user),
        timestamp_ms,
        body_is_text,
        ..Properties::default()
    };
    let (mut headers, mut schedule) = (Vec::new(), Schedule::default());
    if fields.group_sequence != 0 {
        headers.push((GROUP_SEQUENCE.to_owned(), Typed::Int(fields.group_sequence)));
    }
    for (name, value) in values::read_map(head.properties.unwrap_or_default()).unwrap_or_default() {
        match (name.as_str(), value) {
            (CONTENT_TYPE, Typed::String(text)) => neutral.content_type = Some(text),
            // From a STOMP sender. Selectors still need the property.
            ("content-type", Typed::String(text)) => {
                neutral.content_type.get_or_insert_with(|| text.clone());
                headers.push((name, Typed::String(text)));
            }
            (CONTENT_ENCODING, Typed::String(text)) => neutral.content_encoding = Some(text),
            (APP_ID, Typed::String(text)) => neutral.app_id = Some(text),
            (USER_ID, Typed::String(text)) if head.user.is_none() => neutral.user_id = Some(text),
            (MESSAGE_ID, id) => neutral.message_id = Some(to_value(id)),
            (CORRELATION_ID, id) => {
                // It counts unless the application has set another correlation id since.
                let id =
                    Some(to_value(id)).filter(|id| id_text(id) == owned(fields.correlation_id));
                neutral.correlation_id = id.or(neutral.correlation_id.take());
            }
            (SCHEDULED_DELAY, ms) => drop(schedule.set(&name, &to_value(ms))),
            (_, value) => headers.push((name, value)),
        }
    }
    if schedule.delay_ms > 0 {
        headers.retain(|(name, _)| name != DELAY);
        headers.push((DELAY.to_owned(), Typed::Long(schedule.delay_ms.cast_signed())));
    }
    (neutral, headers)
}
