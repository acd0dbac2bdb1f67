//! Reading the JSON of policies strictly.

use std::collections::HashSet;
use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

/// Checks that `json` is valid and that none of its objects has a name twice. Parsers keep only the
/// last such member, which would silently drop a condition or a statement.
///
/// # Errors
/// What is wrong, with line and column.
pub fn check_unique_names(json: &[u8]) -> Result<(), serde_json::Error> {
    serde_json::from_slice::<Unique>(json).map(|Unique| ())
}

/// Any value without repeated names. `serde_json` limits the depth.
struct Unique;

impl<'de> Deserialize<'de> for Unique {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Unique, D::Error> {
        deserializer.deserialize_any(Unique)
    }
}

macro_rules! accept {
    ($($visit:ident($($kind:ty)?)),*) => {
        $(fn $visit<E>(self $(, _: $kind)?) -> Result<Unique, E> {
            Ok(Unique)
        })*
    };
}

impl<'de> Visitor<'de> for Unique {
    type Value = Unique;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    accept!(visit_unit(), visit_bool(bool), visit_str(&str));
    accept!(visit_i64(i64), visit_u64(u64), visit_f64(f64));

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Unique, A::Error> {
        while items.next_element::<Unique>()?.is_some() {}
        Ok(Unique)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Unique, A::Error> {
        let mut names = HashSet::new();
        while let Some((name, Unique)) = members.next_entry::<String, Unique>()? {
            if let Some(name) = names.replace(name) {
                return Err(A::Error::custom(format!("\"{name}\" appears twice in one object")));
            }
        }
        Ok(Unique)
    }
}

/// The items of a list, or a single value as the only item.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Reads a value, or each of a list of values. Numbers and booleans are read as their text.
pub(crate) fn each<T>(
    value: &Value,
    read: impl Fn(&str) -> Result<T, String>,
) -> Result<Vec<T>, String> {
    if items(value).is_empty() {
        return Err("the list must not be empty".to_owned());
    }
    let read = |item: &Value| match item {
        Value::String(text) => read(text),
        Value::Bool(_) | Value::Number(_) => read(&item.to_string()),
        _ => Err("must be a string or a list of strings".to_owned()),
    };
    items(value).iter().map(read).collect()
}

/// The members of an object that may have only the `known` ones.
pub(crate) fn members<'v>(
    value: &'v Value,
    known: &[&str],
) -> Result<&'v Map<String, Value>, String> {
    let members = value.as_object().ok_or("must be a JSON object")?;
    match members.keys().find(|name| !known.contains(&name.as_str())) {
        Some(other) => Err(format!("\"{other}\" is not supported; use {}", known.join(", "))),
        None => Ok(members),
    }
}
