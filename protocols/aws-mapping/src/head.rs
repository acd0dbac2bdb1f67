//! The head of a stored message that came by SQS or SNS ([`EncodingId::AWS`]).
//!
//! It begins with what each message has, in 42 bytes: the version, flags, the message's id, the MD5
//! of its body, and when it was sent, in milliseconds since 1970. Behind that are fields, each with
//! its kind and its length. All of it is written once, when the message is sent, so that receiving
//! it computes nothing.
//!
//! A head that a bridge wrote has two views. SQS and SNS receivers get its attributes, exactly as they
//! were sent. Other protocols get the properties that the bridge gave it, with the bridge's marks.

use std::borrow::Cow;

use isthmus_model::{Batch, EncodingId, Properties, Record, Value};

use crate::attribute::Attribute;
use crate::properties::{attribute_of, property_attributes, take, value_of};
use crate::text::uuid;

/// The header that has a message's deduplication id.
pub const DEDUPLICATION_ID: &str = "MessageDeduplicationId";

/// The system attribute, and the header, with X-Ray's trace header.
pub const TRACE_HEADER: &str = "AWSTraceHeader";

/// The first byte.
const VERSION: u8 = 1;

/// The body lies as bytes, and SQS clients get it in base64.
const IS_BASE64: u8 = 1;

/// The flags in [`Field::Bridged`].
const IS_DURABLE: u8 = 1;
const IS_TEXT: u8 = 2;
const IS_BYTES: u8 = 4;

/// Bytes before the fields.
const FIXED: usize = 42;

/// Kinds of fields. Their numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Field {
    /// The group's name.
    Group = 1,
    /// What tells it from others.
    DeduplicationId = 2,
    /// Who has sent it.
    Sender = 3,
    /// X-Ray's header.
    TraceHeader = 4,
    /// The MD5 of all attributes.
    AttributesMd5 = 5,
    /// An attribute: name, type and value.
    Attribute = 6,
    /// The subject of a notification.
    Subject = 7,
    /// A protocol of SNS, and the text that it gets in place of the body.
    Variant = 8,
    /// The id of the FIFO topic that it was published to.
    Topic = 9,
    /// Its number in that topic.
    Sequence = 10,
    /// It stands for the confirmation of a subscription in this state.
    Confirmation = 11,
    /// The signature of its envelope for queues.
    Signature = 12,
    /// One byte of flags. Other protocols get only the next two kinds, and the group. Since format 4.
    Bridged = 13,
    /// A property, encoded like an attribute.
    Property = 14,
    /// A header, encoded like an attribute.
    Header = 15,
    /// The phone number or platform endpoint of a direct publish, or the channel of a captured
    /// message. Only SNS's own queues have it. Since format 4.
    Recipient = 20,
}

/// What each message has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fixed {
    /// Whether its body lies as bytes, and is base64 for SQS clients.
    pub is_base64: bool,
    /// Its id.
    pub message_id: [u8; 16],
    /// The MD5 of the body as SQS clients have it.
    pub body_md5: [u8; 16],
    /// When it was sent, in milliseconds since 1970.
    pub sent_ms: u64,
}

impl Fixed {
    /// Begins a head.
    #[inline]
    pub fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&[VERSION, if self.is_base64 { IS_BASE64 } else { 0 }]);
        out.extend_from_slice(&self.message_id);
        out.extend_from_slice(&self.body_md5);
        out.extend_from_slice(&self.sent_ms.to_le_bytes());
    }
}

/// Writes a field.
#[inline]
pub fn write_field(out: &mut Vec<u8>, field: Field, value: &[u8]) {
    out.push(field as u8);
    write_bytes(out, value);
}

/// Writes an attribute as a field.
pub fn write_attribute(out: &mut Vec<u8>, attribute: &Attribute<'_>) {
    write_named(out, Field::Attribute, attribute);
}

/// Writes the group and the subject, and `properties` as all that other protocols get.
pub fn write_bridged(out: &mut Vec<u8>, properties: &Properties) {
    for (field, text) in
        [(Field::Group, &properties.group_id), (Field::Subject, &properties.subject)]
    {
        if let Some(text) = text {
            write_field(out, field, text.as_bytes());
        }
    }
    let body =
        properties.body_is_text.map_or(0, |is_text| if is_text { IS_TEXT } else { IS_BYTES });
    write_field(out, Field::Bridged, &[body | if properties.durable { IS_DURABLE } else { 0 }]);
    for property in property_attributes(properties).into_iter().flatten() {
        write_named(out, Field::Property, &property);
    }
    for header in properties.headers.0.iter().filter_map(|(name, value)| attribute_of(name, value))
    {
        write_named(out, Field::Header, &header);
    }
}

fn write_named(out: &mut Vec<u8>, field: Field, attribute: &Attribute<'_>) {
    let len = 8 + attribute.name.len() + attribute.kind.len() + attribute.value.len();
    out.push(field as u8);
    out.extend_from_slice(&u32::try_from(len).unwrap_or(u32::MAX).to_le_bytes());
    write_bytes(out, attribute.name.as_bytes());
    write_bytes(out, attribute.kind.as_bytes());
    out.extend_from_slice(&attribute.value);
}

/// Writes the text that one protocol gets.
pub fn write_variant(out: &mut Vec<u8>, protocol: &str, text: &str) {
    write_field(out, Field::Variant, [protocol, " ", text].concat().as_bytes());
}

/// Writes bytes behind their length. A request is far smaller than 4 GiB.
#[inline]
fn write_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes());
    out.extend_from_slice(bytes);
}

/// Takes bytes behind their length.
#[inline]
fn take_bytes<'h>(rest: &mut &'h [u8]) -> Option<&'h [u8]> {
    let (len, behind) = rest.split_first_chunk::<4>()?;
    let (bytes, behind) = behind.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    *rest = behind;
    Some(bytes)
}

/// A stored head.
#[derive(Clone, Copy, Debug)]
pub struct Head<'h> {
    /// What precedes the fields.
    pub fixed: Fixed,
    fields: &'h [u8],
}

impl<'h> Head<'h> {
    /// The head of a message, unless it came by another protocol.
    #[inline]
    pub fn of(batch: &'h Batch, record: &Record) -> Option<Head<'h>> {
        Head::read(batch.head(record)).filter(|_| batch.encoding == EncodingId::AWS)
    }

    /// Reads it; `None` if it is none.
    #[inline]
    pub fn read(head: &'h [u8]) -> Option<Head<'h>> {
        let (fixed, fields) = head.split_first_chunk::<FIXED>()?;
        let (&[version, flags], rest) = fixed.split_first_chunk::<2>()?;
        let (message_id, rest) = rest.split_first_chunk::<16>()?;
        let (body_md5, rest) = rest.split_first_chunk::<16>()?;
        let sent_ms = u64::from_le_bytes(rest.try_into().ok()?);
        let is_base64 = flags & IS_BASE64 != 0;
        let fixed = Fixed { is_base64, message_id: *message_id, body_md5: *body_md5, sent_ms };
        (version == VERSION).then_some(Head { fixed, fields })
    }

    /// Every field, with the number of its kind.
    #[inline]
    fn fields(self) -> impl Iterator<Item = (u8, &'h [u8])> {
        let mut rest = self.fields;
        std::iter::from_fn(move || {
            let (kind, behind) = rest.split_first()?;
            rest = behind;
            Some((*kind, take_bytes(&mut rest)?))
        })
    }

    /// The field of this kind, if it is there.
    #[inline]
    pub fn field(self, field: Field) -> Option<&'h [u8]> {
        self.fields().find(|(kind, _)| *kind == field as u8).map(|(_, value)| value)
    }

    /// The field of this kind, as a text.
    #[inline]
    pub fn text(self, field: Field) -> Option<&'h str> {
        std::str::from_utf8(self.field(field)?).ok()
    }

    /// The text that `protocol` gets in place of the body.
    pub fn variant(self, protocol: &str) -> Option<&'h str> {
        let mut variants = self.fields().filter(|(kind, _)| *kind == Field::Variant as u8);
        let text =
            variants.find_map(|(_, v)| v.strip_prefix(protocol.as_bytes())?.strip_prefix(b" "));
        std::str::from_utf8(text?).ok()
    }

    /// Every protocol with a text of its own, and that text.
    pub fn variants(self) -> impl Iterator<Item = (&'h str, &'h str)> {
        let variants = self.fields().filter(|(kind, _)| *kind == Field::Variant as u8);
        variants.filter_map(|(_, value)| std::str::from_utf8(value).ok()?.split_once(' '))
    }

    /// Every attribute.
    pub fn attributes(self) -> impl Iterator<Item = Attribute<'h>> {
        self.named(Field::Attribute)
    }

    /// The message as other protocols see it.
    pub fn properties(self) -> Properties {
        let text = |field| self.text(field).map(str::to_owned);
        let mut neutral = Properties { group_id: text(Field::Group), ..Properties::default() };
        if let Some(&[flags]) = self.field(Field::Bridged) {
            neutral.durable = flags & IS_DURABLE != 0;
            neutral.body_is_text =
                (flags & (IS_TEXT | IS_BYTES) != 0).then_some(flags & IS_TEXT != 0);
            self.named(Field::Property).for_each(|property| take(&mut neutral, &property));
            let headers = self.named(Field::Header);
            neutral.headers.0.extend(headers.map(|each| (each.name.to_string(), value_of(&each))));
            return neutral;
        }
        neutral.message_id = Some(Value::String(uuid(&self.fixed.message_id)));
        neutral.durable = true;
        neutral.subject = text(Field::Subject);
        neutral.user_id = text(Field::Sender);
        neutral.timestamp_ms = i64::try_from(self.fixed.sent_ms).ok();
        neutral.body_is_text = Some(!self.fixed.is_base64);
        for (name, field) in
            [(DEDUPLICATION_ID, Field::DeduplicationId), (TRACE_HEADER, Field::TraceHeader)]
        {
            neutral
                .headers
                .0
                .extend(text(field).map(|text| (name.to_owned(), Value::String(text))));
        }
        self.attributes().for_each(|attribute| take(&mut neutral, &attribute));
        neutral
    }

    fn named(self, field: Field) -> impl Iterator<Item = Attribute<'h>> {
        let attributes = self.fields().filter(move |(kind, _)| *kind == field as u8);
        attributes.filter_map(|(_, mut rest)| {
            let name = std::str::from_utf8(take_bytes(&mut rest)?).ok()?;
            let kind = std::str::from_utf8(take_bytes(&mut rest)?).ok()?;
            Some(Attribute {
                name: Cow::Borrowed(name),
                kind: Cow::Borrowed(kind),
                value: Cow::Borrowed(rest),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use isthmus_model::Table;

    use super::*;

    const FIXED_PART: Fixed =
        Fixed { is_base64: true, message_id: [0xab; 16], body_md5: [2; 16], sent_ms: 1 << 40 };

    #[test]
    fn what_was_written_is_read() {
        let attributes =
            [Attribute::of_text("a", "String", "x"), Attribute::of_text("b", "Number", "")];
        let mut head = Vec::new();
        FIXED_PART.write(&mut head);
        assert_eq!(head.len(), FIXED);
        write_field(&mut head, Field::Group, b"group");
        attributes.iter().for_each(|attribute| write_attribute(&mut head, attribute));
        write_field(&mut head, Field::Sender, b"guest");
        let read = Head::read(&head).expect("a head");
        assert_eq!(read.fixed, FIXED_PART);
        assert_eq!(
            (read.text(Field::Group), read.text(Field::Sender)),
            (Some("group"), Some("guest"))
        );
        assert_eq!(read.field(Field::TraceHeader), None);
        assert_eq!(read.attributes().collect::<Vec<_>>(), attributes);
        assert_eq!(uuid(&read.fixed.message_id), "abababab-abab-abab-abab-abababababab");
    }

    #[test]
    fn a_bridged_head_has_two_views() {
        let headers = [
            ("n", Value::Int(1 << 40)),
            ("no name", Value::Null),
            ("Isthmus.Type", Value::Bool(true)),
        ];
        let attribute = Attribute::of_text("n", "Number", "1.50");
        for (durable, body_is_text) in [(true, None), (false, Some(true)), (true, Some(false))] {
            let properties = Properties {
                correlation_id: Some(Value::Binary(vec![255])),
                subject: Some("s".to_owned()),
                group_id: Some("g".to_owned()),
                priority: Some(3),
                headers: Table(headers.iter().map(|(n, v)| ((*n).to_owned(), v.clone())).collect()),
                durable,
                body_is_text,
                ..Properties::default()
            };
            let mut head = Vec::new();
            FIXED_PART.write(&mut head);
            write_bridged(&mut head, &properties);
            write_attribute(&mut head, &attribute);
            let read = Head::read(&head).expect("a head");
            assert_eq!(read.properties(), properties);
            assert!(read.attributes().eq([attribute.clone()]));
        }
    }
}
