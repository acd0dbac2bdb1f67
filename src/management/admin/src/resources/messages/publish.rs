//! Publishing messages over HTTP.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_api::messages::{PublishMessage, PublishOutcome};
use isthmus_model::{
    Batch, BatchBuilder, CommandError, EncodingId, Encodings, NO_TTL, Properties, PublishRefusal,
    RecordFlags, RecordOptions, TTL_MS_MAX, TtlMs, json as convert,
};
use serde_json::{Map, Value};

use crate::api::body::Unread;
use crate::api::caller::Caller;
use crate::api::{Api, ApiError, ApiState};
use crate::resources::exchanges;

fn payload(request: &PublishMessage) -> Result<Vec<u8>, ApiError> {
    match &*request.payload_encoding {
        "string" => Ok(request.payload.clone().into_bytes()),
        "base64" => STANDARD
            .decode(&request.payload)
            .map_err(|error| ApiError::Invalid(format!("payload is not Base64: {error}"))),
        other => Err(ApiError::Invalid(format!(
            "payload_encoding must be 'string' or 'base64', not '{other}'"
        ))),
    }
}

/// Refuses while an alarm holds publishers back. Their connections would wait, and requests cannot.
pub(crate) fn must_have_room(api: &Api) -> Result<(), ApiError> {
    let short_of = api.status.alarms();
    if short_of.is_empty() { Ok(()) } else { Err(ApiError::HeldBack(short_of.join(" and "))) }
}

/// Publishes a message and waits until it is safe; tells whether a queue has taken it.
pub(super) async fn post(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, exchange)): Path<(String, String)>,
    body: Unread<PublishMessage>,
) -> Result<Json<PublishOutcome>, ApiError> {
    let client = caller.client(&api, &vhost).await?;
    let body: PublishMessage = body.read().await.0?;
    let properties = properties(&body.properties)?;
    let user = caller.user.name();
    if let Some(claimed) = properties.user_id.as_ref().filter(|claimed| ***claimed != **user) {
        return Err(ApiError::Invalid(format!(
            "user_id property set to '{claimed}' but authenticated user was '{user}'"
        )));
    }
    let exchange = exchanges::name_in_path(&exchange);
    let encodings = api.broker()?.encodings();
    let payload = payload(&body)?;
    caller.admit_publish(&api, &vhost, payload.len()).await?;
    let head = match body.properties.get("timestamp").and_then(unsigned) {
        Some(raw) if properties.timestamp_ms.is_none() => {
            head_with_timestamp(encodings, &properties, raw)?
        }
        _ => head(encodings, &properties)?,
    };
    let mut batch = batch_with_head(&head, exchange, &body.routing_key, &properties, &payload)?;
    if !body.properties.contains_key("delivery_mode") {
        // The response is a confirm.
        batch.records[0].flags = batch.records[0].flags.with(RecordFlags::CONFIRMED);
    }
    let exceptions = client.publish(Arc::new(batch)).await?;
    match exceptions.first().map(|exception| exception.refusal) {
        None => Ok(Json(PublishOutcome { routed: true })),
        Some(PublishRefusal::Unroutable) => Ok(Json(PublishOutcome { routed: false })),
        Some(refusal) => Err(refused(refusal, &vhost, exchange)),
    }
}

/// Why a message was not taken.
pub(crate) fn refused(refusal: PublishRefusal, vhost: &str, exchange: &str) -> ApiError {
    match refusal {
        PublishRefusal::Full | PublishRefusal::Duplicate => {
            let text = "rejected Unable to publish message. Check queue limits.";
            ApiError::Invalid(text.to_owned())
        }
        PublishRefusal::TooLarge => {
            ApiError::Invalid("the message exceeds the queue's MaximumMessageSize".to_owned())
        }
        PublishRefusal::NoExchange => {
            CommandError::NotFound(format!("no exchange '{exchange}' in vhost '{vhost}'")).into()
        }
        PublishRefusal::Unroutable
        | PublishRefusal::InternalExchange
        | PublishRefusal::Forbidden => CommandError::Refused(format!(
            "cannot publish to exchange '{exchange}' in vhost '{vhost}'"
        ))
        .into(),
    }
}

/// The properties by the names that AMQP 0-9-1 gives them.
pub(crate) fn properties(given: &Map<String, Value>) -> Result<Properties, ApiError> {
    let mut properties = Properties::default();
    for (name, value) in given {
        let invalid =
            |expected: &str| ApiError::Invalid(format!("properties.{name} must be {expected}"));
        let text = || value.as_str().map(str::to_owned).ok_or_else(|| invalid("text"));
        let number = || unsigned(value).ok_or_else(|| invalid("a number of 0 or more"));
        match name.as_str() {
            "content_type" => properties.content_type = Some(text()?),
            "content_encoding" => properties.content_encoding = Some(text()?),
            "delivery_mode" => properties.durable = number()? == 2,
            "priority" => {
                let priority = u8::try_from(number()?).map_err(|_| invalid("0 to 255"))?;
                properties.priority = Some(priority);
            }
            "correlation_id" => properties.correlation_id = Some(convert::value(text()?.into())),
            "reply_to" => properties.reply_to = Some(text()?),
            "expiration" => properties.expiry_ms = Some(number()?),
            "message_id" => properties.message_id = Some(convert::value(text()?.into())),
            "timestamp" => {
                properties.timestamp_ms =
                    i64::try_from(number()?).ok().and_then(|s| s.checked_mul(1000));
            }
            "type" => properties.subject = Some(text()?),
            "user_id" => properties.user_id = Some(text()?),
            "app_id" => properties.app_id = Some(text()?),
            "headers" => match value {
                Value::Object(headers) => {
                    let mut headers = headers.clone();
                    headers.values_mut().for_each(keep_digits);
                    properties.headers = convert::table(headers);
                }
                Value::Null => {}
                // RabbitMQ's clients write an empty table so.
                Value::Array(items) if items.is_empty() => {}
                _ => return Err(invalid("an object")),
            },
            "cluster_id" => {}
            _ => {
                return Err(ApiError::Invalid(format!(
                    "properties.{name} is not a property of AMQP 0-9-1; put custom properties in \
                     headers"
                )));
            }
        }
    }
    Ok(properties)
}

/// AMQP 0-9-1 has no unsigned 64-bit type and would round such an integer, so it becomes text.
fn keep_digits(value: &mut Value) {
    match value {
        Value::Number(n) if n.is_u64() && !n.is_i64() => *value = n.to_string().into(),
        Value::Array(items) => items.iter_mut().for_each(keep_digits),
        Value::Object(fields) => fields.values_mut().for_each(keep_digits),
        _ => {}
    }
}

/// Some clients send numbers as text, and the expiration is text in AMQP.
fn unsigned(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

fn head(encodings: Encodings, properties: &Properties) -> Result<Vec<u8>, ApiError> {
    let head = encodings.get(EncodingId::AMQP_0_9_1).and_then(|it| it.head_of(properties));
    head.ok_or_else(|| ApiError::Failed("AMQP 0-9-1 is not served".to_owned()))
}

/// For a timestamp that overflows the milliseconds of [`Properties`], such as one in nanoseconds.
fn head_with_timestamp(
    encodings: Encodings,
    properties: &Properties,
    timestamp: u64,
) -> Result<Vec<u8>, ApiError> {
    let at = |ms| head(encodings, &Properties { timestamp_ms: Some(ms), ..properties.clone() });
    // These differ only in the last byte of the big-endian field.
    let (mut bytes, later) = (at(0)?, at(1000)?);
    let last = bytes.iter().zip(&later).position(|(a, b)| a != b);
    let field = last.and_then(|last| bytes[..=last].last_chunk_mut::<8>());
    *field.ok_or_else(|| ApiError::Failed("cannot encode the timestamp".to_owned()))? =
        timestamp.to_be_bytes();
    Ok(bytes)
}

/// A mandatory message, as an AMQP 0-9-1 client would publish it.
pub(crate) fn batch(
    encodings: Encodings,
    exchange: &str,
    routing_key: &str,
    properties: &Properties,
    payload: &[u8],
) -> Result<Batch, ApiError> {
    batch_with_head(&head(encodings, properties)?, exchange, routing_key, properties, payload)
}

fn batch_with_head(
    head: &[u8],
    exchange: &str,
    routing_key: &str,
    properties: &Properties,
    payload: &[u8],
) -> Result<Batch, ApiError> {
    let ttl_ms = match properties.expiry_ms {
        None => NO_TTL,
        Some(ms) if ms <= TTL_MS_MAX => TtlMs::new(ms),
        Some(_) => {
            let text = format!("properties.expiration must be at most {TTL_MS_MAX} (ten years)");
            return Err(ApiError::Invalid(text));
        }
    };
    let mut flags = RecordFlags::MANDATORY;
    if properties.durable {
        flags = flags.with(RecordFlags::DURABLE);
    }
    if properties.headers.get("CC").is_some() || properties.headers.get("BCC").is_some() {
        flags = flags.with(RecordFlags::MORE_KEYS);
    }
    let priority = properties.priority.unwrap_or_default();
    let mut batch = BatchBuilder::with_capacity(EncodingId::AMQP_0_9_1, 1, 0);
    let address = batch.address(exchange, routing_key);
    batch.add(address, head, payload, RecordOptions { ttl_ms, priority, flags });
    Ok(batch.finish())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(given: Value) -> Result<Properties, String> {
        let Value::Object(given) = given else { unreachable!("an object") };
        properties(&given).map_err(|error| error.to_string())
    }

    #[test]
    fn properties_have_the_names_of_amqp() {
        let given = json!({
            "delivery_mode": 2, "priority": "7", "expiration": "500", "timestamp": 10,
            "type": "order", "headers": { "a": 1 }, "message_id": "m",
        });
        let properties = read(given).expect("valid");
        assert!(properties.durable);
        let numbers = (properties.priority, properties.expiry_ms, properties.timestamp_ms);
        assert_eq!(numbers, (Some(7), Some(500), Some(10_000)));
        assert_eq!(properties.subject.as_deref(), Some("order"));
        assert_eq!(properties.headers.0.len(), 1);
    }

    #[test]
    fn errors_name_the_property() {
        for (given, expected) in [
            (json!({ "priority": 300 }), "properties.priority must be 0 to 255"),
            (json!({ "delivery_mode": "x" }), "properties.delivery_mode must be a number"),
            (json!({ "headers": 1 }), "properties.headers must be an object"),
            (json!({ "colour": "red" }), "properties.colour is not a property"),
        ] {
            let error = read(given).expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }
    }
}
