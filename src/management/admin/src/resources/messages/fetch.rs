//! Getting messages of a queue over HTTP, as RabbitMQ's API does.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use isthmus_api::messages::{FetchedMessage, GetMessages, MessageContent, MessageProperties};
use isthmus_broker::{Message, Receive};
use isthmus_contract::AttachMode;
use isthmus_model::{
    Annotations, CommandError, Death, EncodingId, Encodings, Outcome, Properties, RecordFlags,
    SharedFilter, json as convert,
};
use serde_json::{Value, json};

use super::browse;
use super::scan::Search;
use crate::api::body::Body;
use crate::api::caller::Caller;
use crate::api::{ApiError, ApiState};
use crate::resources::audit_log::{Action, Changed, MESSAGES};
use crate::resources::streams;

/// About how many bytes of bodies one answer has at the most.
const BYTES_MAX: u64 = 32 << 20;

/// What a message counts beside its body: about what the rest of it takes.
const MESSAGE_BYTES: u64 = 1024;

/// Messages that are taken in one step.
const TAKEN_AT_ONCE: u32 = 1000;

/// What becomes of the messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AckMode {
    /// They stay in the queue, as they are.
    Stay,
    Settle(Outcome),
}

fn ack_mode(request: &GetMessages) -> Result<AckMode, ApiError> {
    let requeue = match &request.requeue {
        Some(Value::Bool(requeue)) => Some(*requeue),
        Some(Value::String(word)) => word.parse().ok(),
        _ => None,
    };
    match (request.ackmode.as_deref(), requeue) {
        (Some("ack_requeue_true" | "reject_requeue_true"), _) | (None, Some(true)) => {
            Ok(AckMode::Stay)
        }
        (Some("ack_requeue_false"), _) | (None, Some(false)) => {
            Ok(AckMode::Settle(Outcome::Accept))
        }
        (Some("reject_requeue_false"), _) => Ok(AckMode::Settle(Outcome::Reject)),
        (other, _) => Err(ApiError::Invalid(format!(
            "ackmode must be ack_requeue_true, ack_requeue_false, reject_requeue_true or \
             reject_requeue_false, not '{}'",
            other.unwrap_or_default()
        ))),
    }
}

fn is_always_base64(request: &GetMessages) -> Result<bool, ApiError> {
    match &*request.encoding {
        "auto" => Ok(false),
        "base64" => Ok(true),
        other => {
            let text = format!("encoding must be 'auto' or 'base64', not '{other}'");
            Err(ApiError::Invalid(text))
        }
    }
}

/// Gets up to `count` messages. If they are to be requeued they are only looked at: they keep their
/// place, and are not marked as delivered before. Otherwise they are taken as by `basic.get`.
pub(super) async fn post(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, queue)): Path<(String, String)>,
    body: Body<GetMessages>,
) -> Result<Json<Vec<FetchedMessage>>, ApiError> {
    let body = body.0?;
    let (ack, base64) = (ack_mode(&body)?, is_always_base64(&body)?);
    let client = match ack {
        AckMode::Stay => caller.browsing_client(&api, &vhost).await?,
        AckMode::Settle(_) => caller.client(&api, &vhost).await?,
    };
    caller.admit_to_parked(&api, &client, &vhost, &queue).await?;
    streams::refuse(&api, &vhost, &queue, "basic.get").await?;
    let (host, name) = (vhost.clone(), queue.clone());
    let status = api.inspect(move |leader| leader.dispatcher().queue_status(&host, &name));
    let (status, _) = status.await?.ok_or(ApiError::NotFound)?;
    if body.count == 0 {
        return Ok(Json(Vec::new()));
    }
    let mut browser = None;
    if ack == AckMode::Stay {
        let all = Search::new(Arc::default(), None, std::iter::once(0..u64::MAX).collect());
        let filter = SharedFilter(Arc::new(all));
        browser = Some(client.look(&queue, AttachMode::Browse, body.count, filter).await?);
    }
    let encodings = api.broker()?.encodings();
    let (mut shown, mut settled, mut bytes) = (Vec::new(), Vec::new(), 0);
    // In steps: the broker sends no more than an outbox holds until these are read.
    while bytes < BYTES_MAX && shown.len() < body.count as usize {
        let messages = match &mut browser {
            Some(browser) => {
                Vec::from_iter(browser.next_if_any().await.map_err(CommandError::from)?)
            }
            // Unlike a look, this obeys the queue's pause, delivery rate and order by key.
            None => {
                let max = (body.count - shown.len() as u32).min(TAKEN_AT_ONCE);
                let now =
                    Receive { max, wait: Duration::ZERO, mode: AttachMode::Consume, lease: None };
                client.receive(&queue, now).await?
            }
        };
        if messages.is_empty() {
            break;
        }
        for message in messages {
            bytes += message.body().len() as u64 + MESSAGE_BYTES;
            shown.push(FetchedMessage {
                content: show(&message, encodings, base64, body.truncate),
                message_count: status.ready.saturating_sub(shown.len() as u64 + 1),
            });
            if let AckMode::Settle(outcome) = ack {
                settled.push(message.settled(outcome));
            }
        }
    }
    if !settled.is_empty() {
        let mut change = Changed::new(Action::Deleted, MESSAGES, &vhost, &queue);
        (change.operation, change.messages) = (Some("consumed"), Some(settled.len() as u64));
        let settling = async {
            let result = client.settle(settled).await;
            let changes = Vec::from_iter(result.is_ok().then_some(change));
            (result, changes)
        };
        api.audit_messages((&vhost, &queue), settling).await??;
    }
    Ok(Json(shown))
}

/// A message in RabbitMQ's form.
pub(super) fn show(
    message: &Message,
    encodings: Encodings,
    base64: bool,
    truncate: Option<u32>,
) -> MessageContent {
    let (batch, record) = message.record();
    let annotations = message.delivery().annotations.as_deref();
    let encoding = encodings.get(batch.encoding);
    let mut properties = encoding.map(|e| e.properties(batch.head(record))).unwrap_or_default();
    properties.durable = record.flags.has(RecordFlags::DURABLE);
    let mut properties = show_properties(properties, annotations);
    // Some clients send nanoseconds, which overflow the neutral form's milliseconds.
    if batch.encoding == EncodingId::AMQP_0_9_1
        && properties.timestamp.is_none()
        && let Some(text) = encoding.and_then(|e| e.property(batch.head(record), "timestamp"))
    {
        properties.timestamp = text.parse::<u64>().ok().map(Into::into);
    }
    let moved = |of: fn(&Annotations) -> Option<&str>| annotations.and_then(of);
    let exchange = moved(|a| a.exchange.as_deref()).unwrap_or(message.exchange());
    let routing_key = moved(|a| a.routing_key.as_deref()).unwrap_or(message.routing_key());
    let body = message.body();
    let truncate = truncate.map_or(usize::MAX, |bytes| bytes as usize);
    let (payload, payload_encoding) = browse::payload(body, truncate, base64);
    MessageContent {
        exchange: exchange.to_owned(),
        routing_key: routing_key.to_owned(),
        redelivered: message.delivery().redelivered,
        properties,
        payload_bytes: body.len(),
        payload,
        payload_encoding,
    }
}

/// The properties that are there, by the names that AMQP 0-9-1 gives them.
pub(super) fn show_properties(
    mut properties: Properties,
    annotations: Option<&Annotations>,
) -> MessageProperties {
    if let Some(annotations) = annotations {
        properties.spend(annotations);
    }
    let mut headers = convert::object(&properties.headers);
    add_deaths(&mut headers, annotations.map_or(&[][..], |annotations| &annotations.deaths));
    let has_headers = headers.as_object().is_some_and(|headers| !headers.is_empty());
    MessageProperties {
        app_id: properties.app_id,
        content_encoding: properties.content_encoding,
        content_type: properties.content_type,
        correlation_id: properties.correlation_id.map(|id| convert::json(&id)),
        delivery_mode: if properties.durable { 2 } else { 1 },
        expiration: properties.expiry_ms.map(|ms| ms.to_string()),
        headers: has_headers.then_some(headers),
        message_id: properties.message_id.map(|id| convert::json(&id)),
        priority: properties.priority,
        reply_to: properties.reply_to,
        timestamp: properties.timestamp_ms.map(|ms| ms.div_euclid(1000).into()),
        kind: properties.subject,
        user_id: properties.user_id,
    }
}

/// Adds `x-death` and its companions, which replace what the publisher has sent.
fn add_deaths(headers: &mut Value, deaths: &[Death]) {
    let (Some(last), Some(first)) = (deaths.first(), deaths.last()) else { return };
    let describe = |death: &Death| {
        json!({
            "count": death.count,
            "reason": death.reason.name(),
            "queue": &*death.queue,
            "time": death.first_at.as_millis() / 1000,
            "exchange": &*death.exchange,
            "routing-keys": death.routing_keys.iter().map(|key| &**key).collect::<Vec<_>>(),
        })
    };
    headers["x-death"] = deaths.iter().map(describe).collect();
    for (which, death) in [("first", first), ("last", last)] {
        headers[format!("x-{which}-death-exchange")] = (*death.exchange).into();
        headers[format!("x-{which}-death-queue")] = (*death.queue).into();
        headers[format!("x-{which}-death-reason")] = death.reason.name().into();
    }
}
