//! Deserializers for the several ways in which RabbitMQ and its tools write a field.

use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

/// An object. RabbitMQ writes an empty one as `[]` in some places.
///
/// # Errors
/// For any other value.
pub fn object<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Map<String, Value>, D::Error> {
    match Value::deserialize(deserializer)? {
        Value::Object(object) => Ok(object),
        Value::Null => Ok(Map::new()),
        Value::Array(items) if items.is_empty() => Ok(Map::new()),
        other => Err(D::Error::custom(format_args!("{other} is not an object"))),
    }
}

/// A boolean, or the same as a string, as `rabbitmqadmin` sends it.
///
/// # Errors
/// For any other value.
pub fn flag<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    match Value::deserialize(deserializer)? {
        Value::Bool(flag) => Ok(flag),
        Value::String(word) if word == "true" => Ok(true),
        Value::String(word) if word == "false" => Ok(false),
        other => Err(D::Error::custom(format_args!("{other} is neither true nor false"))),
    }
}

/// A [`flag`] that may be absent or null.
pub(crate) fn optional_flag<'de, D: Deserializer<'de>>(from: D) -> Result<Option<bool>, D::Error> {
    let value = Option::<Value>::deserialize(from)?;
    value.map(flag).transpose().map_err(D::Error::custom)
}

/// Distinguishes null from an absent field.
pub(crate) fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

/// The default of a flag that is on unless it is given.
pub fn yes() -> bool {
    true
}
