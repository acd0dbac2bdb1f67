//! The head of a stored message that came by SQS or SNS ([`EncodingId::AWS`]).
//!
//! It begins with what each message has, in 42 bytes: the version, flags, the message's id, the MD5
//! of its body, and when it was sent, in milliseconds since 1970. Behind that are fields, each with
//! its kind and its length. All of it is written once, when the message is sent, so that receiving
//! it computes nothing.

use std::borrow::Cow;

use isthmus_aws_mapping::Attribute;
use isthmus_model::{Batch, Delivery, EncodingId, IdSalt, Record, Sequence, Stamp};

use crate::body_md5::md5_of;

/// The first byte.
const VERSION: u8 = 1;

/// The body lies as bytes, and SQS clients get it in base64.
const IS_BASE64: u8 = 1;

/// Bytes before the fields.
const FIXED: usize = 42;

/// Kinds of fields. Their numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Field {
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
}

/// What each message has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fixed {
    /// Whether its body lies as bytes, and is base64 for SQS clients.
    pub(crate) is_base64: bool,
    /// Its id.
    pub(crate) message_id: [u8; 16],
    /// The MD5 of the body as SQS clients have it.
    pub(crate) body_md5: [u8; 16],
    /// When it was sent, in milliseconds since 1970.
    pub(crate) sent_ms: u64,
}

impl Fixed {
    /// Begins a head.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&[VERSION, if self.is_base64 { IS_BASE64 } else { 0 }]);
        out.extend_from_slice(&self.message_id);
        out.extend_from_slice(&self.body_md5);
        out.extend_from_slice(&self.sent_ms.to_le_bytes());
    }
}

/// Writes a field.
pub(crate) fn write_field(out: &mut Vec<u8>, field: Field, value: &[u8]) {
    out.push(field as u8);
    write_bytes(out, value);
}

/// Writes an attribute as a field.
pub(crate) fn write_attribute(out: &mut Vec<u8>, attribute: &Attribute<'_>) {
    let len = 8 + attribute.name.len() + attribute.kind.len() + attribute.value.len();
    out.push(Field::Attribute as u8);
    out.extend_from_slice(&u32::try_from(len).unwrap_or(u32::MAX).to_le_bytes());
    write_bytes(out, attribute.name.as_bytes());
    write_bytes(out, attribute.kind.as_bytes());
    out.extend_from_slice(&attribute.value);
}

/// Writes the text that one protocol gets.
pub(crate) fn write_variant(out: &mut Vec<u8>, protocol: &str, text: &str) {
    write_field(out, Field::Variant, [protocol, " ", text].concat().as_bytes());
}

/// Writes bytes behind their length. A request is far smaller than 4 GiB.
fn write_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes());
    out.extend_from_slice(bytes);
}

/// Takes bytes behind their length.
fn take_bytes<'h>(rest: &mut &'h [u8]) -> Option<&'h [u8]> {
    let (len, behind) = rest.split_first_chunk::<4>()?;
    let (bytes, behind) = behind.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    *rest = behind;
    Some(bytes)
}

/// A stored head.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head<'h> {
    pub(crate) fixed: Fixed,
    fields: &'h [u8],
}

impl<'h> Head<'h> {
    /// The head of a message, unless it came by another protocol.
    pub(crate) fn of(batch: &'h Batch, record: &Record) -> Option<Head<'h>> {
        Head::read(batch.head(record)).filter(|_| batch.encoding == EncodingId::AWS)
    }

    /// Reads it; `None` if it is none.
    pub(crate) fn read(head: &'h [u8]) -> Option<Head<'h>> {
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
    fn fields(self) -> impl Iterator<Item = (u8, &'h [u8])> {
        let mut rest = self.fields;
        std::iter::from_fn(move || {
            let (kind, behind) = rest.split_first()?;
            rest = behind;
            Some((*kind, take_bytes(&mut rest)?))
        })
    }

    /// The field of this kind, if it is there.
    pub(crate) fn field(self, field: Field) -> Option<&'h [u8]> {
        self.fields().find(|(kind, _)| *kind == field as u8).map(|(_, value)| value)
    }

    /// The field of this kind, as a text.
    pub(crate) fn text(self, field: Field) -> Option<&'h str> {
        std::str::from_utf8(self.field(field)?).ok()
    }

    /// The text that `protocol` gets in place of the body.
    pub(crate) fn variant(self, protocol: &str) -> Option<&'h str> {
        let mut variants = self.fields().filter(|(kind, _)| *kind == Field::Variant as u8);
        let text =
            variants.find_map(|(_, v)| v.strip_prefix(protocol.as_bytes())?.strip_prefix(b" "));
        std::str::from_utf8(text?).ok()
    }

    /// Every attribute.
    pub(crate) fn attributes(self) -> impl Iterator<Item = Attribute<'h>> {
        let attributes = self.fields().filter(|(kind, _)| *kind == Field::Attribute as u8);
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

/// The id of the message `sequence` of a run that another protocol has sent.
pub(crate) fn id_of_place(run: &Delivery, sequence: Sequence) -> [u8; 16] {
    if run.salt == IdSalt::NONE {
        return (u128::from(run.queue.0) << 64 | u128::from(sequence)).to_be_bytes();
    }
    let place = [run.salt.0, run.queue.0, sequence].map(u64::to_be_bytes);
    as_uuid(md5_of(place.as_flattened()))
}

/// The id of a notification that another protocol has published.
pub(crate) fn id_of_stamp(stamp: Stamp) -> [u8; 16] {
    as_uuid(md5_of([stamp.salt.0, stamp.at.0].map(u64::to_be_bytes).as_flattened()))
}

/// Sets the bits that make random bytes a version 4 UUID (RFC 9562).
pub(crate) fn as_uuid(mut id: [u8; 16]) -> [u8; 16] {
    id[6] = id[6] & 0x0f | 0x40;
    id[8] = id[8] & 0x3f | 0x80;
    id
}

/// The id of a message as SQS shows it.
pub(crate) fn uuid(id: &[u8; 16]) -> String {
    String::from_utf8(uuid_digits(id).into()).unwrap_or_default()
}

/// Reads what [`uuid`] writes.
pub(crate) fn parse_uuid(text: &str) -> Option<[u8; 16]> {
    let digits = text.chars().filter_map(|digit| digit.to_digit(16));
    let id = digits.fold(0_u128, |id, digit| id << 4 | u128::from(digit)).to_be_bytes();
    (uuid_digits(&id) == *text.as_bytes()).then_some(id)
}

/// As [`uuid`], in ASCII bytes.
pub(crate) fn uuid_digits(id: &[u8; 16]) -> [u8; 36] {
    let (mut digits, mut out) = ([0; 32], [b'-'; 36]);
    crate::answer::write_hex(id, &mut digits);
    for (dashes, part) in [0..8, 8..12, 12..16, 16..20, 20..32].into_iter().enumerate() {
        out[part.start + dashes..part.end + dashes].copy_from_slice(&digits[part]);
    }
    out
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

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

    proptest! {
        #[test]
        fn any_bytes_are_read(mut head in proptest::collection::vec(any::<u8>(), 0..120)) {
            if let Some(first) = head.first_mut() {
                *first = VERSION;
            }
            if let Some(head) = Head::read(&head) {
                head.attributes().for_each(drop);
                head.text(Field::Group);
            }
        }
    }
}
