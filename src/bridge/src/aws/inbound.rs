//! Turns what SQS delivers into a message.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use isthmus_aws_mapping::{self as mapping, Attribute, BASE64, ENCODING};
use isthmus_model::{Properties, Value};
use tokio::time::Instant;

use super::shapes::{AttributeValue, Notification, Pointer, SqsMessage};
use super::{EMPTY_BODY, JMS_TYPE, PAYLOAD_SIZE};
use crate::message::{DEDUPLICATION, Message, Receipt, hash};

/// The attributes that mark a pointer to S3, in newer and older extended clients.
const POINTER_MARKS: [&str; 2] = [PAYLOAD_SIZE, "SQSLargePayloadSize"];

/// A received message whose body is still as SQS had it.
pub(crate) struct Inbound {
    pub(super) message: Message,
    pub(super) handle: String,
    pub(super) received_at: Instant,
    /// Whether reading its body from S3 has failed.
    pub(super) lacks_payload: bool,
    is_base64: bool,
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
        let id = Some(hash(&[message_id.as_bytes()]));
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
            (body, attributes) = (notification.message, notification.message_attributes);
            properties.subject = notification.subject;
        }
        let text = |name| attributes.get(name).and_then(|value| value.string_value.as_deref());
        let is_base64 = text(ENCODING) == Some(BASE64) || text(JMS_TYPE) == Some("byte");
        if attributes.remove(EMPTY_BODY).is_some() && body == "-" {
            body.clear();
        }
        let mut property_bytes = 0;
        for (name, AttributeValue { data_type, string_value, binary_value }) in attributes {
            let text = binary_value.or(string_value).unwrap_or_default();
            property_bytes += name.len() + text.len();
            let bytes =
                data_type.starts_with("Binary").then(|| STANDARD.decode(&text).ok()).flatten();
            let value = bytes.unwrap_or(text.into_bytes()).into();
            mapping::take(
                &mut properties,
                &Attribute { name: name.into(), kind: data_type.into(), value },
            );
        }
        for (attribute, header) in
            [("MessageDeduplicationId", DEDUPLICATION), ("AWSTraceHeader", "AWSTraceHeader")]
        {
            if let Some(text) =
                system.remove(attribute).filter(|_| properties.headers.get(header).is_none())
            {
                properties.headers.0.push((header.to_owned(), Value::String(text)));
            }
        }
        let message = Message {
            receipt: Receipt { tag: 0, id },
            routing_key: queue.to_owned(),
            properties,
            property_bytes,
            body: body.into(),
            redelivered: system.get("ApproximateReceiveCount").is_some_and(|count| count != "1"),
            waited_ms: sent_ms.map_or(0, |ms| now_ms.saturating_sub(ms.unsigned_abs())),
            ..Message::default()
        };
        Inbound {
            message,
            handle: receipt_handle,
            received_at: Instant::now(),
            lacks_payload: false,
            is_base64,
        }
    }

    /// Where the real body is, if it is in S3.
    pub(crate) fn pointer(&self) -> Option<Pointer> {
        POINTER_MARKS.iter().find_map(|name| self.message.properties.headers.get(name))?;
        let (_, pointer): (String, Pointer) = serde_json::from_slice(&self.message.body).ok()?;
        Some(pointer)
    }

    /// Replaces the pointer by the real body.
    pub(super) fn set_payload(&mut self, payload: Bytes) {
        self.message.body = payload;
        self.message.remove_headers(|name| POINTER_MARKS.contains(&name));
    }

    /// Undoes base64.
    pub(crate) fn decode(&mut self) {
        let decoded = self.is_base64.then(|| STANDARD.decode(&self.message.body).ok()).flatten();
        match decoded {
            Some(bytes) => self.message.body = bytes.into(),
            // Whoever follows the pointer later must know.
            None if self.is_base64 => {
                self.message.set_header(ENCODING, Value::String(BASE64.to_owned()))
            }
            None => {
                let is_text = std::str::from_utf8(&self.message.body).is_ok();
                self.message.properties.body_is_text.get_or_insert(is_text);
            }
        }
    }
}
