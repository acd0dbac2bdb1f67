//! Parks the messages that a bridge only suspects of being in a loop. They belong to the queue to which
//! a [redrive](super::redriven) returns them.

use std::sync::Arc;

use isthmus_broker::{Broker, Unrestricted};
use isthmus_model::internal::{ERROR_HEADER, parking_queue};
use isthmus_model::{CommandError, EnqueueOptions, Value};

use super::dead_letters::make_dead_letter;
use super::destination::{batch_of, first_run};
use super::redriven::return_queue;
use crate::backoff::Backoff;
use crate::context::Context;
use crate::definition::Definition;
use crate::end::Failure;
use crate::message::Message;
use crate::meter::{Part, State};
use crate::stored::Key;

/// What has become of the messages.
pub(crate) enum Outcome {
    Parked,
    /// A policy asks for discarding them.
    Unwanted,
    /// A member of the cluster is not upgraded yet, so they are still to be dead-lettered.
    Unsupported,
}

/// Parks `messages`, however long that takes.
pub(crate) async fn park(cx: &Context, messages: &mut [Message]) -> Outcome {
    let source = return_queue(&cx.shared.broker, &cx.key(), &cx.definition).await;
    let (mut parked, mut backoff) = (0, Backoff::default());
    loop {
        match try_park(cx, &source, messages, &mut parked).await {
            Ok(outcome) => {
                cx.meter.recover(Part::DeadLetters);
                return outcome;
            }
            Err(failure) => {
                let pause = backoff.pause(cx.env(), &failure, None);
                cx.meter.fail(Part::DeadLetters, &failure, pause);
                tokio::time::sleep(pause).await;
            }
        }
    }
}

/// Continues after the first `parked` messages.
async fn try_park(
    cx: &Context,
    source: &Arc<str>,
    messages: &mut [Message],
    parked: &mut usize,
) -> Result<Outcome, Failure> {
    let client = cx.shared.broker.client(Arc::clone(&cx.vhost), Box::new(Unrestricted)).await?;
    let queue = match client.open_parking(source).await {
        Ok(Some(queue)) => queue,
        Ok(None) => return Ok(Outcome::Unwanted),
        Err(CommandError::NeedsUpgrade(_)) => return Ok(Outcome::Unsupported),
        Err(error) => return Err(error.into()),
    };
    for message in messages.iter_mut() {
        if let Some(reason) = message.rejection.take() {
            make_dead_letter(cx, message, &reason, source, &queue);
            // Browsers and searches show the reason that the broker has added.
            let added = Arc::make_mut(message.annotations.get_or_insert_default());
            added.headers.0.push((ERROR_HEADER.to_owned(), Value::String(reason)));
        }
    }
    while *parked < messages.len() {
        let left: Vec<_> = messages[*parked..].iter().collect();
        let (encoding, count) = first_run(cx, left.iter().copied());
        let (batch, each) = (batch_of(cx, encoding, &left[..count]), EnqueueOptions::default());
        let results = client.enqueue(&queue, batch, vec![each; count]).await?;
        let stored = results.iter().take_while(|result| result.is_ok()).count();
        *parked += stored;
        if stored < count {
            return Err(Failure::new(State::Full, format!("queue '{queue}' is full")));
        }
    }
    Ok(Outcome::Parked)
}

/// The queue with the parked messages of a bridge and their number, if it exists.
pub(crate) async fn measure(
    broker: &Broker,
    key: &Key,
    definition: &Definition,
) -> Option<(String, u64)> {
    let name = parking_queue(&return_queue(broker, key, definition).await);
    let client = broker.client(Arc::clone(&key.vhost), Box::new(Unrestricted)).await.ok()?;
    let queue = client.describe_queue(&name).await.ok()?;
    Some((name.to_string(), queue.ready + queue.taken))
}
