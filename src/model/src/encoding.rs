//! Reading the properties of a message, whichever protocol it was published with.

use std::fmt;

use crate::jobs::JobCopy;
use crate::{Properties, Table, Typed, Value};

/// The encoding of a message's head. The number is stored with each message, so it never changes. A
/// new protocol takes the next one; 255 is for tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct EncodingId(pub u8);

impl EncodingId {
    /// Flags and property list of an AMQP 0-9-1 content header (section 2.3.5.2).
    pub const AMQP_0_9_1: EncodingId = EncodingId(1);
    /// QoS, RETAIN and, from MQTT 5.0 on, the properties of a PUBLISH (5.0, section 3.3).
    pub const MQTT: EncodingId = EncodingId(2);
    /// The version of STOMP, and the header lines of a SEND as they came.
    pub const STOMP: EncodingId = EncodingId(3);
    /// What SQS knows of a message: its id, checksums, group and attributes.
    pub const AWS: EncodingId = EncodingId(4);
    /// The sections of an AMQP 1.0 message beside its body.
    pub const AMQP_1_0: EncodingId = EncodingId(5);
    /// The fields of an OpenWire message beside its body.
    pub const OPENWIRE: EncodingId = EncodingId(6);
    /// An entry of RabbitMQ's stream protocol beside its body, and its filter value.
    pub const STREAM: EncodingId = EncodingId(7);
    /// A record of Kinesis or Firehose. Its head is empty; the partition key is the routing key.
    pub const KINESIS: EncodingId = EncodingId(8);

    /// Whether senders choose the types of headers, so that a string is meant as a string.
    pub fn has_typed_headers(self) -> bool {
        use EncodingId as Id;
        matches!(self, Id::AMQP_0_9_1 | Id::AMQP_1_0 | Id::OPENWIRE | Id::STREAM)
    }
}

/// Reads the heads of one protocol. Protocols implement it. The core uses it where a property
/// matters (headers exchanges), and other protocols to convert messages for their clients.
///
/// Bodies need no conversion: the publisher's session stores them plain (UTF-8, not compressed, maps
/// and streams as [JSON](Typed::to_json)), and keeps in the head what restores the original.
pub trait Encoding: Send + Sync {
    /// The user's headers in `head`, in their order; empty if there are none.
    fn headers(&self, head: &[u8]) -> Table;

    /// The routing keys that `head` names beside the message's own
    /// ([`RecordFlags::MORE_KEYS`](crate::RecordFlags::MORE_KEYS)): CC and BCC of AMQP 0-9-1.
    fn more_routing_keys(&self, head: &[u8]) -> Vec<String>;

    /// The property of `head` called `name` as AMQP 0-9-1 names it (`message_id`,
    /// `correlation_id`, `timestamp` …), as text; `None` if it is not there.
    fn property(&self, head: &[u8], name: &str) -> Option<String>;

    /// The properties in `head` in a neutral form, for a client of another protocol.
    fn properties(&self, head: &[u8]) -> Properties {
        let text = |name| self.property(head, name);
        Properties {
            message_id: text("message_id").map(Value::String),
            correlation_id: text("correlation_id").map(Value::String),
            reply_to: text("reply_to"),
            expiry_ms: text("expiration").and_then(|ms| ms.parse().ok()),
            durable: text("delivery_mode").is_some_and(|mode| mode == "2"),
            priority: text("priority").and_then(|priority| priority.parse().ok()),
            subject: text("type"),
            content_type: text("content_type"),
            content_encoding: text("content_encoding"),
            group_id: text("group_id"),
            user_id: text("user_id"),
            app_id: text("app_id"),
            timestamp_ms: text("timestamp").and_then(|s| s.parse::<i64>().ok()?.checked_mul(1000)),
            body_is_text: None,
            headers: self.headers(head),
        }
    }

    /// The body with its types, if the publisher sent a map ([`Typed::Map`]) or a stream
    /// ([`Typed::List`]); [`Typed::Binary`] for a value that only its own encoding can hold.
    fn typed_body(&self, _head: &[u8], _body: &[u8]) -> Option<Typed> {
        None
    }

    /// The user's headers with the types of JMS, if the protocol has those.
    fn typed_headers(&self, _head: &[u8]) -> Option<Vec<(String, Typed)>> {
        None
    }

    /// Whether the publisher has set a priority. A [`Record`](crate::Record) has 0 if not. Quorum
    /// queues ask this of many messages, so it should be quick.
    fn has_priority(&self, head: &[u8]) -> bool {
        self.property(head, "priority").is_some()
    }

    /// False only if the message is in no group. Queues with groups ask this of every message, so it
    /// should cost much less than [`Encoding::properties`].
    fn may_have_group(&self, _head: &[u8]) -> bool {
        true
    }

    /// The value by which consumers of a stream can [filter](crate::stream::FILTER) the message. It is
    /// asked of every message in a stream, so it must be quick if there is none.
    fn stream_filter_value(&self, head: &[u8]) -> Option<String> {
        let headers = may_name_filter_value(head).then(|| self.headers(head))?;
        headers.get(crate::stream::FILTER_VALUE)?.as_str().map(str::to_owned)
    }

    /// Whether the publisher follows ActiveMQ's conventions, and so expects an expired message in
    /// [`DEAD_LETTER_QUEUE`](crate::jms::DEAD_LETTER_QUEUE).
    fn is_jms(&self, _head: &[u8]) -> bool {
        false
    }

    /// Whether a message from another member of the mesh is as well-formed as those that this
    /// protocol's sessions store. The default suits protocols that never rely on that.
    fn is_well_formed(&self, _head: &[u8], _body: &[u8]) -> bool {
        true
    }

    /// The head of a copy of a scheduled message; `None` if the protocol schedules none.
    fn job_head(&self, _head: &[u8], _copy: &JobCopy) -> Option<Vec<u8>> {
        None
    }

    /// A head with these properties, for messages that come from no client of the protocol; `None` if
    /// the protocol writes none.
    fn head_of(&self, properties: &Properties) -> Option<Vec<u8>> {
        let _ = properties;
        None
    }
}

/// Whether `head` has the letters that `isthmus-group-id` and `JMSXGroupID` have in common: for
/// [`Encoding::may_have_group`] of a protocol that writes names as they are.
pub fn may_name_group(head: &[u8]) -> bool {
    has_letters(head, *b"roup")
}

/// False if `head` does not have the name `x-stream-filter-value`, in a protocol that writes names as
/// they are.
pub fn may_name_filter_value(head: &[u8]) -> bool {
    has_letters(head, *b"er-v")
}

#[inline]
fn has_letters(head: &[u8], letters: [u8; 4]) -> bool {
    // No early exit, so that the compiler takes 16 places at a time: 24 instead of 158 ns for 230 B.
    let from = |at| head.get(at..).unwrap_or_default().iter();
    let parts = from(0).zip(from(1)).zip(from(2).zip(from(3)));
    parts.fold(false, |found, ((a, b), (c, d))| {
        found | (*a == letters[0]) & (*b == letters[1]) & (*c == letters[2]) & (*d == letters[3])
    })
}

/// The encodings of all protocols, by id.
#[derive(Clone, Copy)]
pub struct Encodings(pub &'static [(EncodingId, &'static dyn Encoding)]);

impl fmt::Debug for Encodings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(id, _)| id)).finish()
    }
}

impl Encodings {
    /// The encoding called `id`.
    pub fn get(&self, id: EncodingId) -> Option<&'static dyn Encoding> {
        self.0.iter().find(|(i, _)| *i == id).map(|(_, e)| *e)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_group_is_found_at_every_place() {
        for len in 0..70 {
            assert!(!may_name_group(&b"rou.oupr".repeat(9)[..len]));
            for at in 0..len.saturating_sub(3) {
                let mut head = vec![b'r'; len];
                head[at..at + 4].copy_from_slice(b"roup");
                assert!(may_name_group(&head), "at {at} of {len}");
            }
        }
    }
}
