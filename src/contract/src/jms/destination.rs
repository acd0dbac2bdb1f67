//! Queues and topics by their JMS names.

use std::fmt;
use std::sync::Arc;

use isthmus_model::advisory::{TEMPORARY_TOPIC_PREFIX, Target};
use isthmus_model::{CommandError, REPLY_QUEUE_PREFIX};

use super::names::{
    NAME_BYTES_MAX, TOPIC_EXCHANGE, is_pattern, percent_decoded, percent_encoded, virtual_topic,
};

/// The most parts of a composite destination.
const PARTS_MAX: usize = 100;

/// The kinds of destinations, numbered as in AMQP 1.0's `x-opt-jms-dest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// A queue.
    Queue = 0,
    /// A topic, or a routing key of any other exchange.
    Topic = 1,
    /// A queue that one connection consumes from, and that ends with it.
    TemporaryQueue = 2,
    /// A topic that one connection subscribes to.
    TemporaryTopic = 3,
}

impl Kind {
    /// Every kind, in the order of their numbers.
    pub const ALL: [Kind; 4] =
        [Kind::Queue, Kind::Topic, Kind::TemporaryQueue, Kind::TemporaryTopic];

    /// Whether it ends with its connection.
    pub fn is_temporary(self) -> bool {
        matches!(self, Kind::TemporaryQueue | Kind::TemporaryTopic)
    }

    fn scheme(self) -> &'static str {
        match self {
            Kind::Queue => "queue://",
            Kind::Topic => "topic://",
            Kind::TemporaryQueue => "temp-queue://",
            Kind::TemporaryTopic => "temp-topic://",
        }
    }
}

/// A destination, as the exchange and routing key that its messages are published with.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Destination {
    /// Empty for a queue, [`TOPIC_EXCHANGE`] for a topic.
    pub exchange: Arc<str>,
    /// The name of the queue or topic.
    pub key: Arc<str>,
}

impl Destination {
    /// A routing key of an exchange.
    pub fn new(exchange: &str, key: &str) -> Destination {
        Destination { exchange: exchange.into(), key: key.into() }
    }

    /// A queue.
    pub fn queue(name: &str) -> Destination {
        Destination::new("", name)
    }

    /// A topic.
    pub fn topic(name: &str) -> Destination {
        Destination::new(TOPIC_EXCHANGE, name)
    }

    /// A temporary queue. No other user may be able to choose `unique`.
    pub fn temporary_queue(unique: &str) -> Destination {
        Destination::queue(&format!("{REPLY_QUEUE_PREFIX}jms.{unique}"))
    }

    /// A temporary topic. No other user may be able to choose `unique`.
    pub fn temporary_topic(unique: &str) -> Destination {
        Destination::topic(&format!("{TEMPORARY_TOPIC_PREFIX}{unique}"))
    }

    /// What [`Destination::temporary_queue`] or [`Destination::temporary_topic`] was called with.
    pub fn unique(&self) -> Option<&str> {
        match &*self.exchange {
            "" => self.key.strip_prefix(REPLY_QUEUE_PREFIX)?.strip_prefix("jms."),
            TOPIC_EXCHANGE => self.key.strip_prefix(TEMPORARY_TOPIC_PREFIX),
            _ => None,
        }
    }

    /// Its kind. The reply queues of all protocols are temporary queues.
    pub fn kind(&self) -> Kind {
        match &*self.exchange {
            "" if self.key.starts_with(REPLY_QUEUE_PREFIX) => Kind::TemporaryQueue,
            "" => Kind::Queue,
            TOPIC_EXCHANGE if self.key.starts_with(TEMPORARY_TOPIC_PREFIX) => Kind::TemporaryTopic,
            _ => Kind::Topic,
        }
    }

    /// Whether it is a queue, temporary or not.
    pub fn is_queue(&self) -> bool {
        self.exchange.is_empty()
    }

    /// What advisories and statistics know it as; `None` if they leave it out.
    pub fn target(&self) -> Option<Target> {
        Target::at(&self.exchange, &self.key).filter(|_| self.service().is_none())
    }

    /// Whether it stands for all queues whose names match.
    pub fn is_queue_pattern(&self) -> bool {
        self.kind() == Kind::Queue && is_pattern(&self.key) && virtual_topic(&self.key).is_none()
    }

    /// Reads `queue://NAME` and the like, `/exchange/NAME/KEY`, or a bare name of the kind `default`.
    ///
    /// # Errors
    /// If the name is empty or too long.
    pub fn parse(text: &str, default: Kind) -> Result<Destination, CommandError> {
        let with_scheme = |kind: Kind| Some((kind, text.strip_prefix(kind.scheme())?));
        let (kind, name) = Kind::ALL.into_iter().find_map(with_scheme).unwrap_or((default, text));
        if name.is_empty() {
            return Err(CommandError::Invalid("the name of a destination is empty".into()));
        }
        let named = of_exchange(name).unwrap_or_else(|| match kind {
            Kind::Queue | Kind::TemporaryQueue => Destination::queue(name),
            Kind::Topic | Kind::TemporaryTopic => Destination::topic(name),
        });
        // A temporary destination must never be created as an ordinary one.
        match kind {
            Kind::TemporaryQueue if named.kind() != kind => Destination::temporary_queue(name),
            Kind::TemporaryTopic if named.kind() != kind => Destination::temporary_topic(name),
            _ => named,
        }
        .checked()
    }

    /// Reads a composite destination such as `A,topic://B`. A part that is named twice counts once.
    ///
    /// # Errors
    /// If a part is wrong, or if there are too many.
    pub fn parse_list(text: &str, default: Kind) -> Result<Vec<Destination>, CommandError> {
        let mut list = Vec::new();
        for (at, part) in text.split(',').map(str::trim).enumerate() {
            if at == PARTS_MAX {
                let text = format!("a composite destination may have at most {PARTS_MAX} parts");
                return Err(CommandError::Invalid(text));
            }
            let part = Destination::parse(part, default)?;
            if !list.contains(&part) {
                list.push(part);
            }
        }
        Ok(list)
    }

    fn checked(self) -> Result<Destination, CommandError> {
        let Some(name) = [&self.exchange, &self.key].into_iter().find(|n| n.len() > NAME_BYTES_MAX)
        else {
            return Ok(self);
        };
        let start: String = name.chars().take(60).collect();
        Err(CommandError::Invalid(format!(
            "the destination name '{start}…' is longer than {NAME_BYTES_MAX} bytes"
        )))
    }

    /// Reads [`Properties::reply_to`](isthmus_model::Properties::reply_to).
    pub fn from_reply_to(address: &str) -> Destination {
        match address.strip_prefix("/topic/") {
            Some(key) => Destination::topic(&percent_decoded(key)),
            None => of_exchange(address).unwrap_or_else(|| Destination::queue(address)),
        }
    }

    /// Its form in [`Properties::reply_to`](isthmus_model::Properties::reply_to): the name of a
    /// queue, `/topic/KEY` or `/exchange/NAME/KEY`.
    pub fn reply_to(&self) -> String {
        let key = percent_encoded(&self.key, false);
        match &*percent_encoded(&self.exchange, true) {
            "" => self.key.to_string(),
            TOPIC_EXCHANGE => format!("/topic/{key}"),
            exchange if key.is_empty() => format!("/exchange/{exchange}"),
            exchange => format!("/exchange/{exchange}/{key}"),
        }
    }

    /// The bare name that [`Destination::parse`] reads back, given its kind.
    pub fn name(&self) -> String {
        match &*self.exchange {
            TOPIC_EXCHANGE => self.key.to_string(),
            _ => self.reply_to(),
        }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.kind().scheme(), self.name())
    }
}

/// Reads `/exchange/NAME` and `/exchange/NAME/KEY`.
fn of_exchange(text: &str) -> Option<Destination> {
    let rest = text.strip_prefix("/exchange/")?;
    let (name, key) = rest.split_once('/').unwrap_or((rest, ""));
    (!name.is_empty()).then(|| Destination::new(&percent_decoded(name), &percent_decoded(key)))
}
