//! How an OpenWire message lies in a batch.
//!
//! The body is what every protocol can use: text in UTF-8, bytes, or JSON for a map or stream, and
//! never compressed. The head has these fields, in the loose encoding of version 12: the message's
//! type, its [`Fields`], id, user and properties, and a byte that tells its [`Content`].
//! [`Extras`] may follow.

use std::borrow::Cow;
use std::io;

use isthmus_model::{Span, Typed};
use miniz_oxide::inflate::{TINFLStatus, decompress_to_vec_zlib_with_limit};

use super::shape;
use crate::codec::{Fields, Malformed, Message, MessageId, Put, Reader, Text, types, values};
use crate::fault::{Exception, Fault};

/// The version of stored ids. It must not change.
const VERSION: u8 = 12;

/// What an OpenWire consumer gets as a message's content.
#[derive(Clone, Copy)]
pub(crate) enum Content<'a> {
    Null,
    /// The body; for a text message, in modified UTF-8 and behind its length.
    Body,
    /// These bytes, which the body does not restore, and their [`shape`].
    Original(&'a [u8], Text<'a>),
}

/// What only some messages have. It is last in the head, where earlier releases ignore it.
#[derive(Clone, Copy, Default)]
pub(crate) struct Extras<'a> {
    /// See [`Message::transaction_id`].
    pub(crate) transaction_id: Option<&'a [u8]>,
    /// The content as its sender compressed it, for OpenWire consumers.
    pub(crate) compressed: Option<&'a [u8]>,
}

/// A stored message without its body.
#[derive(Clone, Copy)]
pub(crate) struct Head<'a> {
    pub(crate) kind: u8,
    /// A temporary `reply_to` has the broker's name for it.
    pub(crate) fields: Fields<'a>,
    pub(crate) id: MessageId<'a>,
    pub(crate) user: Option<Text<'a>>,
    pub(crate) properties: Option<&'a [u8]>,
    pub(crate) content: Content<'a>,
    pub(crate) extras: Extras<'a>,
}

impl<'a> Head<'a> {
    #[inline]
    pub(crate) fn read(head: &'a [u8]) -> Result<Head<'a>, Malformed> {
        let r = &mut Reader(head);
        Ok(Head {
            kind: r.u8()?,
            fields: Fields::read(r)?,
            id: MessageId::read(r, VERSION)?.ok_or(Malformed::Null)?,
            user: r.text()?,
            properties: r.bytes()?,
            content: match r.u8()? {
                0 => Content::Null,
                1 => Content::Body,
                _ => Content::Original(r.sized()?, r.utf()?),
            },
            extras: match r.0 {
                [] => Extras::default(),
                _ => Extras { transaction_id: r.bytes()?, compressed: r.bytes()? },
            },
        })
    }

    /// The group in a head, without reading the rest.
    #[inline]
    pub(super) fn group(head: &[u8]) -> Option<Text<'_>> {
        Reader(head.get(1..)?).text().ok()?
    }

    #[inline]
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.push(self.kind);
        self.fields.write(out);
        self.id.write(out, VERSION);
        out.put_text(self.user);
        out.put_bytes(self.properties);
        match self.content {
            Content::Null => out.push(0),
            Content::Body => out.push(1),
            Content::Original(bytes, shape) => {
                out.push(2);
                out.put_sized(bytes);
                out.put_utf(shape);
            }
        }
        let Extras { transaction_id, compressed } = self.extras;
        if transaction_id.or(compressed).is_some() {
            out.put_bytes(transaction_id);
            out.put_bytes(compressed);
        }
    }
}

/// The content of a map or stream message as a value; `None` for other types.
pub(super) fn structured(kind: u8, content: &[u8]) -> Result<Option<Typed>, Malformed> {
    Ok(match kind {
        types::MAP_MESSAGE => Some(Typed::Map(values::read_map(content)?)),
        types::STREAM_MESSAGE => Some(Typed::List(values::read_stream(content)?)),
        _ => None,
    })
}

pub(crate) fn too_large(bytes_max: usize) -> Fault {
    let text = format!("the message is larger than {bytes_max} bytes (limits.message_bytes_max)");
    Exception::ResourceAllocation.with(text)
}

/// A buffer that takes at most so many bytes. JSON can be six times as long as its value.
struct Limited(Vec<u8>, usize);

impl io::Write for Limited {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(&bytes[..bytes.len().min(self.1 - self.0.len())])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The content of a bytes message begins with its length. The Java client deflates its whole buffer,
/// so padding may follow the body.
fn inflate_bytes(content: &[u8], bytes_max: usize) -> Result<Vec<u8>, Fault> {
    let mut r = Reader(content);
    let len = r.i32()?.cast_unsigned() as usize;
    if len > bytes_max {
        return Err(too_large(bytes_max));
    }
    match decompress_to_vec_zlib_with_limit(r.0, len) {
        Ok(body) if body.len() == len => Ok(body),
        Err(padded) if padded.status == TINFLStatus::HasMoreOutput => Ok(padded.output),
        _ => Err(Exception::MessageFormat
            .with(format!("the compressed body is not valid zlib data of {len} bytes"))),
    }
}

pub(crate) fn inflate(kind: u8, content: &[u8], bytes_max: usize) -> Result<Vec<u8>, Fault> {
    if kind == types::BYTES_MESSAGE {
        return inflate_bytes(content, bytes_max);
    }
    // A map or stream is kept twice.
    let is_structured = matches!(kind, types::MAP_MESSAGE | types::STREAM_MESSAGE);
    let limit = if is_structured { bytes_max / 2 } else { bytes_max };
    decompress_to_vec_zlib_with_limit(content, limit).map_err(|error| match error.status {
        TINFLStatus::HasMoreOutput => too_large(bytes_max),
        _ => Exception::MessageFormat.with("the compressed body is not valid zlib data"),
    })
}

/// Appends the head and the body of a message to `chunk`, and returns where they are. Nothing is
/// appended if the message is refused.
#[inline]
pub(crate) fn store(
    chunk: &mut Vec<u8>,
    kind: u8,
    message: &Message<'_>,
    bytes_max: usize,
) -> Result<(Span, Span), Fault> {
    let (inflated, text, json, shape);
    let mut sent = message.content.unwrap_or_default();
    if message.compressed && !sent.is_empty() {
        inflated = inflate(kind, sent, bytes_max)?;
        sent = &inflated;
    }
    let (mut body, mut content) = (sent, Content::Body);
    if let Some(value) = structured(kind, sent)? {
        let mut limited = Limited(Vec::new(), bytes_max.saturating_sub(sent.len()));
        serde_json::to_writer(&mut limited, &value).map_err(|_| too_large(bytes_max))?;
        (json, shape) = (limited.0, shape::of(&value));
        (body, content) = (&json, Content::Original(sent, Text(shape.as_bytes())));
    } else if message.content.is_none() {
        content = Content::Null;
    } else if kind == types::TEXT_MESSAGE {
        // Clients write a null text as no bytes, or as a negative length.
        let is_null = sent.is_empty() || Reader(sent).i32()? < 0;
        let encoded = Text(if is_null { &[] } else { Reader(sent).sized()? });
        if encoded.is_longer_than(bytes_max) {
            return Err(too_large(bytes_max));
        }
        text = encoded.decode();
        body = text.as_bytes();
        if is_null {
            content = Content::Null;
        } else if matches!(&text, Cow::Owned(text) if text.contains(char::REPLACEMENT_CHARACTER)) {
            content = Content::Original(sent, Text::default());
        }
    }
    let kept = if let Content::Original(bytes, _) = content { bytes.len() } else { 0 };
    if kept + body.len() > bytes_max {
        return Err(too_large(bytes_max));
    }
    // Storing the content twice must save consumers much.
    let is_worthwhile = |bytes: &&[u8]| {
        bytes.len() < sent.len() / 2 && kept + body.len() + bytes.len() <= bytes_max
    };
    let compressed = message.content.filter(|_| message.compressed).filter(is_worthwhile);
    let Message { fields, id, user, properties, transaction_id, .. } = *message;
    let extras = Extras { transaction_id, compressed };
    let start = chunk.len();
    Head { kind, fields, id, user, properties, content, extras }.write(chunk);
    let spans = (Span::new(start, chunk.len() - start), Span::new(chunk.len(), body.len()));
    chunk.extend_from_slice(body);
    Ok(spans)
}
