//! What ActiveMQ Classic needs in another form.

use isthmus_contract::jms::{Destination, Kind};
use isthmus_model::{Properties, Value};

use crate::message::text_of;

/// Inside lists and maps, such as `x-death`, ActiveMQ stores only Java's primitive types and strings.
pub(super) fn simplify_headers(properties: &mut Properties) {
    for (_, value) in &mut properties.headers.0 {
        if matches!(value, Value::List(_) | Value::Map(_)) {
            simplify(value);
        }
    }
}

fn simplify(value: &mut Value) {
    match value {
        Value::List(items) => items.iter_mut().for_each(simplify),
        Value::Map(table) => table.0.iter_mut().for_each(|(_, value)| simplify(value)),
        Value::Timestamp(ms) => *value = Value::Int(*ms),
        Value::Uint(number) if i64::try_from(*number).is_ok() => {
            *value = Value::Int(number.cast_signed())
        }
        Value::Uint(_) | Value::Decimal { .. } | Value::Binary(_) => {
            *value = Value::String(text_of(value))
        }
        _ => {}
    }
}

/// ActiveMQ ignores the annotation with the kind of a reply address, and takes a bare name for a queue.
pub(super) fn reply_address(properties: &Properties) -> Option<String> {
    let to = Destination::from_reply_to(properties.reply_to.as_deref()?);
    (to.kind() == Kind::Topic).then(|| to.to_string())
}
