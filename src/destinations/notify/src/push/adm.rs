//! Amazon Device Messaging.

use hyper::StatusCode;
use serde_json::{Value, json};

use super::message::{Content, Lifetime, Object, parse_payload, seconds, stringify_data};
use crate::Undelivered;
use crate::undelivered::answered;

const DATA_BYTES_MAX: usize = 6 * 1_024;

/// The shortest TTL that ADM accepts.
const TTL_S_MIN: u64 = 60;

const TTL: &str = "expiresAfter";

pub(super) const HEADERS: [(&str, &str); 3] = [
    ("accept", "application/json"),
    ("x-amzn-type-version", "com.amazon.device.messaging.ADMMessage@1.0"),
    ("x-amzn-accept-type", "com.amazon.device.messaging.ADMSendResult@1.0"),
];

/// The request, and the TTL in its payload.
pub(super) fn request(content: Content<'_>) -> Result<(Object, Option<u64>), String> {
    let mut request = match content {
        Content::Text(text) => Object::from_iter([("data".into(), json!({ "default": text }))]),
        Content::Payload(payload) => parse_payload(payload)?,
    };
    if !request.contains_key("data") && !request.contains_key("notification") {
        return Err("data or notification is expected in the JSON message".into());
    }
    stringify_data(&mut request, DATA_BYTES_MAX)?;
    let ttl_s = seconds(TTL, request.get(TTL))?;
    Ok((request, ttl_s))
}

pub(super) fn render(request: &Object, lifetime: Lifetime) -> String {
    let mut request = request.clone();
    request.extend(lifetime.remaining_s.map(|left_s| (TTL.into(), left_s.max(TTL_S_MIN).into())));
    Value::Object(request).to_string()
}

pub(super) fn failure(status: StatusCode, body: &Value) -> Undelivered {
    let reason = body["reason"].as_str();
    let why = answered("ADM", status, reason);
    match reason {
        Some("InvalidRegistrationId" | "Unregistered") => Undelivered::Gone(why),
        _ => Undelivered::of_status(status, why),
    }
}
