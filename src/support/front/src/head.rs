//! The headers of WebSocket frames (RFC 6455, section 5.2).

/// The largest payload of a control frame, in bytes (section 5.5).
const CONTROL_BYTES_MAX: u64 = 125;

/// Status codes of section 7.4.1.
const PROTOCOL_ERROR: u16 = 1002;
const UNSUPPORTED_DATA: u16 = 1003;
const INVALID_PAYLOAD: u16 = 1007;

/// The type of a frame (section 5.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Opcode {
    Continuation,
    Text,
    Binary,
    Close,
    Ping,
    Pong,
}

impl Opcode {
    fn of(bits: u8) -> Option<Opcode> {
        Some(match bits {
            0 => Opcode::Continuation,
            1 => Opcode::Text,
            2 => Opcode::Binary,
            8 => Opcode::Close,
            9 => Opcode::Ping,
            10 => Opcode::Pong,
            _ => return None,
        })
    }

    fn is_control(self) -> bool {
        matches!(self, Opcode::Close | Opcode::Ping | Opcode::Pong)
    }
}

/// The header of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) is_final: bool,
    pub(crate) opcode: Opcode,
    pub(crate) len: u64,
    pub(crate) mask: [u8; 4],
    /// The header's own length in bytes.
    pub(crate) bytes: usize,
}

/// Why a frame is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Wrong {
    #[error("a reserved bit is set")]
    Reserved,
    #[error("the opcode is unknown")]
    Opcode,
    #[error("a client's frame is not masked")]
    Unmasked,
    #[error("the length has more than 63 bits")]
    Length,
    #[error("a control frame is fragmented, or longer than 125 bytes")]
    Control,
    #[error("frames of different messages are mixed")]
    Order,
    #[error("this protocol needs binary messages, and the client sent text")]
    Text,
    #[error("a text message is not UTF-8")]
    Utf8,
}

impl Wrong {
    /// The status code for the client (section 7.4.1).
    pub(crate) fn status(self) -> u16 {
        match self {
            Wrong::Text => UNSUPPORTED_DATA,
            Wrong::Utf8 => INVALID_PAYLOAD,
            _ => PROTOCOL_ERROR,
        }
    }
}

impl Head {
    /// Decodes the header at the beginning of `bytes`; `None` if more bytes are needed.
    pub(crate) fn read(bytes: &[u8]) -> Result<Option<Head>, Wrong> {
        let &[first, second, ref rest @ ..] = bytes else { return Ok(None) };
        if first & 0x70 != 0 {
            return Err(Wrong::Reserved);
        }
        let opcode = Opcode::of(first & 0x0F).ok_or(Wrong::Opcode)?;
        if second & 0x80 == 0 {
            return Err(Wrong::Unmasked);
        }
        let length_bytes = match second & 0x7F {
            126 => 2,
            127 => 8,
            _ => 0,
        };
        let Some((length, rest)) = rest.split_at_checked(length_bytes) else { return Ok(None) };
        let len = match length {
            [] => u64::from(second & 0x7F),
            bytes => bytes.iter().fold(0, |len, byte| len << 8 | u64::from(*byte)),
        };
        if len >> 63 != 0 {
            return Err(Wrong::Length);
        }
        let is_final = first & 0x80 != 0;
        if opcode.is_control() && (!is_final || len > CONTROL_BYTES_MAX) {
            return Err(Wrong::Control);
        }
        let Some(&mask) = rest.first_chunk() else { return Ok(None) };
        Ok(Some(Head { is_final, opcode, len, mask, bytes: 2 + length_bytes + mask.len() }))
    }
}

/// Unmasks `bytes`, and rotates the mask for the bytes that follow.
pub(crate) fn unmask(bytes: &mut [u8], mask: &mut [u8; 4]) {
    let (words, rest) = bytes.as_chunks_mut::<4>();
    for word in words {
        word.iter_mut().zip(*mask).for_each(|(byte, mask)| *byte ^= mask);
    }
    rest.iter_mut().zip(*mask).for_each(|(byte, mask)| *byte ^= mask);
    mask.rotate_left(rest.len());
}

/// The flag of the last frame of a message.
pub(crate) const FINAL: u8 = 0x80;

/// Appends the header of an unmasked frame with a payload of `len` bytes.
pub(crate) fn write_head(out: &mut Vec<u8>, first: u8, len: usize) {
    out.push(first);
    match len {
        0..=125 => out.push(len as u8),
        126..=0xFFFF => {
            out.push(126);
            out.extend_from_slice(&(len as u16).to_be_bytes());
        }
        _ => {
            out.push(127);
            out.extend_from_slice(&(len as u64).to_be_bytes());
        }
    }
}
