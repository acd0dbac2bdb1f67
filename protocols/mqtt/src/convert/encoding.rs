//! The heads of MQTT messages, for whoever must see a property of one.

use isthmus_model::{Encoding, Properties, Table, may_name_group};

use super::properties::{Carried, delivery_mode, reply_to};
use super::stored::Head;
use crate::codec::{self, Property};

/// Reads heads of stored MQTT messages
/// ([`EncodingId::MQTT`](isthmus_model::EncodingId::MQTT)).
#[derive(Clone, Copy, Debug, Default)]
pub struct MqttEncoding;

impl Encoding for MqttEncoding {
    fn headers(&self, head: &[u8]) -> Table {
        super::properties::to_neutral(head).map(|neutral| neutral.headers).unwrap_or_default()
    }

    fn may_have_group(&self, head: &[u8]) -> bool {
        may_name_group(head)
    }

    fn more_routing_keys(&self, _head: &[u8]) -> Vec<String> {
        Vec::new()
    }

    fn property(&self, head: &[u8], name: &str) -> Option<String> {
        let head = Head::read(head)?;
        let find = |pick: fn(Property<'_>) -> Option<String>| head.properties.find(pick);
        match name {
            "content_type" => find(|p| match p {
                Property::ContentType(text) => Some(text.to_owned()),
                _ => None,
            }),
            "correlation_id" => find(|p| match p {
                Property::CorrelationData(data) => Some(String::from_utf8_lossy(data).into_owned()),
                _ => None,
            }),
            "reply_to" => Carried::ReplyTo.find(head.properties).or_else(|| {
                find(|p| match p {
                    Property::ResponseTopic(topic) => Some(reply_to(topic)),
                    _ => None,
                })
            }),
            "expiration" => find(|p| match p {
                Property::MessageExpiryInterval(s) => Some((u64::from(s) * 1000).to_string()),
                _ => None,
            }),
            "delivery_mode" => Some(delivery_mode(head.qos).to_string()),
            _ => Carried::of_property(name)?.find(head.properties),
        }
    }

    fn is_well_formed(&self, head: &[u8], _body: &[u8]) -> bool {
        match head {
            // QoS 0 to 2, and RETAIN.
            [0..=5, rest @ ..] => rest.is_empty() || codec::Properties::are_of_publish(rest),
            _ => false,
        }
    }

    fn properties(&self, head: &[u8]) -> Properties {
        super::properties::to_neutral(head).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_properties_of_a_publish_are_well_formed() {
        let is_fine = |head: &&[u8]| MqttEncoding.is_well_formed(head, b"");
        assert!([&b"\x05"[..], b"\0\0", b"\x02\x04\x08\0\x01t"].iter().all(is_fine));
        let wrong = [&b""[..], b"\x06", b"\0\0\0", b"\0\x04\x08\0\x01#", b"\0\x02\x24\x01"];
        assert!(!wrong.iter().any(is_fine));
    }
}
