//! The JSON form of each kind of object. A document and the management API's routes for single
//! objects use the same one.

pub mod binding;
pub mod exchange;
pub mod iam;
pub mod parameter;
pub mod permission;
pub mod policy;
pub mod query;
pub mod queue;
pub mod user;
pub mod vhost;

use isthmus_api::common::Object;
pub use isthmus_api::lenient;
use isthmus_model::{Table, Value, json as convert};

/// A stored table as a JSON object.
pub fn to_object(table: &Table) -> Object {
    match convert::object(table) {
        serde_json::Value::Object(object) => object,
        _ => Object::new(),
    }
}

fn text(table: &Table, field: &str) -> Option<String> {
    table.get(field)?.as_str().map(str::to_owned)
}

fn texts(table: &Table, field: &str) -> Vec<String> {
    let Some(Value::List(items)) = table.get(field) else { return Vec::new() };
    items.iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

fn is_set(table: &Table, field: &str) -> bool {
    table.get(field) == Some(&Value::Bool(true))
}
