//! What a selector compares of a message: the identifiers that JMS and ActiveMQ define, and headers.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use isthmus_model::jms::{
    FAILURE_CAUSE, ORIGINAL_EXPIRATION, RETAINED, TRANSACTION_PROPERTY, USER, failure_cause,
    property, verified_sender,
};
use isthmus_model::{
    Annotations, BindingFilter, Candidate, Encoding, EncodingId, Encodings, Filter, Filtered,
    Properties, REPLY_QUEUE_PREFIX, SCHEDULED_DELAY, Table, Value as Header, binding,
};

use crate::{Selector, Value};

/// The priority of messages that give none, as JMS has it.
const PRIORITY: i64 = 4;

/// Up to so many headers are searched one by one for each name; more are put into a map.
const SCANNED_MAX: usize = 16;

/// How long a look at an ordinary message takes.
const LOOK_NS: u64 = 2000;

/// The identifiers that depend on when a message arrived.
pub(crate) const TIMES: [&str; 2] = ["JMSActiveMQBrokerInTime", "JMSExpiration"];

/// What a selector asks for among the messages of a queue.
#[derive(Debug)]
pub struct Selected {
    /// The selector.
    pub selector: Selector,
    /// What messages of every protocol are read with.
    pub encodings: Encodings,
}

impl Filter for Selected {
    fn wants(&self, candidate: &Candidate<'_>) -> bool {
        self.selector.selects(self.encodings, candidate)
    }

    fn looks(&self, candidate: &Candidate<'_>) -> u64 {
        let header_bytes = candidate.record.head.len;
        // Reading the headers takes a nanosecond or two a byte.
        1 + (2 * u64::from(header_bytes) + self.selector.takes_ns(header_bytes)) / LOOK_NS
    }

    fn text(&self) -> Option<Arc<str>> {
        Some(Arc::clone(&self.selector.text))
    }

    fn selector(&self) -> Option<Arc<str>> {
        self.text()
    }
}

impl BindingFilter for Selector {
    fn passes(&self, message: &mut Filtered<'_>) -> bool {
        let Filtered { encodings, batch, record, context, .. } = *message;
        let candidate = Candidate {
            batch,
            record,
            redelivered: false,
            delivery_count: 0,
            annotations: None,
            context,
        };
        let stored = Stored { candidate, encoding: encodings.get(batch.encoding) };
        Message::new(self, message.properties(), false, Some(stored)).matches(self)
    }

    fn reads_arrival_time(&self) -> bool {
        self.reads_time
    }
}

impl Selector {
    /// Whether a message of a queue matches.
    pub fn selects(&self, encodings: Encodings, candidate: &Candidate<'_>) -> bool {
        let Candidate { batch, record, redelivered, .. } = *candidate;
        let encoding = encodings.get(batch.encoding);
        let properties = encoding.map(|e| e.properties(batch.head(record))).unwrap_or_default();
        let stored = Stored { candidate: *candidate, encoding };
        Message::new(self, &properties, redelivered, Some(stored)).matches(self)
    }
}

/// Compiles the selector in the arguments of a binding ([`binding::SELECTOR`]).
///
/// # Errors
/// What is wrong with it.
pub fn binding_filter(arguments: &Table) -> Result<Arc<dyn BindingFilter>, String> {
    let text =
        arguments.get(binding::SELECTOR).and_then(Header::as_str).ok_or("it must be text")?;
    Ok(Arc::new(Selector::parse(text).map_err(|error| error.to_string())?))
}

/// Whether a message of which only the properties are known matches. The comparison is
/// [untyped](Selector::untyped).
pub fn matches(selector: &Selector, properties: &Properties, redelivered: bool) -> bool {
    Message::new(selector, properties, redelivered, None).matches(selector)
}

/// A message as the broker has it.
#[derive(Clone, Copy)]
struct Stored<'a> {
    candidate: Candidate<'a>,
    encoding: Option<&'static dyn Encoding>,
}

/// A message as one selector sees it.
struct Message<'a> {
    properties: &'a Properties,
    by_name: Option<HashMap<&'a str, &'a Header>>,
    redelivered: bool,
    stored: Option<Stored<'a>>,
    /// Whether ActiveMQ's comparisons apply, instead of STOMP's.
    is_typed: bool,
    /// Whether a string header compares as the number or boolean that it looks like.
    converts_headers: bool,
    /// The same for the fields that JMS defines as strings.
    converts_fields: bool,
}

impl<'a> Message<'a> {
    fn new(
        selector: &Selector,
        properties: &'a Properties,
        redelivered: bool,
        stored: Option<Stored<'a>>,
    ) -> Message<'a> {
        let headers = &properties.headers.0;
        // Of several with one name the first counts.
        let by_name = (headers.len() > SCANNED_MAX)
            .then(|| headers.iter().rev().map(|(name, value)| (name.as_str(), value)).collect());
        let typed = stored.filter(|_| !selector.is_untyped);
        let has_types = typed.is_some_and(|s| s.candidate.batch.encoding.has_typed_headers());
        Message {
            properties,
            by_name,
            redelivered,
            stored,
            is_typed: typed.is_some(),
            converts_headers: selector.converts_strings.unwrap_or(!has_types),
            converts_fields: selector.converts_strings == Some(true),
        }
    }

    fn matches(&self, selector: &Selector) -> bool {
        selector.evaluate(&|name| self.value(name), self.is_typed)
    }

    /// The value that a selector compares under `name`; `None` if the message has none.
    fn value(&self, name: &str) -> Option<Value<'a>> {
        if !name.starts_with("JMS") {
            return self.header(name);
        }
        let properties = self.properties;
        let field = |text: &'a Option<String>| Some(string(text.as_deref()?, self.converts_fields));
        let id = |id: &'a Option<Header>| of_header(id.as_ref()?, self.converts_headers);
        // ActiveMQ has 0 for these where they are not set.
        let zero = self.is_typed.then_some(Value::Int(0));
        match name {
            "JMSPriority" => Some(Value::Int(properties.priority.map_or(PRIORITY, i64::from))),
            "JMSMessageID" => id(&properties.message_id),
            "JMSCorrelationID" => id(&properties.correlation_id),
            "JMSType" => field(&properties.subject),
            "JMSTimestamp" => properties.timestamp_ms.map(Value::Int).or(zero),
            "JMSXGroupID" => field(&properties.group_id).or_else(|| self.header(name)),
            "JMSXGroupSeq" => self.header(name).or(zero),
            "JMSRedelivered" => Some(Value::Bool(self.redelivered)),
            "JMSDeliveryMode" => {
                let mode = if properties.durable { "PERSISTENT" } else { "NON_PERSISTENT" };
                Some(Value::String(mode.into()))
            }
            // As in ActiveMQ, a JMS sender can set it only where the broker does not.
            USER => self.identifier(name).or_else(|| {
                let own = properties.headers.get(name).filter(|_| self.is_of_openwire());
                of_header(own?, self.converts_headers)
            }),
            "JMSXProducerTXID" if self.is_typed => self.identifier(name),
            _ if self.is_typed => self.identifier(name).or_else(|| self.header(name)),
            // STOMP senders set these names as ordinary headers.
            _ => self.header(name).or_else(|| self.identifier(name)),
        }
    }

    /// The identifiers that ActiveMQ adds to those of JMS.
    fn identifier(&self, name: &str) -> Option<Value<'a>> {
        let text = |text: String| Value::String(text.into());
        match (name, self.stored) {
            ("JMSReplyTo", _) => self.properties.reply_to.as_deref().map(reply_address).map(text),
            (USER, None) => Some(string(self.properties.user_id.as_deref()?, self.converts_fields)),
            (USER, Some(stored)) => {
                let id = stored.candidate.batch.encoding;
                let user = verified_sender(id, stored.encoding?, stored.head())?.into();
                Some(if self.converts_fields { Value::Untyped(user) } else { Value::String(user) })
            }
            // ActiveMQ sets these after it has chosen the consumer.
            ("JMSActiveMQBrokerOutTime", _) => Some(Value::Int(0)),
            ("JMSXGroupFirstForConsumer", _) => Some(Value::Bool(false)),
            // What Java prints for a message that has passed no other broker.
            ("JMSActiveMQBrokerPath", _) => Some(Value::String("null".into())),
            ("JMSXDeliveryCount", stored) => {
                let failed = stored.map_or(self.redelivered.into(), |s| s.candidate.delivery_count);
                Some(Value::Int(i64::from(failed) + 1))
            }
            ("JMSDestination", Some(stored)) => Some(text(stored.destination())),
            ("JMSActiveMQBrokerInTime", Some(stored)) => Some(Value::Int(stored.arrived_ms())),
            ("JMSExpiration", Some(stored)) => Some(Value::Int(stored.expiration(self.properties))),
            ("JMSXProducerTXID", Some(stored)) => {
                stored.encoding?.property(stored.head(), TRANSACTION_PROPERTY).map(text)
            }
            _ => None,
        }
    }

    /// A header of the sender, or one that was added later, such as `dlqDeliveryFailureCause`.
    fn header(&self, name: &str) -> Option<Value<'a>> {
        let annotations = self.stored.and_then(|stored| stored.candidate.annotations);
        if let Some(value) = annotations.and_then(|added| self.derived(name, added)) {
            return Some(value);
        }
        let header =
            annotations.and_then(|a| a.headers.get(name)).or_else(|| match &self.by_name {
                Some(by_name) => by_name.get(name).copied(),
                None => self.properties.headers.get(name),
            });
        header.map_or_else(|| self.renamed(name), |header| of_header(header, self.converts_headers))
    }

    /// A property that a delivery derives from the message's history. It replaces the sender's.
    fn derived(&self, name: &str, annotations: &Annotations) -> Option<Value<'a>> {
        match name {
            FAILURE_CAUSE if annotations.headers.get(name).is_none() => {
                Some(Value::String(failure_cause(annotations.deaths.first()?).into()))
            }
            ORIGINAL_EXPIRATION if annotations.expiry_spent() && self.is_of_openwire() => {
                match self.properties.timestamp_ms.zip(self.properties.expiry_ms) {
                    Some((sent, ttl)) => Some(Value::Int(sent.saturating_add_unsigned(ttl))),
                    None => annotations.headers.get(name).is_none().then_some(Value::Int(0)),
                }
            }
            RETAINED if annotations.recalled => Some(Value::Bool(true)),
            _ => None,
        }
    }

    /// A JMS property that [`Properties`] has as a field, or under another name.
    fn renamed(&self, name: &str) -> Option<Value<'a>> {
        let properties = self.properties;
        let field = |text: &'a Option<String>| Some(string(text.as_deref()?, self.converts_fields));
        let header = |value: Option<&'a Header>| of_header(value?, self.converts_headers);
        match name {
            property::CONTENT_TYPE => field(&properties.content_type),
            property::CONTENT_ENCODING => field(&properties.content_encoding),
            property::USER_ID => field(&properties.user_id),
            property::APP_ID => field(&properties.app_id),
            property::MESSAGE_ID => header(properties.message_id.as_ref()),
            property::CORRELATION_ID => header(properties.correlation_id.as_ref()),
            // Only a browsed job still shows its delay.
            SCHEDULED_DELAY if self.is_of_openwire() => {
                let is_spent = self.stored?.candidate.annotations.is_some_and(|a| a.delay_spent);
                header(properties.headers.get("x-delay").filter(|_| !is_spent))
            }
            _ => None,
        }
    }

    fn is_of_openwire(&self) -> bool {
        self.stored.is_some_and(|stored| stored.candidate.batch.encoding == EncodingId::OPENWIRE)
    }
}

impl Stored<'_> {
    fn head(&self) -> &[u8] {
        self.candidate.batch.head(self.candidate.record)
    }

    fn arrived_ms(&self) -> i64 {
        self.candidate.context.arrived_at.as_millis().cast_signed()
    }

    /// Where it was sent to, also if it has been forwarded or dead-lettered since.
    fn destination(&self) -> String {
        let Candidate { batch, record, .. } = self.candidate;
        match (batch.exchange(record), batch.routing_key(record)) {
            ("", queue) => queue_address(queue),
            ("amq.topic", topic) => format!("topic://{topic}"),
            (exchange, key) => format!("topic:///exchange/{exchange}/{key}"),
        }
    }

    /// When it expires, in milliseconds since 1970; 0 for never.
    fn expiration(&self, properties: &Properties) -> i64 {
        let is_spent = self.candidate.annotations.is_some_and(Annotations::expiry_spent);
        let Some(ttl_ms) = self.candidate.record.ttl_ms.get().filter(|_| !is_spent) else {
            return 0;
        };
        // A JMS sender's own clock gives exactly what its consumers will read.
        let is_jms = self.encoding.is_some_and(|encoding| encoding.is_jms(self.head()));
        let sent = properties.timestamp_ms.zip(properties.expiry_ms).filter(|_| is_jms);
        let (from_ms, ttl_ms) = sent.unwrap_or((self.arrived_ms(), ttl_ms));
        from_ms.saturating_add_unsigned(ttl_ms)
    }
}

fn queue_address(queue: &str) -> String {
    let scheme = if queue.starts_with(REPLY_QUEUE_PREFIX) { "temp-queue" } else { "queue" };
    format!("{scheme}://{queue}")
}

/// [`Properties::reply_to`] as ActiveMQ prints a destination.
fn reply_address(address: &str) -> String {
    match address.strip_prefix("/topic/") {
        Some(topic) => format!("topic://{topic}"),
        None if address.starts_with("/exchange/") => format!("topic://{address}"),
        None => queue_address(address),
    }
}

fn string(text: &str, converts: bool) -> Value<'_> {
    let text = Cow::Borrowed(text);
    if converts { Value::Untyped(text) } else { Value::String(text) }
}

fn of_header(value: &Header, converts: bool) -> Option<Value<'_>> {
    Some(match value {
        Header::Bool(b) => Value::Bool(*b),
        Header::Int(n) | Header::Timestamp(n) => Value::Int(*n),
        Header::Uint(n) => i64::try_from(*n).map_or(Value::Float(*n as f64), Value::Int),
        Header::Float(x) => Value::Float(f64::from(*x)),
        Header::Double(x) => Value::Float(*x),
        Header::Decimal { scale, unscaled } => {
            Value::Float(f64::from(*unscaled) / 10f64.powi(i32::from(*scale)))
        }
        Header::String(text) => string(text, converts),
        Header::Binary(bytes) => string(str::from_utf8(bytes).ok()?, converts),
        Header::Null | Header::List(_) | Header::Map(_) => return None,
    })
}
