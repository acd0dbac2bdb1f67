//! A message's properties as the head of AMQP 0-9-1.

use std::collections::HashMap;

use isthmus_amqp091::codec::fields::Fields;
use isthmus_amqp091::codec::table::{self, Entries};
use isthmus_amqp091::convert::from_neutral;
use isthmus_model::{EncodingId, Value};

use crate::message::Message;

/// Encodes the properties. Brokers refuse a `user-id` that is not the publisher's, so it travels as a
/// header unless the bridge `trusts_user_id`.
pub(crate) fn encode(message: &Message, trusts_user_id: bool) -> Vec<u8> {
    let mut head = from_neutral(&message.properties);
    // With mode 1, the receiving broker would confirm it without storing it.
    if message.stated_mode().is_none()
        && let Ok(fields) = Fields::read(&head)
    {
        head = Fields { delivery_mode: None, ..fields }.write();
    }
    match &message.head {
        Some((EncodingId::AMQP_0_9_1, original)) => {
            restore(&head, original, message, trusts_user_id).unwrap_or(head)
        }
        _ => head,
    }
}

/// `head` with more encoded entries in its table of headers.
pub(crate) fn with_headers(head: &[u8], entries: &[u8]) -> Option<Vec<u8>> {
    let fields = Fields::read(head).ok()?;
    let headers = [fields.headers.unwrap_or_default(), entries].concat();
    Some(Fields { headers: Some(&headers), ..fields }.write())
}

/// Takes from the `original` head what the neutral form blurs: the width of integers in unchanged
/// headers (Java tells `Integer` from `Long`), and ids that are not text.
fn restore(
    head: &[u8],
    original: &[u8],
    message: &Message,
    trusts_user_id: bool,
) -> Option<Vec<u8>> {
    let (mut fields, original) = (Fields::read(head).ok()?, Fields::read(original).ok()?);
    let entries = |headers| Entries::new(Option::unwrap_or_default(headers)).map_while(Result::ok);
    let mut before: HashMap<_, _> =
        entries(original.headers).map(|entry| (entry.name, entry.raw)).collect();
    let is_binary = |id: &Option<Value>| matches!(id, Some(Value::Binary(_)));
    let (properties, mut headers) = (&message.properties, Vec::new());
    for entry in entries(fields.headers) {
        match (entry.name, before.remove(entry.name)) {
            // Only a name that a broker has verified becomes the property, never one from a header.
            (b"isthmus-user-id", None)
                if trusts_user_id && original.user_id == Some(entry.value) =>
            {
                fields.user_id = original.user_id
            }
            (b"isthmus-message-id", None) if is_binary(&properties.message_id) => {
                fields.message_id = original.message_id
            }
            (b"isthmus-correlation-id", None) if is_binary(&properties.correlation_id) => {
                fields.correlation_id = original.correlation_id
            }
            (_, Some(raw)) if raw == entry.raw || table::read(raw) == table::read(entry.raw) => {
                headers.extend_from_slice(raw)
            }
            _ => headers.extend_from_slice(entry.raw),
        }
    }
    Some(Fields { headers: (!headers.is_empty()).then_some(&headers), ..fields }.write())
}

#[cfg(test)]
mod tests {
    use isthmus_amqp091::convert::to_neutral;

    use super::*;

    #[test]
    fn an_unchanged_head_keeps_its_bytes() {
        let fields = Fields {
            headers: Some(b"\x01as\x00\x07\x01bI\x00\x00\x00\x07"),
            delivery_mode: Some(2),
            correlation_id: Some(b"\xff\xfe"),
            user_id: Some(b"shop"),
            ..Fields::default()
        };
        let original = fields.write();
        let head = Some((EncodingId::AMQP_0_9_1, original.clone().into()));
        let message = Message { properties: to_neutral(&original), head, ..Message::default() };
        assert_eq!(encode(&message, true), original);
        let untrusted = encode(&message, false);
        assert_eq!(Fields::read(&untrusted).map(|fields| fields.user_id), Ok(None));
        assert_eq!(to_neutral(&untrusted), message.properties);
    }

    #[test]
    fn a_repeated_header_does_not_become_the_user_id() {
        let headers = b"\x0fisthmus-user-idS\x00\x00\x00\x05admin".repeat(2);
        let original = Fields { headers: Some(&headers), ..Fields::default() }.write();
        let head = Some((EncodingId::AMQP_0_9_1, original.clone().into()));
        let message = Message { properties: to_neutral(&original), head, ..Message::default() };
        assert_eq!(Fields::read(&encode(&message, true)).map(|fields| fields.user_id), Ok(None));
    }
}
