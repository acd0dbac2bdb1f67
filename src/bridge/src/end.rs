//! The two ends of a bridge, as each protocol implements them.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_model::CommandError;

use crate::context::Context;
use crate::definition::{Input, Output};
use crate::message::{Id, Message, Receipt};
use crate::meter::State;
use crate::{amqp10, amqp091, aws, local, mqtt};

/// Characters of an error that are kept: the other side chooses some of them.
const TEXT_MAX: usize = 500;

/// Work of an end.
pub(crate) type Work<'a, T = ()> = BoxFuture<'a, Result<T, Failure>>;

/// What a failure to send is put down to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The destination: any other message would have failed too.
    Outage,
    /// The destination or a message. Isolation finds out which.
    Unknown,
    /// Probably the message, which has something that the destination is allowed to refuse.
    Message,
}

/// Why something cannot be done now. The bridge tries again after every failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// The state that operators see meanwhile.
    pub(crate) state: State,
    /// For operators. It must not hold a secret.
    pub(crate) text: Arc<str>,
    pub(crate) cause: Cause,
}

impl Failure {
    pub(crate) fn new(state: State, text: impl AsRef<str>) -> Failure {
        let printable = text.as_ref().chars().map(|c| if c.is_control() { ' ' } else { c });
        Failure {
            state,
            cause: Cause::Unknown,
            text: printable.take(TEXT_MAX).collect::<String>().into(),
        }
    }

    /// A failure that may pass by itself.
    pub(crate) fn passing(text: impl AsRef<str>) -> Failure {
        Failure::new(State::Retrying, text)
    }

    /// A failure that an operator must mend.
    pub(crate) fn refused(text: impl AsRef<str>) -> Failure {
        Failure::new(State::Refused, text)
    }

    pub(crate) fn caused_by(self, cause: Cause) -> Failure {
        Failure { cause, ..self }
    }

    /// Whether it says nothing about the messages that were sent.
    pub(crate) fn is_outage(&self) -> bool {
        self.cause == Cause::Outage || !matches!(self.state, State::Retrying | State::Refused)
    }

    /// Says at which end it happened.
    pub(crate) fn at(&self, end: &str) -> Failure {
        Failure::new(self.state, format!("{end}: {}", self.text)).caused_by(self.cause)
    }

    /// No queue is bound for `message`.
    pub(crate) fn unroutable(message: &Message) -> Failure {
        let Message { exchange, routing_key, .. } = message;
        let text = match exchange.as_str() {
            "" => format!("there is no queue '{routing_key}'"),
            _ => format!("exchange '{exchange}' routes key '{routing_key}' to no queue"),
        };
        Failure::new(State::Unroutable, text)
    }
}

impl From<CommandError> for Failure {
    fn from(error: CommandError) -> Failure {
        match error {
            _ if error.is_temporary() => {
                Failure::passing(error.to_string()).caused_by(Cause::Outage)
            }
            CommandError::Limit(_) => Failure::passing(error.to_string()),
            _ => Failure::refused(error.to_string()),
        }
    }
}

impl From<isthmus_outbound::Error> for Failure {
    fn from(error: isthmus_outbound::Error) -> Failure {
        use isthmus_outbound::Error::{Forbidden, Invalid};
        match error {
            Forbidden(text) | Invalid(text) => Failure::refused(text),
            other => Failure::passing(other.to_string()),
        }
    }
}

/// News from a source.
pub(crate) enum Received {
    /// At least one message.
    Messages(Vec<Message>),
    /// The source has processed the settlements of these messages, so they will not come again.
    Confirmed(Vec<Id>),
}

/// How many unsettled messages a source asks its server for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Window {
    /// The prefetch count.
    Full,
    Reduced(u16),
}

impl Window {
    pub(crate) fn size(self, prefetch: u16) -> u16 {
        match self {
            Window::Full => prefetch,
            Window::Reduced(size) => size.min(prefetch),
        }
    }
}

/// Where messages come from. After a failure it is closed and opened again; what was not accepted
/// must then be delivered again.
pub(crate) trait Source: Send {
    /// Asks for deliveries. Called once, when the destination has answered.
    fn start(&mut self) -> Work<'_>;

    /// Limits further deliveries, for servers that count them against a delivery limit. Called before
    /// `start` and before each `next`.
    fn set_window(&mut self, _window: Window) {}

    /// Waits for news, with at most `room` messages. Also called with no room and before `start`, so
    /// that the connection stays alive. Must be cancel safe.
    fn next(&mut self, room: usize) -> Work<'_, Received>;

    /// Settles messages, in any order. Their ids must come back as [`Received::Confirmed`].
    fn accept(&mut self, receipts: &[Receipt]);

    /// Returns expired messages to their queue, which expires them by its own rules. False if this
    /// source cannot do that.
    fn return_expired(&mut self, _receipts: &[Receipt]) -> bool {
        false
    }

    /// Called every second for upkeep; must not wait for the network. Returns how many messages
    /// wait at the source, if that is known.
    fn tick(&mut self) -> Work<'_, Option<u64>>;

    /// For a source whose count is only an estimate: whether its last request found no message.
    fn was_found_empty(&self) -> Option<bool> {
        None
    }

    /// Sends outstanding settlements and gives the other messages back.
    fn close(self: Box<Self>) -> Work<'static>;
}

/// What a destination made of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It was not sent, and goes into the next batch.
    Unsent,
    /// It was sent, and no answer came.
    InDoubt,
    /// It is stored there.
    Accepted,
    /// It was stored there before.
    Known,
    /// It is refused for now.
    Retry(Failure),
    /// It, or another message of its batch, will never be accepted. Each is sent again alone.
    Suspect,
    /// It will never be accepted, for this reason.
    Rejected(String),
}

impl Verdict {
    /// The destination will never accept one of the messages in doubt, and has not said which.
    pub(crate) fn blame(verdicts: &mut [Verdict], failure: &Failure) {
        let is_alone = verdicts.len() == 1;
        for verdict in verdicts.iter_mut().filter(|verdict| **verdict == Verdict::InDoubt) {
            *verdict = if is_alone {
                Verdict::Rejected(failure.text.to_string())
            } else {
                Verdict::Suspect
            };
        }
    }
}

/// Where messages go. After a failure it is dropped and opened again.
pub(crate) trait Destination: Send {
    /// Sends a batch in order and waits for the answers. `verdicts` has one for each message and
    /// begins as all [`Verdict::Unsent`]. They count after a failure too.
    fn send<'a>(&'a mut self, batch: &'a [Message], verdicts: &'a mut [Verdict]) -> Work<'a>;

    /// Keeps the connection alive between batches, and returns when it fails. Must be cancel safe.
    fn idle(&mut self) -> Work<'_> {
        Box::pin(std::future::pending())
    }

    /// Another handle, if several batches may be under way at once.
    fn share(&self) -> Option<Box<dyn Destination>> {
        None
    }

    /// The source will not deliver these messages again.
    fn forget(&mut self, _ids: &[Id]) {}

    /// Says goodbye.
    fn close(self: Box<Self>) -> Work<'static> {
        Box::pin(async { Ok(()) })
    }
}

/// Opens the source of a bridge.
pub(crate) async fn open_source(cx: &Arc<Context>) -> Result<Box<dyn Source>, Failure> {
    within_time(match &cx.definition.input {
        Input::Local(place, queue) => Box::pin(local::source::open(cx, place, queue)),
        Input::Amqp091(uris, queue) => Box::pin(amqp091::source::open(cx, uris, queue)),
        Input::Amqp10(uris, address) => Box::pin(amqp10::source::open(cx, uris, address)),
        Input::Mqtt(server, topics) => Box::pin(mqtt::source::open(cx, server, topics)),
        Input::Sqs(service, how) => Box::pin(aws::source::open(cx, service, how)),
    })
    .await
}

/// Opens the destination of a bridge.
pub(crate) async fn open_destination(cx: &Arc<Context>) -> Result<Box<dyn Destination>, Failure> {
    within_time(match &cx.definition.output {
        Output::Local(place, queue) => {
            Box::pin(local::destination::open(cx, place, queue.as_ref()))
        }
        Output::Amqp091(uris, queue) => {
            Box::pin(amqp091::destination::open(cx, uris, queue.as_ref()))
        }
        Output::Amqp10(uris, address) => Box::pin(amqp10::destination::open(cx, uris, address)),
        Output::Mqtt(server) => Box::pin(mqtt::destination::open(cx, server)),
        Output::Aws(service, how) => Box::pin(aws::destination::open(cx, service, how)),
    })
    .await
}

/// Removes what a bridge has made at its source for itself. If the bridge goes on with the source
/// `next`, it only ends the subscriptions that are no longer wanted.
pub(crate) async fn retire_source(cx: &Arc<Context>, next: Option<&Input>) -> Result<(), Failure> {
    let input = &cx.definition.input;
    if next.is_some_and(|next| next.binding().is_some() && next.binding() == input.binding()) {
        return Ok(());
    }
    within_time(match input {
        Input::Local(place, queue) => {
            Box::pin(local::source::retire(cx, place, queue, next.is_none()))
        }
        Input::Amqp091(uris, queue) => {
            Box::pin(amqp091::source::retire(cx, uris, queue, next.is_none()))
        }
        Input::Mqtt(server, topics) => Box::pin(mqtt::source::retire(cx, server, topics, next)),
        // Attaching to another topic replaces the subscription.
        Input::Amqp10(uris, address) if input.subscribes() && next.is_none() => {
            Box::pin(amqp10::source::retire(cx, uris, address))
        }
        _ => return Ok(()),
    })
    .await
}

async fn within_time<T>(work: Work<'_, T>) -> Result<T, Failure> {
    let done = tokio::time::timeout(std::time::Duration::from_secs(60), work).await;
    done.unwrap_or_else(|_| Err(Failure::passing("no answer within 60 s")))
}
