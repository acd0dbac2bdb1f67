//! Turns what SQS delivers into a message. It gets a head like that of a local SQS client's message, so
//! that SQS and SNS receivers see its attributes unchanged.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use isthmus_aws_mapping::head::{
    DEDUPLICATION_ID, Field, Fixed, TRACE_HEADER, write_attribute, write_bridged, write_field,
};
use isthmus_aws_mapping::text::is_legal;
use isthmus_aws_mapping::{self as mapping, Attribute, BASE64, ENCODING};
use isthmus_model::{EncodingId, Properties, Value};
use md5::{Digest, Md5};
use tokio::time::Instant;

use super::shapes::{AttributeValue, Attributes, Notification, Pointer, SqsMessage};
use super::{EMPTY_BODY, JMS_TYPE, PAYLOAD_SIZE};
use crate::message::{DEDUPLICATION, Message, Receipt, hash};
use crate::transform::MARKS;

/// The attributes that mark a pointer to S3, in newer and older extended clients.
pub(crate) const POINTER_MARKS: [&str; 2] = [PAYLOAD_SIZE, "SQSLargePayloadSize"];

/// A received message whose body is still as SQS had it.
pub(crate) struct Inbound {
    pub(super) message: Message,
    pub(super) handle: String,
    pub(super) received_at: Instant,
    pub(super) receive_count: u32,
    /// Whether reading its body from S3 has failed.
    pub(super) lacks_payload: bool,
    is_base64: bool,
    message_id: [u8; 16],
    sent_ms: u64,
    attributes: Vec<Attribute<'static>>,
    /// The system attributes that a head has fields for.
    fields: Vec<(Field, String)>,
}

/// The attributes in an envelope, with the marks of the bridge that sent the envelope.
fn unwrapped(outer: Attributes, mut inner: Attributes) -> Attributes {
    inner.extend(outer.into_iter().filter(|(name, _)| MARKS.contains(&name.as_str())));
    inner
}

fn attribute_of((name, value): (String, AttributeValue)) -> Attribute<'static> {
    let AttributeValue { data_type, string_value, binary_value } = value;
    let text = binary_value.or(string_value).unwrap_or_default();
    let bytes = data_type.starts_with("Binary").then(|| STANDARD.decode(&text).ok()).flatten();
    let value = bytes.unwrap_or(text.into_bytes()).into();
    Attribute { name: name.into(), kind: data_type.into(), value }
}

impl Inbound {
    pub(crate) fn new(
        received: SqsMessage,
        queue: &str,
        unwraps_sns: bool,
        now_ms: u64,
    ) -> Inbound {
        let SqsMessage { message_id, receipt_handle, mut body, attributes, message_attributes } =
            received;
        let (mut system, mut attributes) =
            (attributes.unwrap_or_default(), message_attributes.unwrap_or_default());
        let sent_ms = system.get("SentTimestamp").and_then(|ms| ms.parse::<i64>().ok());
        let id = hash(&[message_id.as_bytes()]);
        let uuid = u128::from_str_radix(&message_id.replace('-', ""), 16).unwrap_or(id);
        let mut properties = Properties {
            message_id: Some(Value::String(message_id)),
            durable: true,
            group_id: system.remove("MessageGroupId"),
            timestamp_ms: sent_ms,
            ..Properties::default()
        };
        if unwraps_sns
            && let Ok(notification) = serde_json::from_str::<Notification>(&body)
            && notification.r#type == "Notification"
        {
            body = notification.message;
            attributes = unwrapped(attributes, notification.message_attributes);
            properties.subject = notification.subject;
        }
        let text = |name| attributes.get(name).and_then(|value| value.string_value.as_deref());
        let is_base64 = text(ENCODING) == Some(BASE64) || text(JMS_TYPE) == Some("byte");
        if attributes.remove(EMPTY_BODY).is_some() && body == "-" {
            body.clear();
        }
        let attributes: Vec<_> = attributes.into_iter().map(attribute_of).collect();
        attributes.iter().for_each(|attribute| mapping::take(&mut properties, attribute));
        let mut fields = Vec::new();
        for (attribute, header, field) in [
            (DEDUPLICATION_ID, DEDUPLICATION, Field::DeduplicationId),
            (TRACE_HEADER, TRACE_HEADER, Field::TraceHeader),
        ] {
            let Some(text) = system.remove(attribute) else { continue };
            if properties.headers.get(header).is_none() {
                properties.headers.0.push((header.to_owned(), Value::String(text.clone())));
            }
            fields.push((field, text));
        }
        let receive_count = system.get("ApproximateReceiveCount");
        let receive_count = receive_count.and_then(|count| count.parse().ok()).unwrap_or(1);
        let message = Message {
            receipt: Receipt { tag: 0, id: Some(id) },
            routing_key: queue.to_owned(),
            properties,
            property_bytes: attributes.iter().map(Attribute::bytes).sum(),
            body: body.into(),
            redelivered: receive_count != 1,
            waited_ms: sent_ms.map_or(0, |ms| now_ms.saturating_sub(ms.unsigned_abs())),
            ..Message::default()
        };
        Inbound {
            message,
            handle: receipt_handle,
            received_at: Instant::now(),
            receive_count,
            lacks_payload: false,
            is_base64,
            message_id: uuid.to_be_bytes(),
            sent_ms: sent_ms.map_or(now_ms, i64::unsigned_abs),
            attributes,
            fields,
        }
    }

    /// Where the real body is, if it is in S3.
    pub(crate) fn pointer(&self) -> Option<Pointer> {
        POINTER_MARKS.iter().find_map(|name| self.message.properties.headers.get(name))?;
        Pointer::read(&self.message.body)
    }

    /// Replaces the pointer by the real body.
    pub(super) fn set_payload(&mut self, payload: Bytes) {
        self.message.body = payload;
        self.message.remove_headers(|name| POINTER_MARKS.contains(&name));
        self.attributes.retain(|each| !POINTER_MARKS.contains(&&*each.name));
    }

    /// Undoes base64, and gives the message its head.
    pub(crate) fn decode(&mut self) {
        let received = self.message.body.clone();
        let text = std::str::from_utf8(&received).ok();
        let decoded = self.is_base64.then(|| STANDARD.decode(&received).ok()).flatten();
        let mut fixed = Fixed {
            is_base64: decoded.is_some(),
            message_id: self.message_id,
            body_md5: Md5::digest(&received).into(),
            sent_ms: self.sent_ms,
        };
        match decoded {
            Some(bytes) => self.message.body = bytes.into(),
            // Whoever follows the pointer later must know.
            None if self.is_base64 => {
                self.message.set_header(ENCODING, Value::String(BASE64.to_owned()))
            }
            None => {
                self.message.properties.body_is_text.get_or_insert(text.is_some());
            }
        }
        // An object in S3 or an envelope may hold what SQS cannot carry.
        if !fixed.is_base64 && !text.is_some_and(is_legal) {
            fixed.is_base64 = true;
            fixed.body_md5 = Md5::digest(STANDARD.encode(&received)).into();
            self.attributes.retain(|each| each.name != ENCODING);
            self.attributes.insert(0, Attribute::of_text(ENCODING, "String", BASE64));
        }
        let mut head = Vec::with_capacity(256);
        fixed.write(&mut head);
        write_bridged(&mut head, &self.message.properties);
        self.fields
            .iter()
            .for_each(|(field, text)| write_field(&mut head, *field, text.as_bytes()));
        self.attributes.iter().for_each(|attribute| write_attribute(&mut head, attribute));
        self.message.head = Some((EncodingId::AWS, head.into()));
    }
}
