//! Finds `${…}` in the places of a definition that are no templates.

use isthmus_model::{Table, Value};

/// Begins a variable.
pub const VARIABLE: &str = "${";

/// Whether any text or name in `value` has a variable.
pub fn has_variable(value: &Value) -> bool {
    match value {
        Value::List(items) => items.iter().any(has_variable),
        Value::Map(table) => {
            table.0.iter().any(|(name, value)| name.contains(VARIABLE) || has_variable(value))
        }
        value => value.as_str().is_some_and(|text| text.contains(VARIABLE)),
    }
}

/// Whether `set-headers` has a variable outside of the values that are strings.
pub fn has_literal_variable(headers: &Table) -> bool {
    let has = |(name, value): &(String, Value)| {
        name.contains(VARIABLE) || value.as_str().is_none() && has_variable(value)
    };
    headers.0.iter().any(has)
}

/// The users and addresses with a variable in a URI or a list of them. A password may have any
/// characters.
pub fn uri_parts_with_variables(value: &Value) -> Vec<&str> {
    if let Value::List(uris) = value {
        return uris.iter().flat_map(uri_parts_with_variables).collect();
    }
    let uri = value.as_str().unwrap_or_default();
    let rest = uri.split_once("://").map_or(uri, |(_, rest)| rest);
    let (login, address) = rest.rsplit_once('@').unwrap_or(("", rest));
    let user = login.split_once(':').map_or(login, |(user, _)| user);
    [user, address].into_iter().filter(|part| part.contains(VARIABLE)).collect()
}
