//! Bindings.

use isthmus_api::exchanges::CreateBinding;
use isthmus_model::{BindingDef, Destination, json as convert};
use serde_json::{Value, json};

/// The destination of a binding. `kind` is as in a document, or as in the API's paths (`q`, `e`).
pub fn destination(kind: &str, name: &str) -> Option<Destination> {
    match kind {
        "q" | "queue" => Some(Destination::Queue(name.into())),
        "e" | "exchange" => Some(Destination::Exchange(name.into())),
        _ => None,
    }
}

/// The binding that `body` describes; `None` if `kind` is no kind of [`destination`].
pub fn definition(source: &str, kind: &str, name: &str, body: CreateBinding) -> Option<BindingDef> {
    Some(BindingDef {
        source: source.into(),
        destination: destination(kind, name)?,
        routing_key: body.routing_key.into(),
        arguments: convert::table(body.arguments),
    })
}

/// A binding as JSON.
pub fn to_json(vhost: &str, binding: &BindingDef) -> Value {
    let (destination, kind) = match &binding.destination {
        Destination::Queue(name) => (name, "queue"),
        Destination::Exchange(name) => (name, "exchange"),
    };
    json!({
        "source": &*binding.source,
        "vhost": vhost,
        "destination": &**destination,
        "destination_type": kind,
        "routing_key": &*binding.routing_key,
        "arguments": convert::object(&binding.arguments),
    })
}
