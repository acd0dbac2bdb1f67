//! Keeps the messages that the destination will never accept.
//!
//! Rejecting them at the source would lose them wherever that has no dead-letter exchange. Each is
//! stored as the source delivered it, with a death in the queue to which a [redrive](super::redriven)
//! returns it.

use std::sync::Arc;

use isthmus_broker::redrive::BRIDGE_HEADERS;
use isthmus_model::{Death, DeathReason, Table, Time, Value};

use super::destination::{batch_of, explain, first_run};
use super::{ensure_queue, redriven};
use crate::backoff::Backoff;
use crate::context::Context;
use crate::definition::{Input, Place, Queue};
use crate::end::Failure;
use crate::message::{Message, Receipt};
use crate::meter::Part;

/// Stores `messages` in the bridge's dead-letter queue, however long that takes.
pub(crate) async fn store(cx: Arc<Context>, mut messages: Vec<Message>) -> Vec<Receipt> {
    let name = cx.definition.dead_letter_queue.clone();
    let source = redriven::return_queue(&cx.shared.broker, &cx.key(), &cx.definition).await;
    let mut reason = String::new();
    for message in &mut messages {
        reason = message.rejection.take().unwrap_or_default();
        make_dead_letter(&cx, message, &reason, &source, &name);
    }
    let queue = Queue { name, arguments: Table::default(), is_predeclared: false };
    let (mut left, mut backoff) = (messages.iter().collect(), Backoff::default());
    while let Err(failure) = publish(&cx, &queue, &mut left).await {
        let pause = backoff.pause(cx.env(), &failure, None);
        cx.meter.fail(Part::DeadLetters, &failure, pause);
        tokio::time::sleep(pause).await;
    }
    cx.meter.recover(Part::DeadLetters);
    let notice = Failure::refused(format!("moved a message to queue '{}': {reason}", queue.name));
    cx.meter.note_error(notice, false, std::time::Duration::ZERO);
    messages.iter().map(|message| message.receipt).collect()
}

/// Prepares `message` for `queue`, from which a redrive returns it to `source`.
pub(super) fn make_dead_letter(
    cx: &Context,
    message: &mut Message,
    reason: &str,
    source: &Arc<str>,
    queue: &str,
) {
    // It goes back as it came, because its headers are the only record of its destination.
    if reason == redriven::UNKNOWN_ADDRESS {
        message.properties.durable = true;
        return message.set_header(BRIDGE_HEADERS[0], Value::String(reason.to_owned()));
    }
    let values = [reason.to_owned(), message.exchange.clone(), message.routing_key.clone()];
    if let Some(original) = message.original.take() {
        original.restore(message);
    }
    for (name, value) in BRIDGE_HEADERS.into_iter().zip(values) {
        message.set_header(name, Value::String(value));
    }
    let death = Death {
        queue: Arc::clone(source),
        reason: DeathReason::Rejected,
        count: 1,
        first_at: Time::from_millis(cx.env().now_ms()),
        exchange: std::mem::take(&mut message.exchange).into(),
        routing_keys: vec![std::mem::replace(&mut message.routing_key, queue.to_owned()).into()],
        original_ttl_ms: None,
    };
    let mut annotations = message.annotations.take().map(Arc::unwrap_or_clone).unwrap_or_default();
    annotations.deaths = vec![death];
    if let Some(record) = &message.shard_record {
        annotations.headers = redriven::shard_headers(record);
    }
    message.annotations = Some(Arc::new(annotations));
    (message.properties.durable, message.scheduling) = (true, None);
    message.clear_expiry();
}

/// Publishes `left`, and leaves in it what was not stored.
async fn publish(cx: &Context, queue: &Queue, left: &mut Vec<&Message>) -> Result<(), Failure> {
    let place = Place { vhost: cx.vhost.to_string(), user: None };
    let client = cx.client(&place).await?;
    ensure_queue(cx, &client, &cx.vhost, queue).await?;
    while !left.is_empty() {
        let (encoding, count) = first_run(cx, left.iter().copied());
        let alike = &left[..count];
        let batch = batch_of(cx, encoding, alike);
        let exceptions = match &cx.definition.input {
            Input::Local(from, _) if from.vhost == place.vhost => client.republish(batch).await?,
            _ => client.publish(batch).await?,
        };
        let refused: Vec<_> = exceptions.iter().map(|each| alike[each.record as usize]).collect();
        left.splice(..count, refused);
        if let Some(first) = exceptions.first() {
            return Err(explain(first.refusal, left[0], cx.user(&place)?.name(), &cx.vhost));
        }
    }
    Ok(())
}
