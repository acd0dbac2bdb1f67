//! Protocol headers (2.2) and frames (2.3).

use super::read::take_descriptor;
use super::{Encode, Item, Malformed, code, descriptor};

/// The protocol header that precedes AMQP frames.
pub const AMQP_HEADER: &[u8; 8] = b"AMQP\0\x01\0\0";
/// The protocol header that precedes SASL frames.
pub const SASL_HEADER: &[u8; 8] = b"AMQP\x03\x01\0\0";
/// A frame without a body, which keeps a connection alive.
pub const HEARTBEAT: &[u8; 8] = b"\0\0\0\x08\x02\0\0\0";
/// The smallest `max-frame-size` that a peer may announce.
pub const MIN_MAX_BYTES: u32 = 512;

const HEADER_BYTES: usize = 8;
const TYPE_AMQP: u8 = 0;
const TYPE_SASL: u8 = 1;

/// Why bytes are not a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FramingError {
    /// It exceeds the `max-frame-size`.
    #[error("a frame has {size} bytes, more than the maximum of {max}")]
    TooLarge {
        /// Its size.
        size: u32,
        /// The limit.
        max: u32,
    },
    /// Its body begins within its header or after its end.
    #[error("a frame's data offset is below 2, or beyond its size")]
    Offset,
    /// It is neither an AMQP frame nor a SASL frame.
    #[error("unknown frame type {0}")]
    Type(u8),
}

/// A complete frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// Whether it belongs to the SASL layer.
    pub is_sasl: bool,
    /// Its channel.
    pub channel: u16,
    /// Performative and payload; empty in a heartbeat.
    pub body: &'a [u8],
    /// Its size with its header.
    pub len: usize,
}

/// The body of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Performative<'a> {
    /// Which one it is.
    pub descriptor: u64,
    /// The list of its fields.
    pub fields: Item<'a>,
    /// What follows it: in a transfer, message bytes.
    pub payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// The frame that `bytes` begin with; `None` if it is incomplete.
    ///
    /// # Errors
    /// As soon as its header shows that it is invalid or larger than `max` bytes.
    #[inline]
    pub fn read(bytes: &'a [u8], max: u32) -> Result<Option<Frame<'a>>, FramingError> {
        let Some(&[a, b, c, d, offset, kind, high, low]) = bytes.first_chunk() else {
            return Ok(None);
        };
        let (size, offset) = (u32::from_be_bytes([a, b, c, d]), usize::from(offset) * 4);
        let len = size as usize;
        if size > max {
            return Err(FramingError::TooLarge { size, max });
        }
        if offset < HEADER_BYTES || offset > len {
            return Err(FramingError::Offset);
        }
        if kind > TYPE_SASL {
            return Err(FramingError::Type(kind));
        }
        let (is_sasl, channel) = (kind == TYPE_SASL, u16::from_be_bytes([high, low]));
        Ok(bytes.get(offset..len).map(|body| Frame { is_sasl, channel, body, len }))
    }

    /// Splits its body.
    ///
    /// # Errors
    /// If the body does not begin with a described value.
    #[inline]
    pub fn performative(&self) -> Result<Performative<'a>, Malformed> {
        Performative::read(self.body)
    }
}

impl<'a> Performative<'a> {
    /// Splits the body of a frame.
    ///
    /// # Errors
    /// If it does not begin with a described value.
    #[inline]
    pub fn read(body: &'a [u8]) -> Result<Performative<'a>, Malformed> {
        let mut payload = body;
        let descriptor = take_descriptor(&mut payload)?;
        let fields = Item::take(&mut payload)?;
        Ok(Performative { descriptor, fields, payload })
    }
}

/// Appends an AMQP frame.
pub fn write(out: &mut Vec<u8>, channel: u16, performative: &dyn Encode, payload: &[u8]) {
    let (start, [high, low]) = (out.len(), channel.to_be_bytes());
    out.extend_from_slice(&[0, 0, 0, 0, 2, TYPE_AMQP, high, low]);
    performative.encode(out);
    out.extend_from_slice(payload);
    let size = out.len() - start;
    set_size(&mut out[start..], size);
}

/// Appends a SASL frame.
pub fn write_sasl(out: &mut Vec<u8>, performative: &dyn Encode) {
    let start = out.len();
    write(out, 0, performative, &[]);
    out[start + 5] = TYPE_SASL;
}

/// Sets the size in the header that `frame` begins with.
#[inline]
pub fn set_size(frame: &mut [u8], size: usize) {
    frame[..4].copy_from_slice(&(size as u32).to_be_bytes());
}

/// The start of a transfer frame in a fixed layout, which is faster to write than a
/// [`Transfer`](super::Transfer). The delivery id is also the delivery tag.
#[derive(Clone, Copy, Debug)]
pub struct TransferHead {
    /// The session's channel.
    pub channel: u16,
    /// The link's handle.
    pub handle: u32,
    /// The delivery's number in its session.
    pub delivery_id: u32,
    /// Whether the sender expects no outcome.
    pub settled: bool,
}

impl TransferHead {
    /// Its size.
    pub const BYTES: usize = 33;

    /// Appends it for a frame with `payload_len` bytes of a message; `more` if another follows.
    #[inline]
    pub fn write(&self, out: &mut Vec<u8>, payload_len: usize, more: bool) {
        let boolean = |value| if value { code::TRUE } else { code::FALSE };
        let [s0, s1, s2, s3] = ((Self::BYTES + payload_len) as u32).to_be_bytes();
        let [c0, c1] = self.channel.to_be_bytes();
        let [h0, h1, h2, h3] = self.handle.to_be_bytes();
        let [d0, d1, d2, d3] = self.delivery_id.to_be_bytes();
        #[rustfmt::skip]
        let bytes: [u8; Self::BYTES] = [
            s0, s1, s2, s3, 2, TYPE_AMQP, c0, c1,
            code::DESCRIBED, code::SMALL_ULONG, descriptor::TRANSFER as u8, code::LIST8, 20, 6,
            code::UINT, h0, h1, h2, h3,
            code::UINT, d0, d1, d2, d3,
            code::BINARY8, 4, d0, d1, d2, d3,
            code::UINT0, boolean(self.settled), boolean(more),
        ];
        out.extend_from_slice(&bytes);
    }
}
