//! The client side of a connection, without I/O: the login, and decoding what a server sends.
//!
//! A client sends the protocol header, responds to `connection.start` with [`Login::write`] and to
//! `connection.tune` with [`write_open`], and waits for `connection.open-ok`.

mod decode;
pub mod method;

use isthmus_model::{Table, Value};

pub use self::decode::{Decoder, Delivery, Incoming, OUT_OF_ORDER};
use self::method::Argument::{Bits, Fields, Long, Name, Short, Text};
use crate::codec::{Malformed, Reader, frame};

/// A heartbeat frame.
pub const HEARTBEAT: [u8; 8] = [frame::HEARTBEAT, 0, 0, 0, 0, 0, 0, frame::END];

/// The bytes of a content header before the properties: the class, a weight, and the body's size.
pub const HEADER_BYTES: usize = 12;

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

/// Appends the content that follows `basic.publish`. `payload_max` limits each frame of the body.
pub fn write_content(
    out: &mut Vec<u8>,
    channel: u16,
    head: &[u8],
    body: &[u8],
    payload_max: usize,
) {
    frame::write(out, frame::HEADER, channel, |out| {
        out.extend_from_slice(&[0, 60, 0, 0]);
        out.extend_from_slice(&(body.len() as u64).to_be_bytes());
        out.extend_from_slice(head);
    });
    for piece in body.chunks(payload_max) {
        frame::write(out, frame::BODY, channel, |out| out.extend_from_slice(piece));
    }
}

/// Appends `channel.close`, or `connection.close` for channel 0.
pub fn write_close(out: &mut Vec<u8>, channel: u16, reason: &str) {
    let close = if channel == 0 { method::CLOSE } else { method::CHANNEL_CLOSE };
    method::write_on(out, channel, close, &[Short(200), Name(reason), Short(0), Short(0)]);
}

/// The numbers of messages and consumers in the arguments of `queue.declare-ok`.
pub fn queue_counts(arguments: &[u8]) -> Result<(u32, u32), Malformed> {
    let mut reader = Reader::new(arguments);
    let _name = reader.short_string()?;
    Ok((reader.u32()?, reader.u32()?))
}
