//! What a client needs to read one stream of another broker.

use crate::codec::{Code, Fault, Frame, Reader, SubEntry, Writer, key};

/// A heartbeat frame.
pub const HEARTBEAT: &[u8] = b"\0\0\0\x04\0\x17\0\x01";

/// The largest frame, and the most that the entries of a chunk may take when decompressed.
const BYTES_MAX: usize = 256 << 20;

/// What a client sends. A connection has one request and one subscription at a time.
#[derive(Clone, Copy)]
pub enum Command<'a> {
    /// Gives the connection this name.
    Greet(&'a str),
    /// Precedes [`Command::Authenticate`].
    Handshake,
    /// With the SASL mechanism and response.
    Authenticate(&'a str, &'a str),
    /// Answers [`Event::Tune`] with its frame size, and the heartbeat timeout in seconds.
    Tune(u32, u16),
    /// Enters a virtual host.
    Open(&'a str),
    /// Reads a stream from the chunk with this offset, or from its first, with so much credit.
    Subscribe(&'a str, u64, u16),
    /// Asks for one more chunk.
    Credit,
    /// Ends the subscription.
    Unsubscribe,
    /// Asks for the stored offset of a consumer name in a stream.
    QueryOffset(&'a str, &'a str),
    /// Ends the connection.
    Close,
}

impl Command<'_> {
    /// Appends its frame.
    pub fn write(self, out: &mut Vec<u8>) {
        const BY_OFFSET: u16 = 4;
        match self {
            Command::Greet(name) => {
                let properties = [("product", "Isthmus"), ("connection_name", name)];
                Writer::new(out, key::PEER_PROPERTIES).u32(0).pairs(&properties);
            }
            Command::Handshake => _ = Writer::new(out, key::SASL_HANDSHAKE).u32(0),
            Command::Authenticate(mechanism, response) => {
                let mut frame = Writer::new(out, key::SASL_AUTHENTICATE);
                frame.u32(0).str(mechanism).u32(response.len() as u32).put(response.as_bytes());
            }
            Command::Tune(frame_bytes, seconds) => {
                Writer::new(out, key::TUNE | key::RESPONSE).u32(frame_bytes).u32(seconds.into());
            }
            Command::Open(vhost) => _ = Writer::new(out, key::OPEN).u32(0).str(vhost),
            Command::Subscribe(stream, offset, credit) => {
                let mut frame = Writer::new(out, key::SUBSCRIBE);
                frame.u32(0).u8(0).str(stream).u16(BY_OFFSET).u64(offset).u16(credit).pairs(&[]);
            }
            Command::Credit => _ = Writer::new(out, key::CREDIT).u8(0).u16(1),
            Command::Unsubscribe => _ = Writer::new(out, key::UNSUBSCRIBE).u32(0).u8(0),
            Command::QueryOffset(name, stream) => {
                Writer::new(out, key::QUERY_OFFSET).u32(0).str(name).str(stream);
            }
            Command::Close => _ = Writer::new(out, key::CLOSE).u32(0).code(Code::Ok).str(""),
        }
    }
}

/// Messages with consecutive offsets.
pub struct Chunk {
    /// The offset of the first.
    pub first: u64,
    /// When they were appended, in Unix time.
    pub appended_ms: u64,
    /// Whether any was published with a filter value. The values themselves are not stored.
    pub has_filter_values: bool,
    /// The messages, with sub-entry batches unpacked.
    pub entries: Vec<Vec<u8>>,
}

/// What a server sends.
pub enum Event {
    /// A request has succeeded. With the offset, if one was asked for and is stored.
    Done(Option<u64>),
    /// Why a request has failed.
    Refused(String),
    /// With its largest frame size.
    Tune(u32),
    /// A delivery.
    Chunk(Chunk),
    /// Something that needs no reaction.
    Other,
}

impl Event {
    /// The frame that `bytes` begin with and its length, if it is complete.
    ///
    /// # Errors
    /// If it is malformed, or ends the connection or the subscription.
    pub fn read(bytes: &[u8]) -> Result<Option<(Event, usize)>, String> {
        let frame = Frame::peek(bytes, |_| BYTES_MAX).map_err(|fault| fault.text)?;
        let Some(frame) = frame.filter(|frame| frame.len <= bytes.len()) else { return Ok(None) };
        let event = event(frame.key, Reader(&bytes[Frame::HEAD_BYTES..frame.len]));
        Ok(Some((event.map_err(|fault| fault.text)?, frame.len)))
    }
}

fn event(key: u16, mut r: Reader<'_>) -> Result<Event, Fault> {
    Ok(match key {
        key::DELIVER => Event::Chunk(chunk(r)?),
        key::TUNE => Event::Tune(r.u32()?),
        key::CLOSE => return Err(Fault::precondition("the server has closed the connection")),
        key::METADATA_UPDATE => return Err(Fault::precondition("the stream is unavailable")),
        key::RESPONSE.. => match r.u32().and_then(|_correlation| r.u16())? {
            code if code == Code::NoOffset as u16 => Event::Done(None),
            code if code != Code::Ok as u16 => Event::Refused(refusal(code)),
            _ if key == key::QUERY_OFFSET | key::RESPONSE => Event::Done(Some(r.u64()?)),
            _ => Event::Done(None),
        },
        _ => Event::Other,
    })
}

fn refusal(code: u16) -> String {
    let known = [
        (Code::StreamDoesNotExist, "there is no such stream"),
        (Code::StreamNotAvailable, "this node has no running replica of the stream"),
        (Code::AuthenticationFailure, "the login was refused"),
        (Code::VhostAccessFailure, "access to the virtual host was refused"),
        (Code::AccessRefused, "access to the stream was refused"),
    ];
    let text = known.into_iter().find(|(known, _)| *known as u16 == code);
    text.map_or_else(|| format!("response code {code}"), |(_, text)| text.to_owned())
}

fn chunk(mut r: Reader<'_>) -> Result<Chunk, Fault> {
    let (_subscription_and_magic, kind, count) = (r.u16()?, r.u8()?, r.u16()?);
    let (_records, appended_ms, _epoch, first) = (r.u32()?, r.u64()?, r.u64()?, r.u64()?);
    let (crc, len, _trailer, filter_bytes) = (r.u32()?, r.u32()?, r.u32()?, r.u32()? >> 24);
    let mut r = Reader(r.take(len as usize)?);
    if crc32fast::hash(r.0) != crc {
        return Err(Fault::malformed(format!("the chunk at offset {first} has a wrong CRC")));
    }
    let (mut entries, mut unpacked) = (Vec::new(), 0);
    // Chunks of other kinds hold stored offsets.
    for _ in 0..if kind == 0 { count } else { 0 } {
        let (batch, data) = (SubEntry::read(&mut r)?, r.bytes()?);
        let Some(batch) = batch else {
            entries.push(data.to_vec());
            continue;
        };
        unpacked += batch.decompressed_len;
        if unpacked > BYTES_MAX {
            return Err(Fault::malformed(format!("the chunk at offset {first} is too large")));
        }
        let decompressed = batch.is_compressed().then(|| batch.decompress(data)).transpose()?;
        let mut messages = Reader(decompressed.as_deref().unwrap_or(data));
        for _ in 0..batch.messages {
            entries.push(messages.bytes()?.to_vec());
        }
    }
    Ok(Chunk { first, appended_ms, has_filter_values: filter_bytes > 0, entries })
}
