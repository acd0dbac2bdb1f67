//! The header fields of a request, read where they lie.

use std::ops::Range;
use std::slice::Iter;

use bytes::Bytes;
use isthmus_front::origin;

/// The name and the value of a field, as places in the request's head.
pub(crate) type Field = (Range<u16>, Range<u16>);

/// The header fields of a request. Names are in lower case. A request has about ten, so looking
/// through them is cheaper than building a map.
#[derive(Clone, Debug, Default)]
pub(crate) struct Headers {
    head: Bytes,
    fields: Vec<Field>,
    /// The [`length_bit`] of each name. Most names that are asked for are not there.
    lengths: u64,
    is_http_10: bool,
}

fn length_bit(name_bytes: usize) -> u64 {
    1 << (name_bytes % 64)
}

impl Headers {
    /// `fields` must lie within `head`, with their names in lower case.
    pub(crate) fn new(head: Bytes, fields: Vec<Field>, is_http_10: bool) -> Headers {
        let lengths = fields.iter().fold(0, |bits, (name, _)| bits | length_bit(name.len()));
        Headers { head, fields, lengths, is_http_10 }
    }

    /// A part of the request's head.
    #[inline]
    pub(crate) fn bytes(&self, range: &Range<u16>) -> &[u8] {
        &self.head[range.start.into()..range.end.into()]
    }

    /// The name of every field.
    pub(crate) fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.fields.iter().map(|(name, _)| self.bytes(name))
    }

    /// Every value of the field `name`.
    #[inline]
    pub(crate) fn all<'h>(&'h self, name: &str) -> impl Iterator<Item = &'h [u8]> {
        let mut rest = self.fields.iter();
        let may_have = self.lengths & length_bit(name.len()) != 0;
        std::iter::from_fn(move || if may_have { self.next_value(&mut rest, name) } else { None })
    }

    /// Not inlined: a request asks for some twenty names, and one copy of this loop stays in the
    /// processor's cache.
    #[inline(never)]
    fn next_value(&self, rest: &mut Iter<'_, Field>, name: &str) -> Option<&[u8]> {
        let is_named =
            |(known, _): &&Field| known.len() == name.len() && self.bytes(known) == name.as_bytes();
        rest.find(is_named).map(|(_, value)| self.bytes(value))
    }

    /// The first value of the field `name`.
    #[inline]
    pub(crate) fn get(&self, name: &str) -> Option<&[u8]> {
        self.all(name).next()
    }

    /// The first value of the field `name`, if it is ASCII text.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.get(name).and_then(ascii)
    }

    #[inline]
    pub(crate) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Copies fields whose names are in lower case. Together they must have less than 64 KiB.
    pub(crate) fn copy_of<'f>(fields: impl Iterator<Item = (&'f str, &'f [u8])>) -> Headers {
        let mut head = Vec::with_capacity(1_024);
        let mut add = |bytes: &[u8]| {
            let start = head.len() as u16;
            head.extend_from_slice(bytes);
            start..head.len() as u16
        };
        let fields = fields.map(|(name, value)| (add(name.as_bytes()), add(value))).collect();
        Headers::new(head.into(), fields, false)
    }

    /// Headers with these names and values.
    #[cfg(test)]
    pub(crate) fn of<T: AsRef<str>>(pairs: &[(T, T)]) -> Headers {
        Headers::copy_of(
            pairs.iter().map(|(name, value)| (name.as_ref(), value.as_ref().as_bytes())),
        )
    }
}

/// A field's value, if it is ASCII text.
pub(crate) fn ascii(value: &[u8]) -> Option<&str> {
    std::str::from_utf8(value).ok().filter(|text| text.is_ascii())
}

impl origin::Headers for Headers {
    fn values_of(&self, name: &'static str) -> impl Iterator<Item = &[u8]> {
        self.all(name)
    }

    fn is_http_10(&self) -> bool {
        self.is_http_10
    }
}
