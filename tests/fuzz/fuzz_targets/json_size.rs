//! The bound on parsed JSON: it never counts fewer values than the parser finds.

#![no_main]

use isthmus_api::json_size::check;
use libfuzzer_sys::fuzz_target;
use serde_json::Value;

/// The values below `value`.
fn nested(value: &Value) -> usize {
    match value {
        Value::Array(items) => items.iter().map(|item| 1 + nested(item)).sum(),
        Value::Object(fields) => fields.values().map(|field| 1 + nested(field)).sum(),
        _ => 0,
    }
}

fuzz_target!(|json: &[u8]| {
    assert!(check(json, usize::MAX).is_ok());
    let values = serde_json::from_slice(json).map_or(0, |value| nested(&value));
    assert!(values == 0 || check(json, values * 64 - 1).is_err());
});
