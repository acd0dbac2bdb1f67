//! Exchanges.

use std::sync::Arc;

use isthmus_api::exchanges::DeclareExchange;
use isthmus_contract::declare;
use isthmus_model::federation::{MAX_HOPS, UPSTREAM_TYPE};
use isthmus_model::{CommandError, ExchangeDef, ExchangeKind, json as convert};
use serde_json::{Value, json};

/// The exchange that `body` describes.
///
/// # Errors
/// If the name is empty or the type is invalid. Only an unknown type is [`CommandError::Invalid`].
pub fn definition(name: Arc<str>, body: DeclareExchange) -> Result<ExchangeDef, CommandError> {
    if name.is_empty() {
        let text = "operation not permitted on the default exchange";
        return Err(CommandError::Refused(text.to_owned()));
    }
    let arguments = convert::table(body.arguments);
    let (kind, delayed) = declare::exchange_kind(&body.kind, &arguments)?;
    let DeclareExchange { auto_delete, internal, .. } = body;
    let durable = body.durable.unwrap_or(true);
    Ok(ExchangeDef { name, kind, delayed, durable, auto_delete, internal, arguments })
}

/// The type that an exchange was declared with.
pub fn type_name(def: &ExchangeDef) -> &'static str {
    match def.kind {
        _ if def.delayed => "x-delayed-message",
        ExchangeKind::Fanout if def.internal && def.arguments.get(MAX_HOPS).is_some() => {
            UPSTREAM_TYPE
        }
        _ => def.kind.name(),
    }
}

/// An exchange as JSON.
pub fn to_json(vhost: &str, def: &ExchangeDef) -> Value {
    json!({
        "name": &*def.name,
        "vhost": vhost,
        "type": type_name(def),
        "durable": def.durable,
        "auto_delete": def.auto_delete,
        "internal": def.internal,
        "arguments": convert::object(&def.arguments),
    })
}
