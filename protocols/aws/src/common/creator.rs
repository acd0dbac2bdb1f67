//! Who has created a topic, a subscription, a platform application or endpoint, or a delivery stream.
//! Earlier releases ignore the field, and drop it when they change the object.

use isthmus_model::{Creator, Table, Value};

const FIELD: &str = "creator";

/// Its stored form.
pub(crate) fn name(creator: Creator) -> Option<&'static str> {
    match creator {
        Creator::Client => Some("client"),
        Creator::Operator => Some("operator"),
        Creator::Unknown => None,
    }
}

pub(crate) fn from_name(text: Option<&str>) -> Creator {
    let mut known = [Creator::Client, Creator::Operator].into_iter();
    known.find(|creator| name(*creator) == text).unwrap_or(Creator::Unknown)
}

/// The creator in a setting.
pub(crate) fn read(table: &Table) -> Creator {
    from_name(table.get(FIELD).and_then(Value::as_str))
}

/// The field of a setting.
pub(crate) fn field(creator: Creator) -> Option<(&'static str, &'static str)> {
    Some((FIELD, name(creator)?))
}

/// The creator after an import has named the object. A client's object stays the client's.
pub(crate) fn imported(old: Option<Creator>) -> Creator {
    old.filter(|old| *old == Creator::Client).unwrap_or(Creator::Operator)
}

/// The creator of an object together with its parts, which its deletion would take along.
pub(crate) fn with_parts<'t>(own: &Table, mut parts: impl Iterator<Item = &'t Table>) -> Creator {
    if parts.any(|part| read(part) != Creator::Operator) { Creator::Client } else { read(own) }
}
