//! Addresses as clients of RabbitMQ, ActiveMQ and Artemis write them. `docs/reference/amqp10.md` has the
//! table.

use isthmus_contract::jms::{
    Destination, Kind, NAME_BYTES_MAX, Prefixes, percent_decoded, stream_options,
};
use isthmus_contract::url_encoded;

use crate::codec::Item;
use crate::fault::{Fault, INVALID_FIELD, NOT_FOUND};

/// The address of RabbitMQ's management node.
pub(crate) const MANAGEMENT: &str = "/management";

/// The capabilities of a terminus that name its kind, in the order of [`Kind::ALL`].
const KINDS: [&str; 4] = ["queue", "topic", "temporary-queue", "temporary-topic"];

/// Whose rules an address follows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Rules {
    /// A missing queue is created, and a topic needs no subscribers.
    #[default]
    Jms,
    /// Nothing is created, and a message that no queue takes is released.
    RabbitMq,
    /// As `RabbitMq`; the routing key is the subject of each message.
    BySubject,
}

/// Where an address leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Address {
    /// One destination, or the parts of a composite one.
    pub(crate) nodes: Vec<Destination>,
    pub(crate) rules: Rules,
    /// In Artemis' `TOPIC::QUEUE`, the topic.
    pub(crate) bound_to: Option<Destination>,
}

/// The settings that affect how addresses are read.
#[derive(Clone, Debug)]
pub(crate) struct Syntax {
    pub(crate) prefixes: Prefixes,
    pub(crate) has_stream_options: bool,
    pub(crate) splits_at_double_colon: bool,
}

impl Syntax {
    /// As [`Address::parse`], after removing a configured prefix.
    pub(crate) fn parse(&self, text: &str, kind: Kind) -> Result<Address, Fault> {
        let (text, kind) = self.prefixes.strip(text).unwrap_or((text, kind));
        Address::parse(text, kind, self.has_stream_options, self.splits_at_double_colon)
    }
}

impl Address {
    pub(crate) fn single(node: Destination, rules: Rules) -> Result<Address, Fault> {
        if node.exchange.len().max(node.key.len()) > NAME_BYTES_MAX {
            let text = format!("names and routing keys may have at most {NAME_BYTES_MAX} bytes");
            return Err(Fault::new(INVALID_FIELD, text));
        }
        Ok(Address { nodes: vec![node], rules, bound_to: None })
    }

    /// Reads an address. `kind` applies to a name without a prefix. With `has_stream_options`, they
    /// are not part of a queue's name.
    pub(crate) fn parse(
        text: &str,
        kind: Kind,
        has_stream_options: bool,
        splits_at_double_colon: bool,
    ) -> Result<Address, Fault> {
        let url = text.strip_prefix("amqp://").or_else(|| text.strip_prefix("amqps://"));
        let path = url.and_then(|url| Some(&url[url.find('/')?..]));
        let name = path.map_or(text, |path| &path[1..]);
        if let Some(address) = path.and_then(of_rabbitmq).or_else(|| of_rabbitmq(name)) {
            return address;
        }
        if name == "$cbs" || name.rsplit('/').next() == Some("$management") {
            let text = format!("'{name}' is a node of Azure Service Bus: log in with SASL PLAIN");
            return Err(Fault::new(NOT_FOUND, text));
        }
        let (name, _) = split_options(name);
        let is_queue = |name| Destination::parse(name, kind).is_ok_and(|node| node.is_queue());
        let stream = stream_options::split(name).map(|(stream, _)| stream);
        let name = stream.filter(|stream| has_stream_options && is_queue(stream)).unwrap_or(name);
        if splits_at_double_colon && let Some((topic, queue)) = name.split_once("::") {
            let bound_to = Some(Destination::parse(topic, kind)?).filter(|to| !to.is_queue());
            let nodes = vec![Destination::parse(queue, Kind::Queue)?];
            return Ok(Address { nodes, rules: Rules::Jms, bound_to });
        }
        // Whoever replies to a temporary topic may not know that it is one.
        let as_topic = Destination::topic(name).kind();
        let kind = if as_topic.is_temporary() { as_topic } else { kind };
        Ok(Address { nodes: Destination::parse_list(name, kind)?, ..Address::default() })
    }
}

/// Reads RabbitMQ's addresses of both versions; `None` if `text` has none of their prefixes.
fn of_rabbitmq(text: &str) -> Option<Result<Address, Fault>> {
    let v1 = |name: &str| name.replace("%2F", "/");
    let v2 = percent_decoded;
    let path = text.strip_prefix('/')?;
    let (prefix, rest) = path.split_once('/').unwrap_or((path, ""));
    let (first, second) = rest.split_once('/').map_or((rest, None), |(a, b)| (a, Some(b)));
    let invalid = |form: &str| {
        let text = format!("expected {form} with percent-encoded names, found '{text}'");
        Some(Err(Fault::new(INVALID_FIELD, text)))
    };
    let (node, rules) = match (prefix, first, second) {
        ("queues", "", _) | ("queues", _, Some(_)) => return invalid("/queues/QUEUE"),
        ("queues", queue, None) => (Destination::queue(&v2(queue)), Rules::RabbitMq),
        ("exchanges", exchange, key) => {
            let key = key.unwrap_or_default();
            if matches!(exchange, "" | "amq.default") || key.contains('/') {
                return invalid(
                    "/exchanges/EXCHANGE/KEY (for the default exchange, /queues/QUEUE)",
                );
            }
            (Destination::new(&v2(exchange), &v2(key)), Rules::RabbitMq)
        }
        ("queue", ..) if path == "queue" => (Destination::queue(""), Rules::BySubject),
        ("queue", "", _) => return invalid("/queue/QUEUE"),
        ("queue", ..) => (Destination::queue(&v1(rest)), Rules::Jms),
        ("amq", "queue", Some(queue)) => (Destination::queue(&v1(queue)), Rules::RabbitMq),
        ("topic", ..) => (Destination::topic(&v1(rest)), Rules::Jms),
        ("exchange", name, None) => (Destination::new(&v1(name), ""), Rules::BySubject),
        ("exchange", name, Some(key)) => (Destination::new(&v1(name), &v1(key)), Rules::RabbitMq),
        _ => return None,
    };
    Some(Address::single(node, rules))
}

/// Splits ActiveMQ's destination options, such as `?consumer.priority=5`, off a name.
pub(crate) fn split_options(text: &str) -> (&str, &str) {
    text.find("?consumer.").map_or((text, ""), |at| (&text[..at], &text[at + 1..]))
}

/// The kind that the capabilities of a terminus name.
pub(crate) fn kind_of_terminus(capabilities: Item<'_>) -> Kind {
    let is_named = |kind: &Kind| capabilities.contains(KINDS[*kind as usize]);
    Kind::ALL.into_iter().find(is_named).unwrap_or(Kind::Queue)
}

/// The kind of a message's `to`, by its annotations.
pub(crate) fn kind_of_to(annotations: Item<'_>) -> Kind {
    annotated_kind(annotations, "x-opt-jms-dest", "x-opt-to-type").unwrap_or_else(|| {
        let is_multicast = annotations.get("x-opt-routing-type").as_i64() == Some(0);
        if is_multicast { Kind::Topic } else { Kind::Queue }
    })
}

/// The kind of a message's `reply-to`, by its annotations.
pub(crate) fn kind_of_reply_to(annotations: Item<'_>) -> Kind {
    annotated_kind(annotations, "x-opt-jms-reply-to", "x-opt-reply-type").unwrap_or(Kind::Queue)
}

/// Qpid JMS writes a number; its early versions wrote words under another key.
fn annotated_kind(annotations: Item<'_>, number: &str, words: &str) -> Option<Kind> {
    match annotations.get(number).as_i64() {
        Some(number) => Kind::ALL.get(usize::try_from(number).ok()?).copied(),
        None => annotations.get(words).as_str()?.contains("topic").then_some(Kind::Topic),
    }
}

/// A destination as RabbitMQ 4 writes it.
pub(crate) fn v2_address(node: &Destination) -> String {
    match (&*url_encoded(&node.exchange), url_encoded(&node.key)) {
        ("", queue) => format!("/queues/{queue}"),
        (exchange, key) if key.is_empty() => format!("/exchanges/{exchange}"),
        (exchange, key) => format!("/exchanges/{exchange}/{key}"),
    }
}
