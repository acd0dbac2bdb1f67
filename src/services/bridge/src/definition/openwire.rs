//! The keys of ends at ActiveMQ, Artemis and other servers of OpenWire.

use isthmus_contract::jms::{Destination, Kind};
use isthmus_model::{Value, advisory};
use isthmus_openwire::client::Consumer;

use super::keys::Keys;

const ADDRESS: &str = "src-address";
const SUBSCRIPTIONS: &str = "src-subscriptions";
pub(crate) const MESSAGE_IDS: &str = "dest-message-ids";

/// Which `JMSMessageID` a destination sends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MessageIds {
    Keep,
    /// Only these can be acknowledged by ActiveMQ's STOMP consumers.
    New,
}

impl MessageIds {
    pub(super) fn read(keys: &Keys<'_>, key: &str) -> Result<Option<MessageIds>, String> {
        keys.word(key, &[("keep", MessageIds::Keep), ("new", MessageIds::New)])
    }
}

/// What a source reads.
pub(crate) enum JmsSource {
    Queue(Consumer),
    /// By a durable subscription of the bridge's own.
    Topic(Consumer),
    /// Existing durable subscriptions, each perhaps with the local queue that it goes to.
    Subscriptions {
        client_id: String,
        consumers: Vec<(Consumer, Option<String>)>,
    },
    /// The jobs of the scheduler: those for these destinations, or all if there are none.
    Jobs(Vec<Destination>),
}

/// A queue or a topic, as `NAME` or `topic://NAME`.
pub(crate) fn destination(text: &str) -> Result<Destination, String> {
    let (named, name) = match text.split_once("://") {
        None => (Destination::queue(text), text),
        Some(("queue", name)) => (Destination::queue(name), name),
        Some(("topic", name)) => (Destination::topic(name), name),
        Some(_) => return Err("must be the name of a queue, or topic://NAME".to_owned()),
    };
    if name.is_empty() || name.len() > 255 || name.contains(',') {
        return Err("must name one queue or topic, in at most 255 bytes".to_owned());
    }
    if named.kind().is_temporary() || advisory::is_topic(&named.exchange, name) {
        return Err("temporary destinations and advisory topics cannot be bridged".to_owned());
    }
    Ok(named)
}

fn consumer(from: &Destination, selector: Option<&str>) -> Consumer {
    Consumer {
        kind: from.kind(),
        destination: from.key.to_string(),
        selector: selector.map(str::to_owned),
        subscription: None,
        no_local: false,
    }
}

fn subscription(entry: &Value) -> Result<(Consumer, Option<String>), String> {
    let Value::Map(table) = entry else { return Err("must be a list of objects".to_owned()) };
    let keys = Keys::new(table, super::Spelling::Parameter);
    let needed = |key| keys.name(key)?.ok_or_else(|| format!("each needs a {key}"));
    let consumer = Consumer {
        subscription: Some(needed("name")?.to_owned()),
        no_local: keys.flag("no-local")?,
        ..consumer(&Destination::topic(needed("topic")?), keys.text("selector")?)
    };
    let queue = keys.name("queue")?.map(str::to_owned);
    keys.finish().map(|()| (consumer, queue))
}

impl JmsSource {
    pub(super) fn read(keys: &Keys<'_>) -> Result<JmsSource, String> {
        if keys.flag("src-scheduled")? {
            let named: Result<_, _> = keys.texts(ADDRESS)?.iter().map(|a| destination(a)).collect();
            return named.map(JmsSource::Jobs).map_err(|problem| keys.error(ADDRESS, problem));
        }
        if let Some(client_id) = keys.name("src-client-id")? {
            let Some(Value::List(entries)) = keys.get(SUBSCRIPTIONS) else {
                return Err(keys.error(SUBSCRIPTIONS, "must list the subscriptions of the client"));
            };
            let consumers: Result<_, _> = entries.iter().map(subscription).collect();
            let consumers = consumers.map_err(|problem| keys.error(SUBSCRIPTIONS, problem))?;
            return Ok(JmsSource::Subscriptions { client_id: client_id.to_owned(), consumers });
        }
        let missing = || keys.error(ADDRESS, "is needed with openwire, such as \"orders\"");
        let from = keys.parsed(ADDRESS, destination)?.ok_or_else(missing)?;
        let consumer = consumer(&from, keys.text("src-selector")?);
        Ok(match from.kind() {
            Kind::Topic => JmsSource::Topic(consumer),
            _ => JmsSource::Queue(consumer),
        })
    }
}
