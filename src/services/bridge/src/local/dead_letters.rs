//! Keeps the messages that the destination will never accept.
//!
//! Rejecting them at the source would lose them wherever that has no dead-letter exchange.

use std::sync::Arc;

use isthmus_model::{Table, Value};

use super::destination::{batch_of, explain, first_run};
use super::ensure_queue;
use crate::backoff::Backoff;
use crate::context::Context;
use crate::definition::{Place, Queue};
use crate::end::Failure;
use crate::message::{Message, Receipt};
use crate::meter::Part;

/// Stores `messages` in the bridge's dead-letter queue, however long that takes.
pub(crate) async fn store(cx: Arc<Context>, mut messages: Vec<Message>) -> Vec<Receipt> {
    let name = cx.definition.dead_letter_queue.clone();
    let mut reason = String::new();
    for message in &mut messages {
        reason = message.rejection.take().unwrap_or_default();
        let exchange = std::mem::take(&mut message.exchange);
        let key = std::mem::replace(&mut message.routing_key, name.clone());
        message.set_header("x-isthmus-error", Value::String(reason.clone()));
        message.set_header("x-isthmus-exchange", Value::String(exchange));
        message.set_header("x-isthmus-routing-key", Value::String(key));
        (message.properties.durable, message.scheduling) = (true, None);
        message.clear_expiry();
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

/// Publishes `left`, and leaves in it what was not stored.
async fn publish(cx: &Context, queue: &Queue, left: &mut Vec<&Message>) -> Result<(), Failure> {
    let place = Place { vhost: cx.vhost.to_string(), user: None };
    let client = cx.client(&place).await?;
    ensure_queue(cx, &client, &cx.vhost, queue).await?;
    while !left.is_empty() {
        let (encoding, count) = first_run(cx, left.iter().copied());
        let alike = &left[..count];
        let exceptions = client.publish(batch_of(cx, encoding, alike)).await?;
        let refused: Vec<_> = exceptions.iter().map(|each| alike[each.record as usize]).collect();
        left.splice(..count, refused);
        if let Some(first) = exceptions.first() {
            return Err(explain(first.refusal, left[0], cx.user(&place)?.name(), &cx.vhost));
        }
    }
    Ok(())
}
