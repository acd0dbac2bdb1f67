//! Groups: messages of a queue that belong together and stay in order.

use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use isthmus_model::{Batch, Encoding, Encodings, Record, Table, Value};

use crate::MessageRun;
use crate::dedup::DedupKey;
use crate::topology::write_value;

pub use isthmus_model::attributes::GROUPS;

/// The property that names a message's group.
pub(crate) const GROUP_PROPERTY: &str = "group_id";

/// How a queue treats messages of the same group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Groups {
    /// As all others.
    #[default]
    None,
    /// They go to one consumer for as long as that stays.
    Sticky,
    /// Nobody gets one while an earlier one of its group is not visible.
    Strict,
}

impl Groups {
    /// What the attributes of a queue say.
    pub fn of(attributes: &Table) -> Groups {
        match attributes.get(GROUPS).and_then(Value::as_str) {
            Some("sticky") => Groups::Sticky,
            Some("strict") => Groups::Strict,
            _ => Groups::None,
        }
    }
}

/// A number for a group, which is kept beside messages that are not in memory; never 0, which stands for
/// no group. Two groups may share one: then they are treated as one group, which breaks no order.
pub(crate) fn number_of(group: &str) -> u32 {
    let [a, b, c, d, ..] = DedupKey::of_bytes(group.as_bytes()).0;
    u32::from_le_bytes([a, b, c, d]).max(1)
}

/// The header that names a message's group where its protocol has no property for it.
const GROUP_HEADER: &str = "JMSXGroupID";

/// The number of a message's group; 0 if it has none.
pub(crate) fn group_of(encodings: Encodings, batch: &Batch, record: &Record) -> u32 {
    let Some(encoding) = encodings.get(batch.encoding) else { return 0 };
    let head = batch.head(record);
    if !encoding.may_have_group(head) {
        return 0;
    }
    match encoding.property(head, GROUP_PROPERTY) {
        Some(group) => number_of(&group),
        None => membership(encoding, head).map_or(0, |member| member.group),
    }
}

/// The header with a message's number in its group. A negative one closes a sticky group.
const SEQUENCE_HEADER: &str = "JMSXGroupSeq";

/// A message's part in its group.
pub(crate) struct Member {
    /// The number of the group.
    pub(crate) group: u32,
    /// Whether it is the group's last message.
    pub(crate) closes: bool,
}

/// `None` if the message with this head is in no group.
pub(crate) fn membership(encoding: &dyn Encoding, head: &[u8]) -> Option<Member> {
    let properties = encoding.may_have_group(head).then(|| encoding.properties(head))?;
    let by_header = || properties.headers.get(GROUP_HEADER).and_then(Value::as_str);
    let group = number_of(properties.group_id.as_deref().or_else(by_header)?);
    let number = |value: &Value| value.as_i64().or_else(|| value.as_str()?.parse().ok());
    let sequence = properties.headers.get(SEQUENCE_HEADER).and_then(number);
    Some(Member { group, closes: sequence.is_some_and(|sequence| sequence < 0) })
}

/// Whether the sender has set `JMSXGroupID`, as a header or through JMS. AMQP 1.0's `group-id` and
/// SQS's `MessageGroupId` do not count, because RabbitMQ and SQS tie no consumer to them.
pub(crate) fn has_jms_group(encoding: &dyn Encoding, head: &[u8]) -> bool {
    let has_name = || head.windows(GROUP_HEADER.len()).any(|part| part == GROUP_HEADER.as_bytes());
    encoding.may_have_group(head)
        && (has_name() || encoding.is_jms(head))
        && membership(encoding, head).is_some()
}

/// The value of a header, or of the property that JMS knows by this name.
pub(crate) fn header_value(
    encodings: Encodings,
    batch: &Batch,
    record: &Record,
    name: &str,
) -> Option<Value> {
    let (encoding, head) = (encodings.get(batch.encoding)?, batch.head(record));
    let header = encoding.headers(head).0.into_iter().find(|(other, _)| other == name);
    header.map(|(_, value)| value).filter(|value| *value != Value::Null).or_else(|| {
        let text = match name {
            GROUP_HEADER | "_AMQ_GROUP_ID" => {
                encoding.property(head, GROUP_PROPERTY).or_else(|| {
                    encoding.may_have_group(head).then(|| encoding.properties(head))?.group_id
                })
            }
            "JMSCorrelationID" => encoding.property(head, "correlation_id"),
            "JMSType" => encoding.property(head, "type"),
            _ => None,
        };
        text.map(Value::String)
    })
}

/// The size of a key's number. With so many bits, a million keys hardly ever share one.
pub(crate) const GROUP_BITS: u32 = 55;

/// What a queue that is ordered by key takes as a message's group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum OrderKey {
    Header(Arc<str>),
    RoutingKey,
}

impl OrderKey {
    /// The number of the key of a message in `run`; 0 if the key is missing or empty. These numbers
    /// are not stored.
    pub(crate) fn number(&self, encodings: Encodings, run: &MessageRun, record: &Record) -> u64 {
        let OrderKey::Header(name) = self else {
            let rerouted = run.annotations.as_ref().and_then(|added| added.routing_key.as_deref());
            return key_number(
                rerouted.unwrap_or_else(|| run.batch.routing_key(record)).as_bytes(),
            );
        };
        match header_value(encodings, &run.batch, record, name) {
            None => 0,
            Some(Value::String(text)) => key_number(text.as_bytes()),
            Some(Value::Binary(bytes)) => key_number(&bytes),
            // STOMP and MQTT can send a number only as text.
            Some(Value::Int(number)) => key_number(number.to_string().as_bytes()),
            Some(Value::Uint(number)) => key_number(number.to_string().as_bytes()),
            Some(other) => {
                let mut bytes = Vec::new();
                write_value(&other, &mut bytes);
                key_number(&bytes)
            }
        }
    }
}

fn key_number(key: &[u8]) -> u64 {
    if key.is_empty() {
        return 0;
    }
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    (hasher.finish() >> (u64::BITS - GROUP_BITS)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_groups_stay_the_same() {
        // They are stored.
        assert_eq!((number_of(""), number_of("a")), (1_863_144_804, 2_610_842_501));
    }

    #[test]
    fn unknown_ways_to_treat_groups_are_none() {
        let attributes =
            |way: &str| Table(vec![(GROUPS.to_owned(), Value::String(way.to_owned()))]);
        assert_eq!(Groups::of(&attributes("strict")), Groups::Strict);
        assert_eq!(Groups::of(&attributes("sticky")), Groups::Sticky);
        assert_eq!(Groups::of(&attributes("other")), Groups::None);
        assert_eq!(Groups::of(&Table::default()), Groups::None);
    }
}
