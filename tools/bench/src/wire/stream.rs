//! RabbitMQ's stream protocol.

use super::{Fault, Link, within};
use crate::net::Dialer;
use crate::payload::Body;
use crate::plan::Access;

const DECLARE_PUBLISHER: u16 = 0x01;
const PUBLISH: u16 = 0x02;
const CONFIRM: u16 = 0x03;
const PUBLISH_ERROR: u16 = 0x04;
const SUBSCRIBE: u16 = 0x07;
const DELIVER: u16 = 0x08;
const CREDIT: u16 = 0x09;
const CREATE: u16 = 0x0d;
const DELETE: u16 = 0x0e;
const METADATA_UPDATE: u16 = 0x10;
const PEER_PROPERTIES: u16 = 0x11;
const SASL_HANDSHAKE: u16 = 0x12;
const SASL_AUTHENTICATE: u16 = 0x13;
const TUNE: u16 = 0x14;
const OPEN: u16 = 0x15;
const CLOSE: u16 = 0x16;
const HEARTBEAT: u16 = 0x17;
/// Set in the key of a response.
const RESPONSE: u16 = 0x8000;

pub(crate) const OK: u16 = 0x01;
pub(crate) const NO_SUCH_STREAM: u16 = 0x02;
pub(crate) const STREAM_EXISTS: u16 = 0x05;

/// The meanings of the response codes, from 1 on.
const CODES: [&str; 18] = [
    "OK",
    "stream does not exist",
    "subscription id already exists",
    "subscription id does not exist",
    "stream already exists",
    "stream not available",
    "SASL mechanism not supported",
    "authentication failure",
    "SASL error",
    "SASL challenge",
    "the user may only connect from localhost",
    "virtual host access failure",
    "unknown frame",
    "frame too large",
    "internal error",
    "access refused",
    "precondition failed",
    "publisher does not exist",
];

/// Close, with the code OK and no reason.
pub(super) const GOODBYE: &[u8] = b"\0\0\0\x0c\0\x16\0\x01\0\0\0\0\0\x01\0\0";

/// The most publishers of a connection, and the most subscriptions: their ids have one byte.
pub(crate) const IDS_MAX: usize = 256;

/// The most bytes that a message adds to a frame beside its body, and a frame to its messages.
const MESSAGE_OVERHEAD: usize = 20;
const PUBLISH_OVERHEAD: usize = 13;

/// The descriptor of an AMQP 1.0 data section, and the two forms of its length.
const DATA: [u8; 3] = [0x00, 0x53, 0x75];
const BINARY_8: u8 = 0xa0;
const BINARY_32: u8 = 0xb0;

const OFFSET_FIRST: u16 = 1;
const USER_CHUNK: u8 = 0;
/// Set in the length of an entry that holds several messages.
const SUB_ENTRY: u32 = 1 << 31;

/// The broker's refusal of `what`.
pub(crate) fn refusal(what: &str, code: u16) -> Fault {
    let meaning = usize::from(code).checked_sub(1).and_then(|at| CODES.get(at));
    Fault::Refused(format!("{what}: {} (code {code:#04x})", meaning.unwrap_or(&"unknown code")))
}

/// Appends a frame whose content `fill` writes.
fn frame(out: &mut Vec<u8>, key: u16, fill: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend([0; 4]);
    out.extend(key.to_be_bytes());
    out.extend(1_u16.to_be_bytes());
    fill(out);
    let size = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&size.to_be_bytes());
}

fn request(out: &mut Vec<u8>, key: u16, correlation: u8, fill: impl FnOnce(&mut Vec<u8>)) {
    frame(out, key, |out| {
        out.extend(u32::from(correlation).to_be_bytes());
        fill(out);
    });
}

fn string(out: &mut Vec<u8>, text: &str) {
    out.extend((text.len() as u16).to_be_bytes());
    out.extend(text.as_bytes());
}

fn map(out: &mut Vec<u8>, pairs: &[(String, String)]) {
    out.extend((pairs.len() as u32).to_be_bytes());
    for (key, value) in pairs {
        string(out, key);
        string(out, value);
    }
}

/// Creates a stream. In this request and the next three, `id` is also the correlation id.
pub(crate) fn create(out: &mut Vec<u8>, id: u8, stream: &str, arguments: &[(String, String)]) {
    request(out, CREATE, id, |out| {
        string(out, stream);
        map(out, arguments);
    });
}

pub(crate) fn delete(out: &mut Vec<u8>, id: u8, stream: &str) {
    request(out, DELETE, id, |out| string(out, stream));
}

/// Declares a publisher without a name, so without deduplication.
pub(crate) fn declare_publisher(out: &mut Vec<u8>, id: u8, stream: &str) {
    request(out, DECLARE_PUBLISHER, id, |out| {
        out.push(id);
        string(out, "");
        string(out, stream);
    });
}

/// Subscribes from the first offset.
pub(crate) fn subscribe(out: &mut Vec<u8>, id: u8, stream: &str, credit: u16) {
    request(out, SUBSCRIBE, id, |out| {
        out.push(id);
        string(out, stream);
        out.extend(OFFSET_FIRST.to_be_bytes());
        out.extend(credit.to_be_bytes());
        map(out, &[]);
    });
}

/// Asks for one more chunk.
pub(crate) fn credit(out: &mut Vec<u8>, subscription: u8) {
    frame(out, CREDIT, |out| out.extend([subscription, 0, 1]));
}

/// How many bodies of this size fit into a frame.
pub(crate) fn messages_per_frame(frame_max: u32, size: usize) -> usize {
    (frame_max as usize).saturating_sub(PUBLISH_OVERHEAD) / (size + MESSAGE_OVERHEAD)
}

/// Publishes bodies with their publishing ids, each as an AMQP 1.0 data section.
pub(crate) fn publish<'a>(
    out: &mut Vec<u8>,
    publisher: u8,
    messages: impl ExactSizeIterator<Item = (u64, Body<'a>)>,
) {
    frame(out, PUBLISH, |out| {
        out.push(publisher);
        out.extend((messages.len() as u32).to_be_bytes());
        for (id, body) in messages {
            let len = body.len() as u32;
            let short = u8::try_from(len);
            out.extend(id.to_be_bytes());
            out.extend((len + if short.is_ok() { 5 } else { 8 }).to_be_bytes());
            out.extend(DATA);
            match short {
                Ok(len) => out.extend([BINARY_8, len]),
                Err(_) => {
                    out.push(BINARY_32);
                    out.extend(len.to_be_bytes());
                }
            }
            body.write(out);
        }
    });
}

/// The body of a message that consists of one data section.
#[inline]
pub(crate) fn body_of(message: &[u8]) -> Option<&[u8]> {
    let (len, body) = match message.strip_prefix(&DATA)? {
        [BINARY_8, len, body @ ..] => (u32::from(*len), body),
        [BINARY_32, a, b, c, d, body @ ..] => (u32::from_be_bytes([*a, *b, *c, *d]), body),
        _ => return None,
    };
    (body.len() == len as usize).then_some(body)
}

/// The unread part of a frame.
#[derive(Debug)]
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    #[inline]
    fn bytes(&mut self, len: usize) -> Result<&'a [u8], Fault> {
        self.0.split_off(..len).ok_or_else(|| Fault::protocol("a frame is too short"))
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        let mut array = [0; N];
        array.copy_from_slice(self.bytes(N)?);
        Ok(array)
    }

    fn u8(&mut self) -> Result<u8, Fault> {
        self.array().map(u8::from_be_bytes)
    }

    fn u16(&mut self) -> Result<u16, Fault> {
        self.array().map(u16::from_be_bytes)
    }

    #[inline]
    fn u32(&mut self) -> Result<u32, Fault> {
        self.array().map(u32::from_be_bytes)
    }

    fn string(&mut self) -> Result<String, Fault> {
        let len = self.u16()?;
        Ok(String::from_utf8_lossy(self.bytes(len.into())?).into_owned())
    }
}

/// Messages with consecutive offsets. Its CRC has been verified.
#[derive(Debug)]
pub(crate) struct Chunk<'a> {
    pub(crate) first_offset: u64,
    pub(crate) count: u16,
    entries: Fields<'a>,
}

impl<'a> Chunk<'a> {
    fn decode(mut fields: Fields<'a>) -> Result<Chunk<'a>, Fault> {
        let [_magic, kind] = fields.array()?;
        let (count, records) = (fields.u16()?, fields.u32()?);
        let _time_and_epoch = fields.bytes(16)?;
        let first_offset = u64::from_be_bytes(fields.array()?);
        let (crc, len) = (fields.u32()?, fields.u32()?);
        // The lengths of the trailer and the Bloom filter, which are stored but not sent.
        fields.bytes(8)?;
        let entries = fields.bytes(len as usize)?;
        let wrong = |what| Fault::protocol(format!("the chunk at offset {first_offset} {what}"));
        if crc32fast::hash(entries) != crc {
            return Err(wrong("has a wrong CRC"));
        }
        if kind != USER_CHUNK || records != u32::from(count) {
            return Err(wrong("is not a plain list of messages, as `stream write` sends them"));
        }
        Ok(Chunk { first_offset, count, entries: Fields(entries) })
    }

    /// The next of its `count` messages.
    #[inline]
    pub(crate) fn next_message(&mut self) -> Result<&'a [u8], Fault> {
        match self.entries.u32()? {
            SUB_ENTRY.. => Err(Fault::protocol("a chunk has a sub-entry, which was never sent")),
            len => self.entries.bytes(len as usize),
        }
    }
}

/// A frame from the broker.
#[derive(Debug)]
pub(crate) enum Frame<'a> {
    Response { correlation: u32, code: u16 },
    Tune { frame_max: u32 },
    Confirm { publisher: u8, count: u32 },
    Deliver { subscription: u8, chunk: Chunk<'a> },
    Heartbeat,
}

/// The first frame of `input` and its length, if it is complete. Frames by which the broker refuses
/// messages or ends something are errors.
pub(crate) fn decode(input: &[u8]) -> Result<Option<(Frame<'_>, usize)>, Fault> {
    let Some((size, rest)) = input.split_first_chunk() else { return Ok(None) };
    let Some(content) = rest.get(..u32::from_be_bytes(*size) as usize) else { return Ok(None) };
    let mut fields = Fields(content);
    let (key, _version) = (fields.u16()?, fields.u16()?);
    let frame = match key {
        DELIVER => Frame::Deliver { subscription: fields.u8()?, chunk: Chunk::decode(fields)? },
        CONFIRM => {
            let (publisher, count) = (fields.u8()?, fields.u32()?);
            fields.bytes(count as usize * 8)?;
            Frame::Confirm { publisher, count }
        }
        TUNE => Frame::Tune { frame_max: fields.u32()? },
        HEARTBEAT => Frame::Heartbeat,
        PUBLISH_ERROR => {
            let _publisher_count_and_id = fields.bytes(13)?;
            return Err(refusal("a message", fields.u16()?));
        }
        METADATA_UPDATE => {
            let code = fields.u16()?;
            return Err(refusal(&format!("stream '{}'", fields.string()?), code));
        }
        CLOSE => {
            let (_correlation, code) = (fields.u32()?, fields.u16()?);
            return Err(refusal(&format!("the connection ({})", fields.string()?), code));
        }
        _ if key == CREDIT | RESPONSE => return Err(refusal("credit", fields.u16()?)),
        RESPONSE.. => Frame::Response { correlation: fields.u32()?, code: fields.u16()? },
        _ => return Err(Fault::protocol(format!("an unexpected frame with the key {key:#06x}"))),
    };
    Ok(Some((frame, 4 + content.len())))
}

/// Reads frames until `pick` returns something.
async fn expect<T>(link: &mut Link, pick: impl Fn(Frame<'_>) -> Option<T>) -> Result<T, Fault> {
    loop {
        let next = |input: &[u8]| Ok(decode(input)?.map(|(frame, used)| (pick(frame), used)));
        if let Some(picked) = link.input.until(next).await? {
            return Ok(picked);
        }
    }
}

/// The correlation id and the code of the next response.
pub(crate) async fn response(link: &mut Link) -> Result<(u32, u16), Fault> {
    expect(link, |frame| match frame {
        Frame::Response { correlation, code } => Some((correlation, code)),
        _ => None,
    })
    .await
}

async fn call(
    link: &mut Link,
    what: &str,
    key: u16,
    fill: impl FnOnce(&mut Vec<u8>),
) -> Result<(), Fault> {
    let mut out = Vec::new();
    request(&mut out, key, 0, fill);
    link.send(&out).await?;
    match response(link).await? {
        (_, OK) => Ok(()),
        (_, code) => Err(refusal(what, code)),
    }
}

/// A connection that has logged in, and the size of the largest frame that the broker accepts.
pub(crate) async fn login(dialer: &Dialer, access: &Access) -> Result<(Link, u32), Fault> {
    within(access.connect_timeout, "the login", handshake(dialer, access)).await
}

pub(super) async fn handshake(dialer: &Dialer, access: &Access) -> Result<(Link, u32), Fault> {
    let mut link = Link::connect(dialer).await?;
    let product = [("product".to_owned(), "isthmus-bench".to_owned())];
    call(&mut link, "the client's properties", PEER_PROPERTIES, |out| map(out, &product)).await?;
    call(&mut link, "the SASL handshake", SASL_HANDSHAKE, |_| {}).await?;
    let user = access.target.user.as_deref().unwrap_or("guest");
    let password = access.target.password.as_deref().unwrap_or("guest");
    let plain = format!("\0{user}\0{password}");
    call(&mut link, "the login", SASL_AUTHENTICATE, |out| {
        string(out, "PLAIN");
        out.extend((plain.len() as u32).to_be_bytes());
        out.extend(plain.as_bytes());
    })
    .await?;
    let frame_max = expect(&mut link, |frame| match frame {
        Frame::Tune { frame_max } => Some(frame_max),
        _ => None,
    })
    .await?;
    let (mut out, heartbeat) = (Vec::new(), 0_u32);
    frame(&mut out, TUNE | RESPONSE, |out| {
        out.extend(frame_max.to_be_bytes());
        out.extend(heartbeat.to_be_bytes());
    });
    link.send(&out).await?;
    let vhost = access.target.vhost.as_deref().unwrap_or("/");
    call(&mut link, "the virtual host", OPEN, |out| string(out, vhost)).await?;
    Ok((link, if frame_max == 0 { u32::MAX } else { frame_max }))
}

#[cfg(test)]
pub(crate) mod tests;
