//! Where a reply goes, and which members it has passed.

use std::sync::Arc;

use isthmus_contract::jms::Destination;
use isthmus_model::advisory::{TEMPORARY_TOPIC_PREFIX, TOPIC_EXCHANGE};
use isthmus_model::internal::GENERATED_PREFIX;
use isthmus_model::{EncodingId, Encodings, REPLY_QUEUE_PREFIX};

use crate::link::convert::Message;

/// The prefixes of queues that the broker names.
const TEMPORARY_QUEUES: [&str; 2] = [REPLY_QUEUE_PREFIX, GENERATED_PREFIX];

const TEMPORARY_TOPICS: [&str; 2] = [TEMPORARY_TOPIC_PREFIX, "stomp-temp-topic."];

/// Clients cannot declare an exchange with this prefix, so they cannot forge a [`Path`].
const PATH_PREFIX: &str = "amq.reply:";

/// A queue, or a routing key of an exchange.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::link) struct Address {
    /// Empty for a queue.
    pub(super) exchange: Arc<str>,
    pub(super) key: Arc<str>,
}

impl Address {
    /// The reply-to of `request`, if it has one.
    pub(in crate::link) fn of_reply(
        encodings: Encodings,
        request: &Message<'_>,
    ) -> Option<Address> {
        let text = encodings.get(request.encoding)?.property(&request.head, "reply_to")?;
        // A response topic is a routing key of the exchange that MQTT publishes to.
        let Destination { exchange, key } = match &*request.exchange {
            exchange if request.encoding == EncodingId::MQTT && !exchange.is_empty() => {
                Destination::new(exchange, &text)
            }
            _ => Destination::from_reply_to(&text),
        };
        let is_valid = if exchange.is_empty() {
            (1..=255).contains(&key.len())
        } else {
            !key.split('.').any(|word| matches!(word, "*" | "#"))
        };
        is_valid.then_some(Address { exchange, key })
    }

    pub(super) fn is_queue(&self) -> bool {
        self.exchange.is_empty()
    }

    /// Whether its name shows that it belongs to one connection.
    pub(super) fn has_temporary_name(&self) -> bool {
        let prefixes: &[&str] = match &*self.exchange {
            "" => &TEMPORARY_QUEUES,
            TOPIC_EXCHANGE => &TEMPORARY_TOPICS,
            _ => &[],
        };
        prefixes.iter().any(|prefix| self.key.starts_with(prefix))
    }
}

/// The members that a reply has left, and its exchange. In a reply queue it takes the exchange's place.
///
/// Proxies can form a cycle after their client has gone. A reply visits no member twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::link) struct Path<'a> {
    /// Each name is followed by a comma.
    members: &'a str,
    pub(super) exchange: &'a str,
}

impl<'a> Path<'a> {
    pub(super) fn new(exchange: &'a str) -> Path<'a> {
        Path { members: "", exchange }
    }

    pub(in crate::link) fn read(text: &'a str) -> Option<Path<'a>> {
        let (members, exchange) = text.strip_prefix(PATH_PREFIX)?.split_once(':')?;
        Some(Path { members, exchange })
    }

    pub(super) fn has_left(self, member: &str) -> bool {
        self.members.split(',').any(|left| left == member)
    }

    /// Its text when the reply leaves `member`.
    pub(super) fn leaving(self, member: &str) -> String {
        format!("{PATH_PREFIX}{}{member},:{}", self.members, self.exchange)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_keeps_its_members_and_its_exchange() {
        let first = Path::new("a:b").leaving("east");
        let second = Path::read(&first).expect("a path").leaving("west");
        let path = Path::read(&second).expect("a path");
        assert_eq!(path.exchange, "a:b");
        assert_eq!(["east", "west", "eas"].map(|name| path.has_left(name)), [true, true, false]);
        assert_eq!(Path::read("amq.topic"), None);
    }
}
