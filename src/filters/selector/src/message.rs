//! What a selector compares of a message: the fields that JMS defines, and headers.

use std::collections::HashMap;
use std::sync::Arc;

use isthmus_model::{
    BindingFilter, Candidate, Encodings, Filter, Filtered, Properties, Table, Value as Header,
    binding,
};

use crate::{Selector, Value};

/// The priority of messages that give none, as JMS has it.
const PRIORITY: i64 = 4;

/// Up to so many headers are searched one by one for each name; more are put into a map.
const SCANNED_MAX: usize = 16;

/// How long a look at an ordinary message takes.
const LOOK_NS: u64 = 2000;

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
        let Candidate { batch, record, redelivered, .. } = *candidate;
        let encoding = self.encodings.get(batch.encoding);
        let properties = encoding.map(|encoding| encoding.properties(batch.head(record)));
        matches(&self.selector, &properties.unwrap_or_default(), redelivered)
    }

    fn looks(&self, candidate: &Candidate<'_>) -> u64 {
        let header_bytes = candidate.record.head.len;
        // Reading the headers takes a nanosecond or two a byte.
        1 + (2 * u64::from(header_bytes) + self.selector.takes_ns(header_bytes)) / LOOK_NS
    }
}

impl BindingFilter for Selector {
    fn passes(&self, message: &mut Filtered<'_>) -> bool {
        matches(self, message.properties(), false)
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

/// Whether a message with these properties is what `selector` asks for.
pub fn matches(selector: &Selector, properties: &Properties, redelivered: bool) -> bool {
    let headers = &properties.headers;
    // Of several with one name the first counts.
    let by_name: Option<HashMap<&str, &Header>> = (headers.0.len() > SCANNED_MAX)
        .then(|| headers.0.iter().rev().map(|(name, value)| (name.as_str(), value)).collect());
    let header = |name: &str| match &by_name {
        Some(by_name) => by_name.get(name).copied(),
        None => headers.get(name),
    };
    selector.matches(&|name| value(properties, redelivered, name, header))
}

/// The value that a selector compares under `name`; `None` if the message has none.
fn value<'a>(
    properties: &'a Properties,
    redelivered: bool,
    name: &str,
    header: impl Fn(&str) -> Option<&'a Header>,
) -> Option<Value<'a>> {
    let text = |text: &'a Option<String>| text.as_deref().map(|text| Value::String(text.into()));
    match name {
        "JMSPriority" => Some(Value::Int(properties.priority.map_or(PRIORITY, i64::from))),
        "JMSMessageID" => properties.message_id.as_ref().and_then(of_header),
        "JMSCorrelationID" => properties.correlation_id.as_ref().and_then(of_header),
        "JMSType" => text(&properties.subject),
        "JMSTimestamp" => properties.timestamp_ms.map(Value::Int),
        "JMSXGroupID" => text(&properties.group_id),
        "JMSRedelivered" => Some(Value::Bool(redelivered)),
        "JMSDeliveryMode" => {
            let mode = if properties.durable { "PERSISTENT" } else { "NON_PERSISTENT" };
            Some(Value::String(mode.into()))
        }
        name => header(name).and_then(of_header),
    }
}

fn of_header(value: &Header) -> Option<Value<'_>> {
    Some(match value {
        Header::Bool(b) => Value::Bool(*b),
        Header::Int(n) | Header::Timestamp(n) => Value::Int(*n),
        Header::Uint(n) => i64::try_from(*n).map_or(Value::Float(*n as f64), Value::Int),
        Header::Float(x) => Value::Float(f64::from(*x)),
        Header::Double(x) => Value::Float(*x),
        Header::Decimal { scale, unscaled } => {
            Value::Float(f64::from(*unscaled) / 10f64.powi(i32::from(*scale)))
        }
        // Headers of STOMP have no types: what looks like a number can be compared with one.
        Header::String(text) => Value::Untyped(text.into()),
        Header::Binary(bytes) => Value::Untyped(str::from_utf8(bytes).ok()?.into()),
        Header::Null | Header::List(_) | Header::Map(_) => return None,
    })
}
