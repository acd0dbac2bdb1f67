//! The client side of a connection, without I/O: the login, and decoding what a server sends.
//!
//! A client sends the protocol header, responds to `connection.start` with [`Login::write`] and to
//! `connection.tune` with [`write_open`], and waits for `connection.open-ok`.

pub mod method;

use bytes::Bytes;
use isthmus_model::{Table, Value};

use self::method::Argument::{Bits, Fields, Long, Name, Short, Text};
use self::method::MethodId;
use crate::codec::frame::{self, Frame};
use crate::codec::publish::read_header;
use crate::codec::{Malformed, Reader};

/// A heartbeat frame.
pub const HEARTBEAT: [u8; 8] = [frame::HEARTBEAT, 0, 0, 0, 0, 0, 0, frame::END];

/// The error for a frame that is not allowed at this point.
pub const OUT_OF_ORDER: Malformed = Malformed("sequence of frames");

const FRAME_BYTES_MAX: u32 = 128 << 10;

/// The encoded table of server properties in the arguments of `connection.start`.
pub fn server_properties(arguments: &[u8]) -> Result<&[u8], Malformed> {
    let mut reader = Reader::new(arguments);
    let _version = reader.u16()?;
    reader.long_string()
}

/// The client's properties and credentials.
pub struct Login<'a> {
    /// The client software.
    pub product: &'a str,
    /// The name that the server's operators see.
    pub connection_name: &'a str,
    /// The protocol extensions that the client supports.
    pub capabilities: &'a [&'a str],
    /// The SASL mechanism.
    pub mechanism: &'a str,
    /// The SASL response.
    pub response: &'a str,
}

impl Login<'_> {
    /// Appends `connection.start-ok`.
    pub fn write(&self, out: &mut Vec<u8>) {
        let capabilities =
            self.capabilities.iter().map(|&name| (name.to_owned(), Value::Bool(true)));
        let properties = Table(vec![
            ("product".to_owned(), Value::String(self.product.to_owned())),
            ("connection_name".to_owned(), Value::String(self.connection_name.to_owned())),
            ("capabilities".to_owned(), Value::Map(Table(capabilities.collect()))),
        ]);
        let arguments =
            [Fields(&properties), Name(self.mechanism), Text(self.response), Name("en_US")];
        method::write(out, method::START_OK, &arguments);
    }
}

/// The limits of a connection; 0 is unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The highest channel number.
    pub channels_max: u16,
    /// The largest frame in bytes.
    pub frame_max: u32,
}

impl Limits {
    /// The server's offer in the arguments of `connection.tune`.
    pub fn read(arguments: &[u8]) -> Result<Limits, Malformed> {
        let mut reader = Reader::new(arguments);
        Ok(Limits { channels_max: reader.u16()?, frame_max: reader.u32()? })
    }

    /// What a client that needs at most `channels_max` channels accepts of this offer.
    #[must_use]
    pub fn negotiate(self, channels_max: u16) -> Limits {
        Limits {
            channels_max: match self.channels_max {
                0 => channels_max,
                offered => offered.min(channels_max),
            },
            frame_max: match self.frame_max {
                0 => FRAME_BYTES_MAX,
                offered => offered.clamp(frame::MIN_MAX_BYTES, FRAME_BYTES_MAX),
            },
        }
    }
}

/// Appends `connection.tune-ok` and `connection.open`.
pub fn write_open(out: &mut Vec<u8>, limits: Limits, heartbeat_s: u16, vhost: &str) {
    let Limits { channels_max, frame_max } = limits;
    method::write(
        out,
        method::TUNE_OK,
        &[Short(channels_max), Long(frame_max), Short(heartbeat_s)],
    );
    method::write(out, method::OPEN, &[Name(vhost), Name(""), Bits(0)]);
}

/// The reply code and text in the arguments of `connection.close` or `channel.close`.
pub fn close_reason(arguments: &[u8]) -> Result<(u16, String), Malformed> {
    let mut reader = Reader::new(arguments);
    Ok((reader.u16()?, String::from_utf8_lossy(reader.short_string()?).into_owned()))
}

/// A delivered or returned message.
#[derive(Debug, Default)]
pub struct Delivery {
    /// Whether it came with `basic.return`, and so has no tag.
    pub is_returned: bool,
    /// The delivery tag.
    pub tag: u64,
    /// Whether it may have been delivered before.
    pub redelivered: bool,
    /// The exchange that it was published to.
    pub exchange: Bytes,
    /// The key that it was published with.
    pub routing_key: Bytes,
    /// The encoded properties.
    pub head: Bytes,
    /// Incomplete if `skipped_bytes` is set.
    pub body: Bytes,
    /// The size of a body that is above the limit, and was skipped.
    pub skipped_bytes: Option<u64>,
}

impl Delivery {
    /// Roughly the memory that it holds.
    pub fn bytes(&self) -> usize {
        size_of::<Delivery>() + self.head.len() + self.body.len()
    }
}

/// What a server sends on one channel.
#[derive(Debug)]
pub enum Incoming {
    /// A complete message.
    Delivery(Delivery),
    /// Any other method, with its arguments.
    Method(MethodId, Bytes),
}

/// A message whose frames are still arriving.
struct Partial {
    delivery: Delivery,
    /// The bytes of the body that are missing; `None` before the header.
    missing: Option<u64>,
    /// The body so far, if it has several frames.
    parts: Vec<u8>,
}

/// Assembles the frames of one channel. Those of the connection may be mixed in.
pub struct ChannelDecoder {
    body_bytes_max: u64,
    partial: Option<Partial>,
}

impl ChannelDecoder {
    /// Bodies above `body_bytes_max` are skipped.
    pub fn new(body_bytes_max: u64) -> ChannelDecoder {
        ChannelDecoder { body_bytes_max, partial: None }
    }

    /// The size of the body that is being skipped, from its header frame on.
    pub fn skipping(&self) -> Option<u64> {
        self.partial.as_ref()?.delivery.skipped_bytes
    }

    /// Returns what `frame` completes. `keep` copies a part of the frame, or shares its buffer.
    pub fn decode(
        &mut self,
        frame: &Frame<'_>,
        keep: impl Fn(&[u8]) -> Bytes,
    ) -> Result<Option<Incoming>, Malformed> {
        let partial = match frame.kind {
            frame::HEARTBEAT => return Ok(None),
            frame::METHOD => return self.method(frame.payload, keep),
            _ => self.partial.as_mut().ok_or(OUT_OF_ORDER)?,
        };
        let len = frame.payload.len() as u64;
        match (frame.kind, partial.missing) {
            (frame::HEADER, None) => {
                let header = read_header(frame.payload)?;
                partial.delivery.head = keep(header.head);
                partial.missing = Some(header.body_size);
                partial.delivery.skipped_bytes =
                    Some(header.body_size).filter(|bytes| *bytes > self.body_bytes_max);
            }
            (frame::BODY, Some(missing)) if len <= missing => {
                partial.missing = Some(missing - len);
                if len == missing && partial.parts.is_empty() {
                    partial.delivery.body = keep(frame.payload);
                } else if partial.delivery.skipped_bytes.is_none() {
                    partial.parts.extend_from_slice(frame.payload);
                }
            }
            _ => return Err(OUT_OF_ORDER),
        }
        let complete = self.partial.take_if(|partial| partial.missing == Some(0));
        Ok(complete.map(|Partial { mut delivery, parts, .. }| {
            if !parts.is_empty() {
                delivery.body = parts.into();
            }
            Incoming::Delivery(delivery)
        }))
    }

    fn method(
        &mut self,
        payload: &[u8],
        keep: impl Fn(&[u8]) -> Bytes,
    ) -> Result<Option<Incoming>, Malformed> {
        let (mut reader, mut delivery) = (Reader::new(payload), Delivery::default());
        match (reader.u16()?, reader.u16()?) {
            method::DELIVER => {
                let _consumer = reader.short_string()?;
                (delivery.tag, delivery.redelivered) = (reader.u64()?, reader.u8()? & 1 != 0);
            }
            method::RETURN => {
                let _reply = (reader.u16()?, reader.short_string()?);
                delivery.is_returned = true;
            }
            other => return Ok(Some(Incoming::Method(other, keep(reader.rest())))),
        }
        delivery.exchange = keep(reader.short_string()?);
        delivery.routing_key = keep(reader.short_string()?);
        match self.partial.replace(Partial { delivery, missing: None, parts: Vec::new() }) {
            None => Ok(None),
            Some(_) => Err(OUT_OF_ORDER),
        }
    }
}
