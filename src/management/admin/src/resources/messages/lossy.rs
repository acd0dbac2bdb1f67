//! The values of a message that change if it is published again from its JSON form.

use std::collections::HashSet;

use isthmus_api::messages::{LossyKind as Kind, LossyValue};
use isthmus_model::{Properties, Table, Value};

pub(super) fn values(properties: &Properties) -> Vec<LossyValue> {
    let is_typed = |id: &Option<Value>| !matches!(id, None | Some(Value::String(_)));
    let has_fraction = properties.timestamp_ms.is_some_and(|ms| ms % 1000 != 0);
    let own = [
        ("message_id", Kind::Id, is_typed(&properties.message_id)),
        ("correlation_id", Kind::Id, is_typed(&properties.correlation_id)),
        ("timestamp", Kind::Milliseconds, has_fraction),
    ];
    let own = own.into_iter().filter(|(.., is_lossy)| *is_lossy);
    let own = own.map(|(name, kind, _)| LossyValue { name: name.to_owned(), kind });
    let headers = of_table(&properties.headers).into_iter();
    own.chain(headers.map(|(name, kind)| LossyValue { name: format!("headers.{name}"), kind }))
        .collect()
}

fn of_table(table: &Table) -> Vec<(&str, Kind)> {
    let (mut seen, mut found) = (HashSet::new(), Vec::new());
    for (name, value) in &table.0 {
        let kinds = if seen.insert(name) { of_value(value) } else { vec![Kind::Duplicate] };
        found.extend(kinds.into_iter().map(|kind| (name.as_str(), kind)));
    }
    found.sort_unstable();
    found.dedup();
    found
}

fn of_value(value: &Value) -> Vec<Kind> {
    let kind = match value {
        Value::Null | Value::Bool(_) | Value::String(_) => return Vec::new(),
        Value::List(items) => return items.iter().flat_map(of_value).collect(),
        Value::Map(table) => return of_table(table).into_iter().map(|(_, kind)| kind).collect(),
        Value::Uint(n) if i64::try_from(*n).is_err() => Kind::Unsigned,
        Value::Int(n) if i32::try_from(*n).is_err() => return Vec::new(),
        Value::Int(_) | Value::Uint(_) => Kind::Integer,
        Value::Float(n) if n.is_finite() => Kind::Float,
        Value::Double(n) if round_trips(*n) => return Vec::new(),
        Value::Double(n) if n.is_finite() => Kind::Double,
        Value::Float(_) | Value::Double(_) => Kind::NotFinite,
        Value::Decimal { .. } => Kind::Decimal,
        Value::Timestamp(_) => Kind::Timestamp,
        Value::Binary(_) => Kind::Binary,
    };
    vec![kind]
}

fn round_trips(n: f64) -> bool {
    let text = serde_json::Value::from(n).to_string();
    serde_json::from_str::<f64>(&text).is_ok_and(|parsed| parsed.to_bits() == n.to_bits())
}
