//! The attributes and tags of topics and subscriptions: names with texts.

use std::collections::BTreeMap;

use isthmus_model::{Table, Value};

use super::{INVALID, invalid};
use crate::common::error::Error;
use crate::common::queue::is_same_json;

pub(super) type Attributes = BTreeMap<String, String>;

/// The longest value: that of a filter policy.
const VALUE_BYTES_MAX: usize = 256 * 1024;

/// Checks an attribute and returns its value as it is stored, which is empty for none.
pub(super) type Check<'c> = &'c dyn Fn(&str, &str) -> Result<String, Error>;

/// `attributes` with `changes`.
pub(super) fn changed(
    attributes: &Attributes,
    changes: &Attributes,
    check: Check<'_>,
) -> Result<Attributes, Error> {
    let mut attributes = attributes.clone();
    for (name, value) in changes {
        if value.len() > VALUE_BYTES_MAX {
            return Err(invalid(format!("{name}: must not exceed {VALUE_BYTES_MAX} bytes")));
        }
        match check(name, value)? {
            value if value.is_empty() => attributes.remove(name),
            value => attributes.insert(name.clone(), value),
        };
    }
    Ok(attributes)
}

/// Whether two sets say the same, however their JSON is laid out.
pub(super) fn are_same(one: &Attributes, other: &Attributes) -> bool {
    let is_same = |(one, other): (&String, &String)| one == other || is_same_json(one, other);
    one.keys().eq(other.keys()) && one.values().zip(other.values()).all(is_same)
}

/// A boolean attribute. `false` is stored as none.
pub(super) fn flag(name: &str, value: &str) -> Result<String, Error> {
    match &*value.to_ascii_lowercase() {
        "true" => Ok("true".to_owned()),
        "false" | "" => Ok(String::new()),
        _ => Err(invalid(format!("{name}: Invalid value [{value}]. Must be true or false."))),
    }
}

/// The error of an attribute, as CreateTopic and Subscribe word it.
pub(super) fn among_attributes(error: Error) -> Error {
    match error.message.strip_prefix(INVALID) {
        Some(reason) => invalid(format!("Attributes Reason: {reason}")),
        None => error,
    }
}

/// Writes a setting.
pub(super) fn to_table(texts: &[(&str, &str)], maps: &[(&str, &Attributes)]) -> Table {
    let entry = |name: &str, text: &str| (name.to_owned(), Value::String(text.to_owned()));
    let maps = maps.iter().map(|(name, map)| {
        let entries = map.iter().map(|(name, text)| entry(name, text));
        ((*name).to_owned(), Value::Map(Table(entries.collect())))
    });
    Table(texts.iter().map(|(name, text)| entry(name, text)).chain(maps).collect())
}

/// Reads a map of a setting.
pub(super) fn from_table(table: &Table, name: &str) -> Option<Attributes> {
    let Value::Map(map) = table.get(name)? else { return None };
    map.0.iter().map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))).collect()
}
