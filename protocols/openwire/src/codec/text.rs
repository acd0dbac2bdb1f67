//! Java's modified UTF-8: U+0000 is `C0 80`, and a character above U+FFFF is two surrogates of three
//! bytes each.

use std::borrow::Cow;

/// Text as it is on the wire.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Text<'a>(pub &'a [u8]);

impl<'a> Text<'a> {
    /// The text in UTF-8. Lone surrogates, which Java allows, and invalid bytes become U+FFFD.
    pub fn decode(self) -> Cow<'a, str> {
        str::from_utf8(self.0).map_or_else(|_| self.chars().collect(), Cow::Borrowed)
    }

    /// Whether it has more than `bytes_max` bytes in UTF-8, where an invalid byte takes three.
    pub(crate) fn is_longer_than(self, bytes_max: usize) -> bool {
        self.0.len() * 3 > bytes_max && self.chars().map(char::len_utf8).sum::<usize>() > bytes_max
    }

    fn chars(self) -> impl Iterator<Item = char> {
        let mut rest = self.0;
        let low = |byte: u8| u16::from(byte & 0x3f);
        let units = std::iter::from_fn(move || {
            let (unit, len) = match *rest {
                [] => return None,
                [a @ 0..0x80, ..] => (a.into(), 1),
                [a @ 0xc0..0xe0, b @ 0x80..0xc0, ..] => (low(a) << 6 | low(b), 2),
                [a @ 0xe0..0xf0, b @ 0x80..0xc0, c @ 0x80..0xc0, ..] => {
                    (low(a) << 12 | low(b) << 6 | low(c), 3)
                }
                _ => (0xfffd, 1),
            };
            rest = &rest[len..];
            Some(unit)
        });
        char::decode_utf16(units).map(|found| found.unwrap_or(char::REPLACEMENT_CHARACTER))
    }

    /// Whether UTF-8 is the same in both encodings.
    pub(crate) fn is_plain(utf8: &[u8]) -> bool {
        // Without an early exit, so that it is vectorised.
        utf8.iter().fold(true, |plain, byte| plain & (1..0xf0).contains(byte))
    }

    /// `text` in modified UTF-8.
    pub fn encode(text: &str) -> Cow<'_, [u8]> {
        if Text::is_plain(text.as_bytes()) {
            return text.as_bytes().into();
        }
        let mut out = Vec::with_capacity(text.len() + 8);
        let low = |bits: u16| 0x80 | (bits & 0x3f) as u8;
        for unit in text.encode_utf16() {
            match unit {
                1..0x80 => out.push(unit as u8),
                0 | 0x80..0x800 => out.extend([0xc0 | (unit >> 6) as u8, low(unit)]),
                _ => out.extend([0xe0 | (unit >> 12) as u8, low(unit >> 6), low(unit)]),
            }
        }
        out.into()
    }

    /// As many whole characters as fit a field. .NET reads a field's length as a signed number.
    pub(crate) fn shortened(self) -> Text<'a> {
        let is_start = |at: &usize| self.0.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
        let end = (0..=self.0.len().min(i16::MAX as usize)).rev().find(is_start);
        Text(&self.0[..end.unwrap_or(0)])
    }
}
