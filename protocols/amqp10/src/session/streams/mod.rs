//! The filter set of a link that reads a stream, as RabbitMQ interprets it.
//!
//! An unknown filter is left out of the answer (3.5.3). An invalid one fails the link, which would
//! otherwise get the messages that it was meant to exclude.

mod condition;

use std::collections::HashSet;
use std::sync::Arc;

use isthmus_model::stream::{CONSUMER_NAME, FILTER, MATCH_UNFILTERED, OFFSET};
use isthmus_model::{Encodings, SharedFilter, Value};
use isthmus_selector::Selected;
use isthmus_selector::sql::SqlFilter;

use self::condition::Condition;
use super::filters;
use crate::codec::{Compound, Encode, Encoded, Item, Symbols, code, descriptor};
use crate::convert::value::to_value;
use crate::fault::{Fault, INVALID_FIELD};

/// The link capabilities by which clients detect property filters and SQL filters.
const CAPABILITIES: [&str; 2] = ["AMQP_FILTEX_PROP_V1_0", "AMQP_FILTEX_SQL_V1_0"];

/// The filters that become consumer arguments. They have no numeric descriptors.
const ARGUMENTS: [(&str, &str); 4] = [
    ("rabbitmq:stream-offset-spec", OFFSET),
    ("rabbitmq:stream-filter", FILTER),
    ("rabbitmq:stream-match-unfiltered", MATCH_UNFILTERED),
    (CONSUMER_NAME, CONSUMER_NAME),
];

/// The fields of the broker's `attach` that are specific to streams.
#[derive(Default)]
pub(super) struct StreamLink {
    pub(super) capabilities: Encoded,
}

/// What a filter set asks of a stream.
pub(super) struct StreamFilters {
    pub(super) arguments: Vec<(String, Value)>,
    pub(super) filter: Option<SharedFilter>,
    /// The filter set for the answer.
    pub(super) in_force: Encoded,
    pub(super) link: StreamLink,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Kind {
    /// The name of a consumer argument.
    Argument(&'static str),
    /// The number of a descriptor.
    Described(u64),
}

impl Kind {
    /// The kind and the value of an entry of the filter set, if the broker knows the filter.
    fn of<'a>(key: Item<'_>, filter: Item<'a>) -> Option<(Kind, Item<'a>)> {
        use descriptor::{
            APPLICATION_PROPERTIES_FILTER, NO_LOCAL_FILTER, PROPERTIES_FILTER, SELECTOR_FILTER,
            SQL_FILTER,
        };
        let (number, value) = filter.described().unwrap_or((descriptor::UNKNOWN, filter));
        if let SQL_FILTER
        | PROPERTIES_FILTER
        | APPLICATION_PROPERTIES_FILTER
        | SELECTOR_FILTER
        | NO_LOCAL_FILTER = number
        {
            return Some((Kind::Described(number), value));
        }
        // Some clients name RabbitMQ's filters only in the key, which RabbitMQ accepts.
        let name = filter.descriptor_name().or_else(|| key.as_str())?;
        let (_, argument) = ARGUMENTS.iter().find(|(filter, _)| *filter == name)?;
        Some((Kind::Argument(argument), value))
    }
}

/// The argument that a link property gives a named consumer.
pub(super) fn consumer_name(properties: Item<'_>) -> Option<(String, Value)> {
    let name = properties.get(CONSUMER_NAME);
    (!name.is_null()).then(|| (CONSUMER_NAME.to_owned(), to_value(name)))
}

/// The value of a consumer argument. The core checks the content of strings.
fn argument(name: &str, value: Item<'_>) -> Result<Value, String> {
    let is_text = |value: &Value| matches!(value, Value::String(_));
    let expected = match (name, to_value(value)) {
        (OFFSET, start @ (Value::Timestamp(_) | Value::Int(0..) | Value::Uint(_))) => {
            return Ok(start);
        }
        (OFFSET | FILTER, text) if is_text(&text) => return Ok(text),
        (FILTER, Value::List(values)) => {
            return Ok(Value::List(values.into_iter().filter(is_text).collect()));
        }
        (MATCH_UNFILTERED, flag @ Value::Bool(_)) => return Ok(flag),
        (OFFSET, _) => "a string, a timestamp, or an integer that is not negative",
        (FILTER, _) => "a string or a list of strings",
        (MATCH_UNFILTERED, _) => "a boolean",
        (_, name) => return Ok(name),
    };
    Err(format!("expected {expected}"))
}

fn sql(value: Item<'_>) -> Result<SqlFilter, String> {
    SqlFilter::parse(value.as_str().ok_or("expected a string")?).map_err(|error| error.to_string())
}

fn selector(value: Item<'_>, encodings: Encodings) -> Result<Option<Selected>, Fault> {
    match value.as_str().map(str::trim) {
        None => Err(Fault::new(INVALID_FIELD, "a selector must be a string")),
        Some("") => Ok(None),
        Some(text) => Ok(Some(Selected { selector: filters::parse(text)?, encodings })),
    }
}

/// Adds a filter to the answer. A value without a descriptor gets its key as one.
fn echo(in_force: &mut Compound<'_>, key: Item<'_>, filter: Item<'_>) {
    let mut described = Encoded::default();
    if filter.described().is_none() {
        described.0.push(code::DESCRIBED);
        key.encode(&mut described.0);
    }
    filter.encode(&mut described.0);
    in_force.insert(&key, &described);
}

impl StreamFilters {
    pub(super) fn read(set: Item<'_>, encodings: Encodings) -> Result<StreamFilters, Fault> {
        let (mut arguments, mut condition) = (Vec::new(), Condition::new(encodings));
        let (mut applied, mut in_force) = (HashSet::new(), Encoded::default());
        let mut map = Compound::map(&mut in_force.0);
        for (key, filter) in set.entries() {
            let Some((kind, value)) = Kind::of(key, filter) else { continue };
            let result = match kind {
                // Clients send null for an option that is not set.
                Kind::Argument(_) if value.is_null() => continue,
                _ if !applied.insert(kind) => Err("another filter has the same type".to_owned()),
                Kind::Argument(name) => {
                    argument(name, value).map(|value| arguments.push((name.to_owned(), value)))
                }
                Kind::Described(descriptor::SQL_FILTER) => {
                    sql(value).map(|sql| condition.sql = Some(sql))
                }
                Kind::Described(descriptor::SELECTOR_FILTER) => {
                    condition.selector = selector(value, encodings)?;
                    Ok(())
                }
                // It has no effect, as on a queue.
                Kind::Described(descriptor::NO_LOCAL_FILTER) => Ok(()),
                Kind::Described(number) => {
                    condition.add_properties(value, number == descriptor::PROPERTIES_FILTER)
                }
            };
            result.map_err(|why| {
                let key = key.as_str().unwrap_or_default();
                Fault::new(INVALID_FIELD, format!("invalid filter '{key}': {why}"))
            })?;
            echo(&mut map, key, filter);
        }
        map.end();
        Ok(StreamFilters {
            arguments,
            filter: (!condition.is_empty()).then(|| SharedFilter(Arc::new(condition))),
            in_force: if set.is_null() { Encoded::default() } else { in_force },
            link: StreamLink { capabilities: Encoded::of(&Symbols(&CAPABILITIES)) },
        })
    }
}
