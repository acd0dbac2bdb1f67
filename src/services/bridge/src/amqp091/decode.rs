//! Turns a server's frames into the events that a bridge handles.

use bytes::{Buf, Bytes, BytesMut};
use isthmus_amqp091::client::method::{self, MethodId};
use isthmus_amqp091::client::{self, ChannelDecoder, Incoming, Limits};
use isthmus_amqp091::codec::frame::{self, Frame, FrameError};
use isthmus_amqp091::codec::{Malformed, Reader, table};

use crate::end::Failure;

/// Above the negotiated frame size: a head cannot be split, so servers send a long one whole.
const PAYLOAD_BYTES_MAX: u32 = 16 << 20;

/// A delivered or returned message.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Content {
    /// The delivery's tag; `None` for a return.
    pub(crate) tag: Option<u64>,
    pub(crate) redelivered: bool,
    pub(crate) exchange: String,
    pub(crate) routing_key: String,
    pub(crate) head: Vec<u8>,
    pub(crate) body: Vec<u8>,
}

/// What a server says.
#[derive(Debug, PartialEq)]
pub(crate) enum Event {
    Content(Content),
    Confirm {
        tag: u64,
        multiple: bool,
        is_ack: bool,
    },
    Closed {
        method: MethodId,
        code: u16,
        text: String,
    },
    /// Why publishers are blocked; `None` when that is over.
    Blocked(Option<String>),
    /// Any other method, with the frame size of `connection.tune` or the message count of
    /// `queue.declare-ok`.
    Method(MethodId, u32),
}

pub(crate) struct Decoder {
    channel: ChannelDecoder,
    /// From `connection.start`.
    pub(crate) cluster_name: Option<String>,
    /// The major version, if the server is RabbitMQ.
    pub(crate) rabbitmq: Option<u32>,
    /// From the last `queue.declare-ok`.
    pub(crate) consumers: u32,
    /// From the last `basic.deliver`, once somebody has set it to `Some`.
    pub(crate) consumer_tag: Option<Vec<u8>>,
}

impl From<Malformed> for Failure {
    fn from(malformed: Malformed) -> Failure {
        Failure::temporary(format!("the server sent a {malformed}"))
    }
}

impl From<FrameError> for Failure {
    fn from(error: FrameError) -> Failure {
        Failure::refused(format!("the server does not speak AMQP 0-9-1: {error}"))
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The name in the arguments of `connection.start`, unless it is the one that all clusters of earlier
/// releases have.
fn cluster_name(arguments: &[u8]) -> Option<String> {
    let properties = client::server_properties(arguments).ok()?;
    let name = table::find(properties, "cluster_name").filter(|entry| entry.kind == b'S')?.value;
    (name != b"isthmus").then(|| text(name))
}

/// Compatible brokers, this one included, give RabbitMQ's name and version, but not its platform.
fn rabbitmq_version(arguments: &[u8]) -> Option<u32> {
    let properties = client::server_properties(arguments).ok()?;
    table::find(properties, "platform").filter(|entry| entry.value.starts_with(b"Erlang"))?;
    text(table::find(properties, "version")?.value).split('.').next()?.parse().ok()
}

impl Decoder {
    pub(crate) fn new(body_bytes_max: u64) -> Decoder {
        Decoder {
            channel: ChannelDecoder::new(body_bytes_max),
            cluster_name: None,
            rabbitmq: None,
            consumers: 0,
            consumer_tag: None,
        }
    }

    /// Takes the next event from `input`, if it is complete.
    pub(crate) fn next(&mut self, input: &mut BytesMut) -> Result<Option<Event>, Failure> {
        while let Some(frame) = frame::next(input, PAYLOAD_BYTES_MAX)? {
            let (event, len) = (self.frame(&frame)?, frame.wire_len());
            input.advance(len);
            if event.is_some() {
                return Ok(event);
            }
        }
        Ok(None)
    }

    fn frame(&mut self, frame: &Frame<'_>) -> Result<Option<Event>, Failure> {
        if let Some(tag) = self.consumer_tag.as_mut().filter(|_| frame.kind == frame::METHOD) {
            let r = &mut Reader::new(frame.payload);
            if (r.u16()?, r.u16()?) == method::DELIVER {
                r.short_string()?.clone_into(tag);
            }
        }
        // Copied, because a message that waits for the destination would pin the read buffer.
        let incoming = self.channel.decode(frame, Bytes::copy_from_slice)?;
        if let Some(size) = self.channel.skipping() {
            let text = format!("a message has {size} bytes; raise limits.message_bytes_max");
            return Err(Failure::refused(text));
        }
        Ok(match incoming {
            None => None,
            Some(Incoming::Method(method, arguments)) => Some(self.method(method, &arguments)?),
            Some(Incoming::Delivery(delivery)) => Some(Event::Content(Content {
                tag: (!delivery.is_returned).then_some(delivery.tag),
                redelivered: delivery.redelivered,
                exchange: text(&delivery.exchange),
                routing_key: text(&delivery.routing_key),
                head: delivery.head.into(),
                body: delivery.body.into(),
            })),
        })
    }

    fn method(&mut self, method: MethodId, arguments: &[u8]) -> Result<Event, Malformed> {
        let r = &mut Reader::new(arguments);
        Ok(match method {
            method::ACK | method::NACK => Event::Confirm {
                tag: r.u64()?,
                multiple: r.u8()? & 1 != 0,
                is_ack: method == method::ACK,
            },
            method::CLOSE | method::CHANNEL_CLOSE => {
                let (code, text) = client::close_reason(arguments)?;
                Event::Closed { method, code, text }
            }
            method::BLOCKED => Event::Blocked(Some(text(r.short_string()?))),
            method::UNBLOCKED => Event::Blocked(None),
            method::START => {
                self.cluster_name = cluster_name(arguments);
                self.rabbitmq = rabbitmq_version(arguments);
                Event::Method(method, 0)
            }
            method::TUNE => Event::Method(method, Limits::read(arguments)?.frame_max),
            method::DECLARE_OK => {
                let messages = r.short_string().and_then(|_name| r.u32())?;
                self.consumers = r.u32()?;
                Event::Method(method, messages)
            }
            _ => Event::Method(method, 0),
        })
    }
}
