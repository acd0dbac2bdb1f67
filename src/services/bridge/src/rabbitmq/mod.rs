//! Sources for moves from RabbitMQ, which converts each message to its consumer's protocol and loses
//! something in either direction.

pub(crate) mod audience;
pub(crate) mod deliveries;
pub(crate) mod forms;
mod offsets;
pub(crate) mod pair;
mod queue;
mod readers;
pub(crate) mod round_trip;
mod stream;

use std::sync::Arc;

use isthmus_model::Properties;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use self::audience::Audience;
use self::forms::Origin;
pub(crate) use self::queue::DELIVERY_LIMIT_MIN;
use crate::amqp091::connection::Connection;
use crate::context::Context;
use crate::definition::migration::{Published, Reading};
use crate::definition::{Consuming, Input, Uri, stream_argument};
use crate::end::{Cause, Failure, Source};
use crate::expiry::Expiry;
use crate::message::Message;

/// That of RabbitMQ 4's quorum queues.
pub(crate) const DEFAULT_DELIVERY_LIMIT: u64 = 20;

/// The way forward for messages that cannot be read in both versions of AMQP.
const NAME_THE_PROTOCOL: &str = "repeat the command with --option migration-protocol=amqp091 or amqp10, \
    whichever its publishers use; if they use both, consume these messages at RabbitMQ first";

/// Whether a quorum queue with this `delayed-retry-type` holds back the messages that a move returns.
pub(crate) fn delays_returns(retry_type: Option<&str>) -> bool {
    matches!(retry_type, Some("all" | "returned"))
}

/// Why such a queue is refused.
pub(crate) fn delayed_returns_problem() -> String {
    format!(
        "its delayed retries prevent reading each message in both versions of AMQP; \
         {NAME_THE_PROTOCOL}"
    )
}

/// Whether RabbitMQ's channel or session has crashed, as it does when it cannot convert a message.
pub(crate) fn is_crash(failure: &Failure) -> bool {
    failure.text.contains("amqp:internal-error") || &*failure.text == "541 INTERNAL_ERROR"
}

/// Attributes such a crash to the next message.
pub(crate) fn explain_crash(failure: Failure) -> Failure {
    if !is_crash(&failure) {
        return failure;
    }
    let text = format!(
        "RabbitMQ reports an internal error, probably because it cannot convert a message between \
         AMQP 0-9-1 and 1.0 (see its log); {NAME_THE_PROTOCOL}"
    );
    Failure::temporary(text).caused_by(Cause::Message)
}

/// How the bridge reads, if it is a move from RabbitMQ.
pub(crate) fn reading(cx: &Context) -> Option<&Reading> {
    cx.definition.migration.as_ref()?.reading.as_ref()
}

/// The AMQP 1.0 address of a queue.
pub(crate) fn address(queue: &str) -> String {
    format!("/queues/{}", utf8_percent_encode(queue, NON_ALPHANUMERIC))
}

impl Reading {
    /// Whether AMQP 0-9-1 is not enough. RabbitMQ 3 keeps all messages of queues in that form.
    pub(crate) fn needs_more_than(&self, connection: &Connection) -> bool {
        self.stream_port.is_some()
            || match self.published {
                Published::Auto => connection.rabbitmq() >= Some(4),
                Published::Amqp091 => false,
                Published::Amqp10 => true,
            }
    }

    /// Whether AMQP 0-9-1 is enough anyway: the consumers here get what RabbitMQ would give them.
    pub(crate) async fn may_read_once(&self, cx: &Context, from: &Consuming) -> bool {
        let has_crashed = cx.meter.deliveries.lock().has_failed_to_convert;
        self.published == Published::Auto
            && !has_crashed
            && self.stream_port.is_none()
            && stream_argument(&from.arguments).is_none()
            && Audience::of(cx).await == Audience::Amqp091
    }

    /// Gives a stream's message the form in which it was published; RabbitMQ stores all as AMQP 1.0.
    pub(crate) fn restore_entry(&self, message: &mut Message) {
        if self.published != Published::Amqp10 && forms::origin(message) == Origin::Either {
            forms::convert_to_amqp091(message);
        }
        // It is recognised by its offset, so it needs no marker.
        (message.redelivered, message.may_be_unflagged) = (false, true);
        (message.keeps_head, message.expiry) = (message.rejection.is_none(), Expiry::default());
    }
}

/// Opens the source of a move whose queue `connection` has found, with so many messages.
pub(crate) async fn open(
    cx: &Arc<Context>,
    reading: &Reading,
    (uris, from): (&[Uri], &Consuming),
    connection: Connection,
    backlog: u32,
) -> Result<Box<dyn Source>, Failure> {
    if let Some(port) = reading.stream_port {
        connection.close().await?;
        let mut uris = uris.to_vec();
        uris.iter_mut().for_each(|uri| uri.port = port);
        return stream::open(cx, reading, uris, from).await;
    }
    // A test starts neither.
    if stream_argument(&from.arguments).is_some() && !cx.is_test {
        connection.close().await?;
        return crate::amqp10::source::open_moved_stream(cx, uris, from).await;
    }
    queue::open(cx, reading, (uris, from), connection, backlog).await
}

/// The properties of the first message of the source queue. It stays there, and counts as redelivered.
pub(crate) async fn first_properties(cx: &Context) -> Result<Option<Properties>, Failure> {
    let Input::Amqp091(uris, from) = &cx.definition.input else { return Ok(None) };
    let mut connection = Connection::open(cx, uris).await?;
    let count = connection.ensure_queue(&from.queue, true).await?.min(1);
    let first = readers::fetch(&mut connection, &from.queue.name, count as u16).await?.pop();
    connection.close().await?;
    Ok(first.map(|it| isthmus_amqp091::convert::to_neutral(&it.head)))
}
