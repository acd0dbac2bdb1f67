//! Decodes what a server sends.

use bytes::{Buf, BytesMut};
use isthmus_amqp091::codec::frame::{self, Frame};
use isthmus_amqp091::codec::publish::read_header;
use isthmus_amqp091::codec::{Malformed, Reader, table};

use super::method::{self, MethodId};
use crate::end::Failure;

/// Above the negotiated frame size: a head cannot be split, so servers send a long one whole.
const PAYLOAD_BYTES_MAX: u32 = 16 << 20;

/// A delivered or returned message.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Content {
    /// The delivery's tag; `None` for a return.
    pub(super) tag: Option<u64>,
    pub(super) redelivered: bool,
    pub(super) exchange: String,
    pub(super) routing_key: String,
    pub(super) head: Vec<u8>,
    pub(super) body: Vec<u8>,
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

/// See the module's documentation.
pub(crate) struct Decoder {
    body_bytes_max: u64,
    /// An incomplete message, and its body's size once that is known.
    partial: Option<(Content, Option<u64>)>,
    /// From `connection.start`.
    pub(super) cluster_name: Option<String>,
    /// From the last `queue.declare-ok`.
    pub(super) consumers: u32,
}

impl From<Malformed> for Failure {
    fn from(malformed: Malformed) -> Failure {
        Failure::temporary(format!("the server sent a {malformed}"))
    }
}

fn name(reader: &mut Reader<'_>) -> Result<String, Malformed> {
    Ok(String::from_utf8_lossy(reader.short_string()?).into_owned())
}

/// The name in the arguments of `connection.start`, unless it is the one that all clusters of earlier
/// releases have.
fn cluster_name(reader: &mut Reader<'_>) -> Option<String> {
    let properties = reader.u16().and_then(|_version| reader.long_string()).ok()?;
    let name = table::find(properties, "cluster_name").filter(|entry| entry.kind == b'S')?.value;
    (name != b"isthmus").then(|| String::from_utf8_lossy(name).into_owned())
}

impl Decoder {
    pub(crate) fn new(body_bytes_max: u64) -> Decoder {
        Decoder { body_bytes_max, partial: None, cluster_name: None, consumers: 0 }
    }

    /// Takes the next event from `input`, if it is complete.
    pub(crate) fn next(&mut self, input: &mut BytesMut) -> Result<Option<Event>, Failure> {
        let foreign =
            |error| Failure::refused(format!("the server does not speak AMQP 0-9-1: {error}"));
        while let Some(frame) = frame::next(input, PAYLOAD_BYTES_MAX).map_err(foreign)? {
            let (event, len) = (self.frame(&frame)?, frame.wire_len());
            input.advance(len);
            if event.is_some() {
                return Ok(event);
            }
        }
        Ok(None)
    }

    fn frame(&mut self, frame: &Frame<'_>) -> Result<Option<Event>, Failure> {
        match (frame.kind, &mut self.partial) {
            (frame::HEARTBEAT, _) => {}
            (frame::METHOD, _) => return Ok(self.method(frame.payload)?),
            (frame::HEADER, Some((content, size @ None))) => {
                let header = read_header(frame.payload)?;
                if header.body_size > self.body_bytes_max {
                    let size = header.body_size;
                    return Err(Failure::refused(format!(
                        "a message has {size} bytes; raise limits.message_bytes_max"
                    )));
                }
                (content.head, *size) = (header.head.to_vec(), Some(header.body_size));
            }
            (frame::BODY, Some((content, Some(size))))
                if (content.body.len() + frame.payload.len()) as u64 <= *size =>
            {
                content.body.extend_from_slice(frame.payload);
            }
            _ => return Err(Malformed("sequence of frames").into()),
        }
        let whole =
            self.partial.take_if(|(content, size)| *size == Some(content.body.len() as u64));
        Ok(whole.map(|(content, _)| Event::Content(content)))
    }

    fn method(&mut self, payload: &[u8]) -> Result<Option<Event>, Malformed> {
        let r = &mut Reader::new(payload);
        let method = (r.u16()?, r.u16()?);
        Ok(Some(match method {
            method::DELIVER | method::RETURN => {
                let mut content = Content::default();
                if method == method::DELIVER {
                    let _consumer = r.short_string()?;
                    (content.tag, content.redelivered) = (Some(r.u64()?), r.u8()? & 1 != 0);
                } else {
                    let _reply = (r.u16()?, r.short_string()?);
                }
                (content.exchange, content.routing_key) = (name(r)?, name(r)?);
                let interrupted = self.partial.replace((content, None));
                return interrupted.map_or(Ok(None), |_| Err(Malformed("sequence of frames")));
            }
            method::ACK | method::NACK => Event::Confirm {
                tag: r.u64()?,
                multiple: r.u8()? & 1 != 0,
                is_ack: method == method::ACK,
            },
            method::CLOSE | method::CHANNEL_CLOSE => {
                Event::Closed { method, code: r.u16()?, text: name(r)? }
            }
            method::BLOCKED => Event::Blocked(Some(name(r)?)),
            method::UNBLOCKED => Event::Blocked(None),
            method::START => {
                self.cluster_name = cluster_name(r);
                Event::Method(method, 0)
            }
            method::TUNE => Event::Method(method, r.u16().and_then(|_channels| r.u32())?),
            method::DECLARE_OK => {
                let messages = r.short_string().and_then(|_name| r.u32())?;
                self.consumers = r.u32()?;
                Event::Method(method, messages)
            }
            _ => Event::Method(method, 0),
        }))
    }
}
