//! Removes what may be secret from the API's responses.
//!
//! Text is kept only in the fields listed here, so a new field is redacted by default. Error texts
//! are never kept: they can quote URLs, responses of other servers and messages.

use isthmus_api::diagnostics::{REDACTED, redact_text};
use serde_json::Value;

/// Names of objects, and the broker's own words.
const TEXTS: &str = "advice apply-to auth_mechanism cluster_name cluster_role configured \
    dead_letter_exchange dead_letter_queue default_queue_type dest_exchange dest_protocol \
    dest_queue enabled_plugins event exchange idle_since internal ip_address kind leader level \
    members mode name node online operator_policy os_pid pattern peer_host policy problems \
    product_name product_version protocol queue semantics severity src_exchange src_protocol \
    src_queue ssl_cipher ssl_protocol state status type upstream version vhost";

/// Tables whose keys and values users choose.
const TABLES: &str = "arguments client_properties cluster_tags definition \
    effective_policy_definition metadata node_tags tags";

/// What is kept of those, with or without the prefix `x-`.
const OPTIONS: &str = "alternate-exchange consumer-timeout dead-letter-exchange \
    dead-letter-routing-key dead-letter-strategy delivery-limit expires federation-upstream \
    federation-upstream-set max-age max-length max-length-bytes max-priority message-ttl overflow \
    platform product queue-type single-active-consumer stream-max-segment-size-bytes version";

fn is_in(list: &str, field: &str) -> bool {
    list.split(' ').any(|listed| listed == field)
}

pub(super) fn redact(mut response: Value) -> Value {
    redact_field("", &mut response);
    response
}

fn redact_field(field: &str, value: &mut Value) {
    crate::pace::step();
    match value {
        Value::Object(table) if is_in(TABLES, field) => {
            let count = table.len();
            table.retain(|key, value| {
                let is_url = value.as_str().is_some_and(|text| text.contains("://"));
                let is_plain = !(is_url || value.is_object() || value.is_array());
                is_plain && is_in(OPTIONS, key.strip_prefix("x-").unwrap_or(key))
            });
            let removed = count - table.len();
            table.extend((removed > 0).then(|| (REDACTED.to_owned(), removed.into())));
        }
        Value::Object(fields) => fields.iter_mut().for_each(|(name, it)| redact_field(name, it)),
        Value::Array(items) => items.iter_mut().for_each(|item| redact_field(field, item)),
        Value::String(text) if field.ends_with("uri") => *text = redact_text(text),
        Value::String(text)
            if text.contains("://") || !(text.is_empty() || is_in(TEXTS, field)) =>
        {
            REDACTED.clone_into(text);
        }
        _ => {}
    }
}
