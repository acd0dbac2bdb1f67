//! Decodes what an upstream sends.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use isthmus_amqp091::codec::frame::{self, Frame};
use isthmus_amqp091::codec::publish::read_header;
use isthmus_amqp091::codec::{Malformed, Reader};
use isthmus_bridge::Failure;
use isthmus_bridge::remote::method::{self, MethodId};

/// Above the negotiated frame size: a head cannot be split, so servers send a long one whole.
const PAYLOAD_BYTES_MAX: u32 = 17 << 20;

/// A delivered message.
#[derive(Debug, Default)]
pub(crate) struct Delivery {
    pub(crate) tag: u64,
    pub(crate) redelivered: bool,
    pub(crate) exchange: Bytes,
    pub(crate) routing_key: Bytes,
    pub(crate) head: Bytes,
    pub(crate) body: Bytes,
    /// The size of a body that is above the limit, and was skipped.
    pub(crate) skipped_bytes: Option<u64>,
}

impl Delivery {
    /// Roughly the memory that it holds.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Delivery>() + self.head.len() + self.body.len()
    }
}

/// What an upstream says on one channel.
#[derive(Debug)]
pub(crate) enum Said {
    Delivery(Delivery),
    /// Any other method, with its arguments.
    Method(MethodId, Bytes),
}

/// A message whose frames are still arriving.
#[derive(Default)]
struct Partial {
    delivery: Delivery,
    /// The bytes of the body that are missing; `None` before the header.
    missing: Option<u64>,
    /// The body so far, if it has several frames.
    parts: Vec<u8>,
}

/// See the module's documentation.
pub(crate) struct Decoder {
    body_bytes_max: u64,
    partial: BTreeMap<u16, Partial>,
}

fn foreign(error: impl std::fmt::Display) -> Failure {
    Failure::refused(format!("the server does not speak AMQP 0-9-1: {error}"))
}

impl Decoder {
    pub(crate) fn new(body_bytes_max: u64) -> Decoder {
        Decoder { body_bytes_max, partial: BTreeMap::new() }
    }

    /// Takes the complete frames out of `input`, and passes on what they say, with its channel.
    pub(crate) fn decode(
        &mut self,
        input: &mut BytesMut,
        mut hear: impl FnMut(u16, Said),
    ) -> Result<(), Failure> {
        let mut len = 0;
        while let Some(frame) = frame::next(&input[len..], PAYLOAD_BYTES_MAX).map_err(foreign)? {
            len += frame.wire_len();
        }
        // Messages refer to this buffer until they are stored.
        let (chunk, mut at) = (input.split_to(len).freeze(), 0);
        while let Some(frame) = frame::next(&chunk[at..], PAYLOAD_BYTES_MAX).map_err(foreign)? {
            at += frame.wire_len();
            if let Some(said) = self.frame(&chunk, &frame)? {
                hear(frame.channel, said);
            }
        }
        Ok(())
    }

    fn frame(&mut self, chunk: &Bytes, frame: &Frame<'_>) -> Result<Option<Said>, Malformed> {
        let out_of_order = Malformed("sequence of frames");
        match frame.kind {
            frame::HEARTBEAT => return Ok(None),
            frame::METHOD => return self.method(chunk, frame),
            _ => {}
        }
        let Some(partial) = self.partial.get_mut(&frame.channel) else { return Err(out_of_order) };
        let len = frame.payload.len() as u64;
        match (frame.kind, partial.missing) {
            (frame::HEADER, None) => {
                let header = read_header(frame.payload)?;
                partial.delivery.head = chunk.slice_ref(header.head);
                partial.missing = Some(header.body_size);
                partial.delivery.skipped_bytes =
                    Some(header.body_size).filter(|bytes| *bytes > self.body_bytes_max);
            }
            (frame::BODY, Some(missing)) if len <= missing => {
                partial.missing = Some(missing - len);
                if len == missing && partial.parts.is_empty() {
                    partial.delivery.body = chunk.slice_ref(frame.payload);
                } else if partial.delivery.skipped_bytes.is_none() {
                    partial.parts.extend_from_slice(frame.payload);
                }
            }
            _ => return Err(out_of_order),
        }
        if partial.missing != Some(0) {
            return Ok(None);
        }
        let whole = self.partial.remove(&frame.channel);
        Ok(whole.map(|Partial { mut delivery, parts, .. }| {
            if !parts.is_empty() {
                delivery.body = parts.into();
            }
            Said::Delivery(delivery)
        }))
    }

    fn method(&mut self, chunk: &Bytes, frame: &Frame<'_>) -> Result<Option<Said>, Malformed> {
        let r = &mut Reader::new(frame.payload);
        let method = (r.u16()?, r.u16()?);
        if method != method::DELIVER {
            self.partial.remove(&frame.channel);
            return Ok(Some(Said::Method(method, chunk.slice_ref(r.rest()))));
        }
        let _consumer = r.short_string()?;
        let delivery = Delivery {
            tag: r.u64()?,
            redelivered: r.u8()? & 1 != 0,
            exchange: chunk.slice_ref(r.short_string()?),
            routing_key: chunk.slice_ref(r.short_string()?),
            ..Delivery::default()
        };
        match self.partial.insert(frame.channel, Partial { delivery, ..Partial::default() }) {
            None => Ok(None),
            Some(_) => Err(Malformed("sequence of frames")),
        }
    }
}

/// The reply code and the failure in the arguments of `connection.close` or `channel.close`.
pub(crate) fn closed(arguments: &[u8]) -> (u16, Failure) {
    let mut r = Reader::new(arguments);
    let code = r.u16().unwrap_or_default();
    let text = format!("{code} {}", String::from_utf8_lossy(r.short_string().unwrap_or_default()));
    let is_refusal = matches!(code, 402 | 403 | 405 | 406 | 503 | 530 | 540);
    (code, if is_refusal { Failure::refused(text) } else { Failure::temporary(text) })
}
