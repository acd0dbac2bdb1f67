//! Turns a server's frames into methods and messages.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes, BytesMut};

use super::method::{self, MethodId};
use crate::codec::frame::{self, Frame, FrameError};
use crate::codec::publish::read_header;
use crate::codec::{Malformed, Reader};

/// The error for a frame that is not allowed at this point.
pub const OUT_OF_ORDER: Malformed = Malformed("sequence of frames");

/// Above the negotiated frame size: a head cannot be split, so servers send a long one whole.
const PAYLOAD_BYTES_MAX: u32 = 17 << 20;

/// A delivered or returned message.
#[derive(Debug, Default, PartialEq)]
pub struct Delivery {
    /// Whether it came with `basic.return`, and so has the tag 0.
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
    /// Empty if `skipped_bytes` is set.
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

/// What a server sends.
#[derive(Debug, PartialEq)]
pub enum Incoming {
    /// A complete message.
    Delivery(Delivery),
    /// `basic.ack` or `basic.nack`.
    Confirm {
        /// The number of a publish.
        tag: u64,
        /// Whether it also applies to all earlier ones.
        multiple: bool,
        /// Whether the server has accepted them.
        is_ack: bool,
    },
    /// `connection.close` or `channel.close`, with its reply code and text.
    Closed(MethodId, u16, String),
    /// Why publishers are blocked; `None` when that is over.
    Blocked(Option<String>),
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

/// Assembles the frames of a connection.
pub struct Decoder {
    channels_max: u16,
    body_bytes_max: u64,
    shares_input: bool,
    /// By channel.
    partial: BTreeMap<u16, Partial>,
    consumer_tag: Vec<u8>,
}

impl Decoder {
    /// Bodies above `body_bytes_max` are skipped. Messages are copied, so that one that is kept for
    /// long does not pin the read buffer.
    pub fn new(channels_max: u16, body_bytes_max: u64) -> Decoder {
        let (partial, consumer_tag) = Default::default();
        Decoder { channels_max, body_bytes_max, shares_input: false, partial, consumer_tag }
    }

    /// Lets messages refer to the read buffer instead.
    #[must_use]
    pub fn sharing_input(self) -> Decoder {
        Decoder { shares_input: true, ..self }
    }

    /// The highest channel number that it accepts.
    pub fn channels_max(&self) -> u16 {
        self.channels_max
    }

    /// The size of the body that is being skipped on `channel`, from its header frame on.
    pub fn skipping(&self, channel: u16) -> Option<u64> {
        self.partial.get(&channel)?.delivery.skipped_bytes
    }

    /// The consumer of the last `basic.deliver`. A copy in each message would cost an allocation.
    pub fn consumer_tag(&self) -> &[u8] {
        &self.consumer_tag
    }

    /// Takes the next method or message from `input`, if it is complete. Returns it with its channel.
    pub fn next<E: From<FrameError> + From<Malformed>>(
        &mut self,
        input: &mut BytesMut,
    ) -> Result<Option<(u16, Incoming)>, E> {
        while let Some(frame) = frame::next(input, PAYLOAD_BYTES_MAX)? {
            let (kind, channel, len) = (frame.kind, frame.channel, frame.wire_len());
            let incoming = if self.shares_input {
                let bytes = input.split_to(len).freeze();
                let payload = &bytes[frame::PREFIX_BYTES..len - 1];
                self.decode(&Frame { kind, channel, payload }, |part| bytes.slice_ref(part))?
            } else {
                let incoming = self.decode(&frame, Bytes::copy_from_slice)?;
                input.advance(len);
                incoming
            };
            if let Some(incoming) = incoming {
                return Ok(Some((channel, incoming)));
            }
        }
        Ok(None)
    }

    /// Returns what `frame` completes. `keep` copies a part of the frame, or shares its buffer.
    fn decode(
        &mut self,
        frame: &Frame<'_>,
        keep: impl Fn(&[u8]) -> Bytes,
    ) -> Result<Option<Incoming>, Malformed> {
        let partial = match frame.kind {
            _ if frame.channel > self.channels_max => return Err(Malformed("channel number")),
            frame::HEARTBEAT => return Ok(None),
            frame::METHOD => return self.method(frame, keep),
            _ => self.partial.get_mut(&frame.channel).ok_or(OUT_OF_ORDER)?,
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
                match partial.delivery.skipped_bytes {
                    Some(_) => {}
                    None if len == missing && partial.parts.is_empty() => {
                        partial.delivery.body = keep(frame.payload)
                    }
                    None => partial.parts.extend_from_slice(frame.payload),
                }
            }
            _ => return Err(OUT_OF_ORDER),
        }
        if partial.missing != Some(0) {
            return Ok(None);
        }
        Ok(self.partial.remove(&frame.channel).map(|Partial { mut delivery, parts, .. }| {
            if !parts.is_empty() {
                delivery.body = parts.into();
            }
            Incoming::Delivery(delivery)
        }))
    }

    fn method(
        &mut self,
        frame: &Frame<'_>,
        keep: impl Fn(&[u8]) -> Bytes,
    ) -> Result<Option<Incoming>, Malformed> {
        let mut r = Reader::new(frame.payload);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let id = (r.u16()?, r.u16()?);
        if matches!(id, method::CHANNEL_CLOSE | method::CHANNEL_CLOSE_OK) {
            // The server requeues an incomplete message, and the number may be used again.
            self.partial.remove(&frame.channel);
        }
        Ok(Some(match id {
            method::DELIVER | method::RETURN => {
                let mut delivery =
                    Delivery { is_returned: id == method::RETURN, ..Delivery::default() };
                if delivery.is_returned {
                    let _reply = (r.u16()?, r.short_string()?);
                } else {
                    r.short_string()?.clone_into(&mut self.consumer_tag);
                    (delivery.tag, delivery.redelivered) = (r.u64()?, r.u8()? & 1 != 0);
                }
                delivery.exchange = keep(r.short_string()?);
                delivery.routing_key = keep(r.short_string()?);
                let partial = Partial { delivery, missing: None, parts: Vec::new() };
                return self
                    .partial
                    .insert(frame.channel, partial)
                    .map_or(Ok(None), |_| Err(OUT_OF_ORDER));
            }
            method::ACK | method::NACK => Incoming::Confirm {
                tag: r.u64()?,
                multiple: r.u8()? & 1 != 0,
                is_ack: id == method::ACK,
            },
            method::CLOSE | method::CHANNEL_CLOSE => {
                Incoming::Closed(id, r.u16()?, text(r.short_string()?))
            }
            method::BLOCKED => Incoming::Blocked(Some(text(r.short_string()?))),
            method::UNBLOCKED => Incoming::Blocked(None),
            _ => Incoming::Method(id, keep(r.rest())),
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::error::Error;

    use super::*;
    use crate::client::method::Argument::{Bits, LongLong, Name};
    use crate::client::{write_close, write_content};

    /// The frames of a delivery, with two bytes of the body in each.
    fn delivery(channel: u16, body: &[u8]) -> Vec<Vec<u8>> {
        let (mut bytes, mut frames) = (Vec::new(), Vec::new());
        let arguments = [Name("c"), LongLong(1), Bits(0), Name(""), Name("k")];
        method::write_on(&mut bytes, channel, method::DELIVER, &arguments);
        write_content(&mut bytes, channel, &[0, 0], body, 2);
        while let Ok(Some(len)) = frame::next(&bytes, 100).map(|it| it.map(|it| it.wire_len())) {
            frames.push(bytes.drain(..len).collect());
        }
        frames
    }

    /// What both kinds of decoder make of `frames`; `None` if they refuse them.
    fn decoded(frames: &[Vec<u8>]) -> Option<Vec<(u16, Incoming)>> {
        let decoders = [Decoder::new(2, 4), Decoder::new(2, 4).sharing_input()];
        let [copied, shared] = decoders.map(|mut decoder| {
            let mut input = BytesMut::from(&frames.concat()[..]);
            let all = std::iter::from_fn(|| decoder.next::<Box<dyn Error>>(&mut input).transpose());
            all.collect::<Result<Vec<_>, _>>().ok()
        });
        assert_eq!(copied, shared);
        copied
    }

    fn message(channel: u16, body: &'static [u8], skipped_bytes: Option<u64>) -> (u16, Incoming) {
        let [routing_key, head, body] = [&b"k"[..], &[0, 0], body].map(Bytes::from_static);
        let delivery =
            Delivery { tag: 1, routing_key, head, body, skipped_bytes, ..Delivery::default() };
        (channel, Incoming::Delivery(delivery))
    }

    #[test]
    fn the_frames_of_channels_may_be_interleaved() {
        let pairs = delivery(1, b"abcd").into_iter().zip(delivery(2, b"wxyz"));
        let frames: Vec<_> = pairs.flat_map(|(one, other)| [one, other]).collect();
        assert_eq!(
            decoded(&frames),
            Some(vec![message(1, b"abcd", None), message(2, b"wxyz", None)])
        );
    }

    #[test]
    fn an_oversized_body_is_skipped() {
        let frames = [delivery(1, b"abcde"), delivery(1, b"ab")].concat();
        assert_eq!(decoded(&frames), Some(vec![message(1, b"", Some(5)), message(1, b"ab", None)]));
    }

    #[test]
    fn only_closing_its_channel_discards_an_incomplete_message() {
        let (whole, mut close, mut other) = (delivery(1, b"ab"), Vec::new(), Vec::new());
        write_close(&mut close, 1, "bye");
        method::write(&mut other, method::CANCEL_OK, &[Name("c")]);
        let interrupted_by =
            |frame: Vec<u8>| decoded(&[&whole[..2], &[frame], &whole[..]].concat());
        let closed = (1, Incoming::Closed(method::CHANNEL_CLOSE, 200, "bye".to_owned()));
        assert_eq!(interrupted_by(close), Some(vec![closed, message(1, b"ab", None)]));
        assert_eq!(interrupted_by(other), None);
    }

    #[test]
    fn a_channel_above_the_limit_is_refused() {
        assert_eq!(decoded(&delivery(3, b"ab")), None);
    }
}
