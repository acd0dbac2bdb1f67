//! The consumer arguments with which a bridge reads a stream.

use std::collections::BTreeSet;

use isthmus_model::stream::{
    CONSUMER_ARGUMENTS, CONSUMER_NAME, FILTER, FILTER_VALUE, MATCH_UNFILTERED, NAME_BYTES_MAX,
    OFFSET, Start,
};
use isthmus_model::{Table, Value};

use super::Consuming;
use super::keys::Keys;
use crate::message::Message;

const KEY: &str = "src-consumer-args";

/// Reads the consumer arguments. A start that is only text in JSON and TOML gets its AMQP type.
pub(super) fn consumer_arguments(keys: &Keys<'_>, is_local: bool) -> Result<Table, String> {
    let mut arguments = keys.table(KEY)?;
    for (name, value) in &mut arguments.0 {
        let expected = match (name.as_str(), &*value) {
            (OFFSET, start) if Start::from_value(start).is_some() => continue,
            (OFFSET, start) => match start.as_str().and_then(Start::parse) {
                Some(start) => {
                    *value = start.to_argument().1;
                    continue;
                }
                None => Start::FORMS.to_owned(),
            },
            (FILTER, values) if texts(values).is_none() => "a string or a list of strings".into(),
            (MATCH_UNFILTERED, flag) if !matches!(flag, Value::Bool(_)) => "true or false".into(),
            (CONSUMER_NAME, _) if !is_local => "left out: the bridge stores its own offset".into(),
            (CONSUMER_NAME, name)
                if name.as_str().is_none_or(|name| !(1..=NAME_BYTES_MAX).contains(&name.len())) =>
            {
                format!("a string of 1 to {NAME_BYTES_MAX} bytes")
            }
            _ => continue,
        };
        return Err(keys.error(KEY, format!("{name} must be {expected}")));
    }
    Ok(arguments)
}

/// As [`consumer_arguments`], for AMQP 1.0. There they become filters of the link.
pub(super) fn link_arguments(keys: &Keys<'_>) -> Result<Table, String> {
    let arguments = consumer_arguments(keys, false)?;
    if arguments.0.iter().all(|(name, _)| CONSUMER_ARGUMENTS.contains(&name.as_str())) {
        return Ok(arguments);
    }
    Err(keys.error(KEY, format!("AMQP 1.0 has only {OFFSET}, {FILTER} and {MATCH_UNFILTERED}")))
}

/// The first of `arguments` that only a stream understands.
pub(crate) fn stream_argument(arguments: &Table) -> Option<&'static str> {
    CONSUMER_ARGUMENTS.into_iter().find(|name| arguments.get(name).is_some())
}

fn texts(value: &Value) -> Option<BTreeSet<String>> {
    let values = if let Value::List(values) = value { values } else { std::slice::from_ref(value) };
    values.iter().map(|value| value.as_str().map(str::to_owned)).collect()
}

/// The filter values that a consumer asks for.
pub(crate) struct FilterValues {
    /// `None` for any.
    values: Option<BTreeSet<String>>,
    matches_unfiltered: bool,
}

impl FilterValues {
    pub(crate) fn of(arguments: &Table) -> FilterValues {
        FilterValues {
            values: arguments.get(FILTER).and_then(texts),
            matches_unfiltered: arguments.get(MATCH_UNFILTERED) == Some(&Value::Bool(true)),
        }
    }

    pub(crate) fn is_any(&self) -> bool {
        self.values.is_none()
    }

    pub(crate) fn wants(&self, message: &Message) -> bool {
        self.values.as_ref().is_none_or(|values| {
            let value = message.properties.headers.get(FILTER_VALUE).and_then(Value::as_str);
            value.map_or(self.matches_unfiltered, |value| values.contains(value))
        })
    }
}

impl Consuming {
    /// Where a stream of this broker is read from the first time.
    pub(crate) fn start(&self) -> Start {
        self.arguments.get(OFFSET).and_then(Start::from_value).unwrap_or(Start::First)
    }

    /// The name under which a stream of this broker stores the offset.
    pub(crate) fn offset_name(&self) -> &str {
        self.arguments.get(CONSUMER_NAME).and_then(Value::as_str).unwrap_or(&self.own_name)
    }
}
