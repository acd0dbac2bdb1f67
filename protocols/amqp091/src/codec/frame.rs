//! Frames (specification section 2.3.5, 4.2.3).

use thiserror::Error;

/// Frame type of a method.
pub const METHOD: u8 = 1;
/// Frame type of a content header.
pub const HEADER: u8 = 2;
/// Frame type of a piece of a content body.
pub const BODY: u8 = 3;
/// Frame type of a heartbeat.
pub const HEARTBEAT: u8 = 8;
/// The octet that every frame ends with.
pub const END: u8 = 0xCE;
/// Octets before the payload: type, channel, size.
pub const PREFIX_BYTES: usize = 7;
/// Octets of a frame beside its payload.
pub const OVERHEAD_BYTES: usize = PREFIX_BYTES + 1;
/// The smallest frame size that may be negotiated, and the largest frame before negotiation
/// (specification section 1.2, `frame-min-size`).
pub const MIN_MAX_BYTES: u32 = 4096;

/// The header with which a client asks for AMQP 0-9-1 (specification section 4.2.2).
pub const PROTOCOL_HEADER: [u8; 8] = *b"AMQP\x00\x00\x09\x01";

/// The headers of older clients that are served as well: of 0-9, which is the same but for methods
/// that nobody has, and of 0-8, for which specification and libraries have two. Clients in Perl
/// (Net::AMQP) and for Twisted (txAMQP, as in Graphite) send them.
const OLDER_HEADERS: [([u8; 8], bool); 3] = [
    (*b"AMQP\x01\x01\x00\x09", false),
    (*b"AMQP\x01\x01\x08\x00", true),
    (*b"AMQP\x01\x01\x09\x01", true),
];

/// Whether the client that begins with `bytes` speaks 0-8; `None` if they are too few to know.
///
/// # Errors
/// If it speaks another protocol.
pub fn is_0_8(bytes: &[u8]) -> Result<Option<bool>, UnknownHeader> {
    let known = std::iter::once((PROTOCOL_HEADER, false)).chain(OLDER_HEADERS);
    let mut may_be = known.filter(|(header, _)| header.iter().zip(bytes).all(|(a, b)| a == b));
    let (_, is_0_8) = may_be.next().ok_or(UnknownHeader)?;
    Ok((bytes.len() >= PROTOCOL_HEADER.len()).then_some(is_0_8))
}

/// A protocol header of another protocol, or none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the client did not send the protocol header of AMQP 0-9-1")]
pub struct UnknownHeader;

/// A complete frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// One of [`METHOD`], [`HEADER`], [`BODY`], [`HEARTBEAT`].
    pub kind: u8,
    /// The channel.
    pub channel: u16,
    /// What it carries.
    pub payload: &'a [u8],
}

impl Frame<'_> {
    /// Its length on the wire.
    #[inline]
    pub fn wire_len(&self) -> usize {
        self.payload.len() + OVERHEAD_BYTES
    }
}

/// The end of one frame, and the prefix of the next with a payload of `size` octets.
#[inline]
pub(super) fn between(kind: u8, channel: u16, size: u32) -> [u8; OVERHEAD_BYTES] {
    // Made as one number: octets that are stored singly and loaded together stall the processor.
    let start = u64::from(END) << 24 | u64::from(kind) << 16 | u64::from(channel);
    (start << 32 | u64::from(size)).to_be_bytes()
}

/// A frame that cannot be read; the connection is beyond repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum FrameError {
    /// It is larger than negotiated.
    #[error("type {kind}, all octets = {size}: frame_too_large (maximum {max})")]
    TooLarge {
        /// Its type.
        kind: u8,
        /// Its declared payload size.
        size: u32,
        /// The largest allowed payload.
        max: u32,
    },
    /// It does not end with [`END`].
    #[error("type {kind}, frame end octet {found} instead of 206")]
    BadEnd {
        /// Its type.
        kind: u8,
        /// What stands in the place of the end.
        found: u8,
    },
    /// Its type is none of the four.
    #[error("unknown frame type {0}")]
    UnknownKind(u8),
}

/// The frame at the start of `bytes`; `None` if it is not all there.
///
/// A frame is refused as early as possible: one that is larger than `payload_max` by its declared
/// size, and not once all of it has come.
#[inline]
pub fn next(bytes: &[u8], payload_max: u32) -> Result<Option<Frame<'_>>, FrameError> {
    let Some((prefix, rest)) = bytes.split_first_chunk::<PREFIX_BYTES>() else {
        return match bytes.first() {
            Some(&kind) if !is_kind(kind) => Err(FrameError::UnknownKind(kind)),
            _ => Ok(None),
        };
    };
    let [kind, c0, c1, s0, s1, s2, s3] = *prefix;
    if !is_kind(kind) {
        return Err(FrameError::UnknownKind(kind));
    }
    let size = u32::from_be_bytes([s0, s1, s2, s3]);
    if size > payload_max {
        return Err(FrameError::TooLarge { kind, size, max: payload_max });
    }
    let size = size as usize;
    let Some(&end) = rest.get(size) else { return Ok(None) };
    if end != END {
        return Err(FrameError::BadEnd { kind, found: end });
    }
    Ok(Some(Frame { kind, channel: u16::from_be_bytes([c0, c1]), payload: &rest[..size] }))
}

/// Where the first incomplete frame will end, as an offset into `bytes`, which begin with a frame;
/// `None` if its size has not come yet, or if [`next`] refuses a frame.
pub fn expected_end(bytes: &[u8]) -> Option<usize> {
    let mut at = 0;
    loop {
        let prefix = bytes.get(at..)?.first_chunk::<PREFIX_BYTES>()?;
        let [_, _, _, size @ ..] = *prefix;
        at = at.checked_add(u32::from_be_bytes(size) as usize + OVERHEAD_BYTES)?;
        if at > bytes.len() {
            return Some(at);
        }
    }
}

#[inline]
fn is_kind(kind: u8) -> bool {
    matches!(kind, METHOD | HEADER | BODY | HEARTBEAT)
}

/// Appends a frame around the payload that `write` appends.
#[inline]
pub fn write(out: &mut Vec<u8>, kind: u8, channel: u16, write: impl FnOnce(&mut Vec<u8>)) {
    let [c0, c1] = channel.to_be_bytes();
    out.extend_from_slice(&[kind, c0, c1, 0, 0, 0, 0]);
    let start = out.len();
    write(out);
    let size = (out.len() - start) as u32;
    out[start - 4..start].copy_from_slice(&size.to_be_bytes());
    out.push(END);
}

/// Appends a heartbeat (specification section 4.2.7).
pub fn write_heartbeat(out: &mut Vec<u8>) {
    write(out, HEARTBEAT, 0, |_| ());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_end_is_known_once_the_prefix_is_there() {
        let mut bytes = Vec::new();
        write(&mut bytes, METHOD, 1, |out| out.extend_from_slice(b"abc"));
        let whole = bytes.len();
        write(&mut bytes, BODY, 1, |out| out.extend_from_slice(&[0; 100]));
        let ends = [(0, None), (6, None), (7, Some(whole)), (whole, None)];
        for (len, end) in ends.into_iter().chain([(whole + 7, Some(bytes.len()))]) {
            assert_eq!(expected_end(&bytes[..len]), end, "{len}");
        }
        assert_eq!(expected_end(&bytes), None, "all are there");
    }

    #[test]
    fn older_clients_are_known_by_their_header() {
        for (header, expected) in [
            (&b"AMQP\0\0\x09\x01"[..], Ok(Some(false))),
            (b"AMQP\x01\x01\0\x09", Ok(Some(false))),
            (b"AMQP\x01\x01\x08\0", Ok(Some(true))),
            (b"AMQP\x01\x01\x09\x01rest", Ok(Some(true))),
            (b"AMQP\x01\x01\x09", Ok(None)),
            (b"", Ok(None)),
            (b"AMQP\0\x01\0\0", Err(UnknownHeader)),
            (b"AMQP\x01\x01\0\x0A", Err(UnknownHeader)),
            (b"GET", Err(UnknownHeader)),
        ] {
            assert_eq!(is_0_8(header), expected, "{header:?}");
        }
    }

    #[test]
    fn frames_are_read_when_complete() {
        let mut bytes = Vec::new();
        write(&mut bytes, METHOD, 7, |out| out.extend_from_slice(b"abc"));
        let frame = Frame { kind: METHOD, channel: 7, payload: b"abc" };
        assert_eq!(next(&bytes, 3), Ok(Some(frame)));
        assert_eq!(frame.wire_len(), bytes.len());
        for cut in 0..bytes.len() {
            assert_eq!(next(&bytes[..cut], 3), Ok(None), "cut at {cut}");
        }
        assert!(matches!(next(&bytes, 2), Err(FrameError::TooLarge { .. })));
        assert!(matches!(next(&bytes[..7], 2), Err(FrameError::TooLarge { .. })));
        assert_eq!(next(&[9], 100), Err(FrameError::UnknownKind(9)));
        *bytes.last_mut().expect("not empty") = 0;
        assert_eq!(next(&bytes, 3), Err(FrameError::BadEnd { kind: METHOD, found: 0 }));
    }
}
