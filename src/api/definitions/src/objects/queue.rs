//! Queues.

use std::sync::Arc;

use isthmus_contract::declare;
use isthmus_model::{CommandError, Lifetime, QueueDef, json as convert};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::lenient::{flag, object, yes};

/// A queue, without its name and virtual host.
#[derive(Debug, Deserialize)]
pub struct QueueBody {
    /// It survives a restart.
    #[serde(default = "yes", deserialize_with = "flag")]
    pub durable: bool,
    /// It is deleted when its last consumer leaves.
    #[serde(default, deserialize_with = "flag")]
    pub auto_delete: bool,
    /// Optional arguments, such as x-max-length.
    #[serde(default, deserialize_with = "object")]
    pub arguments: Map<String, Value>,
}

/// The queue that `body` describes.
///
/// # Errors
/// If the name is empty, or an argument is invalid.
pub fn definition(name: Arc<str>, vhost: &str, body: QueueBody) -> Result<QueueDef, CommandError> {
    if name.is_empty() {
        return Err(CommandError::Invalid("a queue needs a name".to_owned()));
    }
    let lifetime = if body.durable { Lifetime::Durable } else { Lifetime::Volatile };
    let arguments = convert::table(body.arguments);
    declare::queue(name, lifetime, body.auto_delete, arguments, vhost)
}

/// A queue as JSON, without its attributes.
pub(crate) fn to_json(vhost: &str, def: &QueueDef) -> Value {
    json!({
        "name": &*def.name,
        "vhost": vhost,
        "durable": def.lifetime == Lifetime::Durable,
        "auto_delete": def.auto_delete,
        "arguments": convert::object(&def.arguments),
    })
}
