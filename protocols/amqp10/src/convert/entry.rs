//! How an entry of RabbitMQ's stream protocol is stored ([`EncodingId::STREAM`]).
//!
//! An entry is an AMQP 1.0 message by convention, and any bytes must come back unchanged, except for
//! a `user-id` that is not the publisher's, which its session moves to an application property. A valid
//! message is split into head and body like one of an AMQP 1.0 client. Anything else is all body.
//! If head and body alone do not restore the entry and its filter value, the head has a prefix: a
//! tag, and the filter value after its length in two bytes. Sections begin with 0, and no tag is 0.

use isthmus_model::stream::FILTER_VALUE;
use isthmus_model::{Encoding, EncodingId, Properties, Table, Typed, Value};

use super::{Amqp10Encoding, Draft};
use crate::codec::code;

/// The entry is the sections and the record's body.
const TAG_SPLIT: u8 = 1;
/// The entry is the sections alone.
const TAG_WHOLE: u8 = 2;

/// The head of a stored entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryHead<'a> {
    /// Empty if the entry has none. It has at most 65,535 bytes.
    pub filter_value: &'a [u8],
    /// The start of the entry; empty if that is no AMQP 1.0 message.
    pub sections: &'a [u8],
    /// Whether `sections` is the whole entry, and the record's body a copy for other protocols.
    pub is_whole: bool,
}

impl<'a> EntryHead<'a> {
    /// Reads a stored head.
    #[inline]
    pub fn read(head: &'a [u8]) -> EntryHead<'a> {
        let [tag @ (TAG_SPLIT | TAG_WHOLE), high, low, rest @ ..] = head else {
            return EntryHead { filter_value: &[], sections: head, is_whole: false };
        };
        let len = u16::from_be_bytes([*high, *low]).into();
        let (filter_value, sections) = rest.split_at_checked(len).unwrap_or_default();
        EntryHead { filter_value, sections, is_whole: *tag == TAG_WHOLE }
    }

    /// Writes it with a prefix.
    pub fn write(&self, out: &mut Vec<u8>) {
        out.push(if self.is_whole { TAG_WHOLE } else { TAG_SPLIT });
        out.extend_from_slice(&(self.filter_value.len() as u16).to_be_bytes());
        out.extend_from_slice(self.filter_value);
        out.extend_from_slice(self.sections);
    }
}

/// How an entry is divided into a record's head and body.
#[derive(Debug, Default)]
pub struct Split {
    /// How many of its bytes are [`EntryHead::sections`].
    pub head_len: usize,
    /// The record's body, if that is not the rest of the entry.
    pub converted: Option<Vec<u8>>,
    /// Whether it has a `user-id`.
    pub names_user: bool,
}

/// Divides an entry.
#[inline]
pub fn split(entry: &[u8]) -> Split {
    match *entry {
        // Most messages are one data section.
        [0, code::SMALL_ULONG, 0x75, code::BINARY8, len, ref body @ ..]
            if body.len() == usize::from(len) =>
        {
            Split { head_len: 5, ..Split::default() }
        }
        [0, code::SMALL_ULONG, 0x75, code::BINARY32, a, b, c, d, ref body @ ..]
            if body.len() == u32::from_be_bytes([a, b, c, d]) as usize =>
        {
            Split { head_len: 8, ..Split::default() }
        }
        [0, code::SMALL_ULONG | code::ULONG | code::SYMBOL8 | code::SYMBOL32, ..] => {
            Draft::read(entry, 0).map(Draft::into_split).unwrap_or_default()
        }
        _ => Split::default(),
    }
}

/// The AMQP 1.0 sections in a stored head, if its publisher has sent any.
#[inline]
pub(crate) fn sections_of(encoding: EncodingId, head: &[u8]) -> Option<&[u8]> {
    match encoding {
        EncodingId::AMQP_1_0 => Some(head),
        EncodingId::STREAM => Some(sections(head)).filter(|sections| !sections.is_empty()),
        _ => None,
    }
}

fn sections(head: &[u8]) -> &[u8] {
    EntryHead::read(head).sections
}

/// Reads the heads of stream protocol entries.
#[derive(Clone, Copy, Debug, Default)]
pub struct EntryEncoding;

impl EntryEncoding {
    /// Other protocols have the filter value in a header, and bridges pass it on there.
    fn add_filter_value(self, head: &[u8], headers: &mut Table) {
        if let Some(value) = self.stream_filter_value(head) {
            headers.merge(&Table(vec![(FILTER_VALUE.to_owned(), Value::String(value))]));
        }
    }
}

impl Encoding for EntryEncoding {
    fn headers(&self, head: &[u8]) -> Table {
        let mut headers = Amqp10Encoding::DEFAULT.headers(sections(head));
        self.add_filter_value(head, &mut headers);
        headers
    }

    fn more_routing_keys(&self, _head: &[u8]) -> Vec<String> {
        Vec::new()
    }

    fn property(&self, head: &[u8], name: &str) -> Option<String> {
        Amqp10Encoding::DEFAULT.property(sections(head), name)
    }

    fn properties(&self, head: &[u8]) -> Properties {
        let mut properties = Amqp10Encoding::DEFAULT.properties(sections(head));
        self.add_filter_value(head, &mut properties.headers);
        properties
    }

    fn typed_body(&self, head: &[u8], body: &[u8]) -> Option<Typed> {
        Amqp10Encoding::DEFAULT.typed_body(sections(head), body)
    }

    fn typed_headers(&self, head: &[u8]) -> Option<Vec<(String, Typed)>> {
        Amqp10Encoding::DEFAULT.typed_headers(sections(head))
    }

    fn is_well_formed(&self, head: &[u8], body: &[u8]) -> bool {
        sections(head).is_empty() || Amqp10Encoding::DEFAULT.is_well_formed(sections(head), body)
    }

    fn may_have_group(&self, head: &[u8]) -> bool {
        Amqp10Encoding::DEFAULT.may_have_group(sections(head))
    }

    fn stream_filter_value(&self, head: &[u8]) -> Option<String> {
        let value = EntryHead::read(head).filter_value;
        (!value.is_empty()).then(|| String::from_utf8_lossy(value).into_owned())
    }
}
