//! Recognises a SEND with the same headers as an earlier one. Most publishers send many messages to
//! the same destination, and only the body, the id of the receipt and the values of their own
//! headers change. Comparing such headers is cheaper than reading them again.

use std::ops::Range;

use memchr::{memchr, memchr2, memrchr};

use super::send::KnownHeaders;
use crate::codec::{Frame, Limits};

/// The head of a SEND that was taken as one message.
pub(super) struct Template<'a> {
    /// Where the last frame with this head begins in the input.
    pub(super) at: usize,
    /// From its command to its empty line.
    head: &'a [u8],
    receipt: Option<&'a str>,
    content_length: Option<usize>,
    /// The values in `head` that later frames have changed, in order.
    fields: Vec<(Range<usize>, Field)>,
}

/// A header whose value may differ from the template's.
#[derive(Clone, Copy)]
enum Field {
    Receipt,
    ContentLength,
    /// The broker only passes it on.
    Other,
}

/// What is new in a SEND.
pub(super) struct Repeated<'a> {
    pub(super) receipt: Option<&'a str>,
    /// Where the body lies in the frame. The frame's NUL follows it.
    pub(super) body: Range<usize>,
}

impl<'a> Template<'a> {
    /// That of `frame`, which `bytes` begin with and which begins at `at`; `None` if what it came
    /// to is more than its head says.
    pub(super) fn of(
        frame: &Frame<'a>,
        known: &KnownHeaders<'a>,
        bytes: &'a [u8],
        at: usize,
    ) -> Option<Template<'a>> {
        // A temporary destination may have been made for this frame.
        if known.reply_to.is_some() || known.receipt.is_some_and(|id| id.contains('\\')) {
            return None;
        }
        let content_length = frame.has_content_length.then_some(frame.body.len());
        let head = &bytes[..frame.body_at];
        Some(Template { at, head, receipt: known.receipt, content_length, fields: Vec::new() })
    }

    /// The SEND that `bytes` begin with, if it has this head and is whole. What is `None` may be
    /// one nevertheless, and is to be read.
    pub(super) fn repeated(&mut self, bytes: &'a [u8], limits: &Limits) -> Option<Repeated<'a>> {
        // A head that ends within this breaks neither limit.
        let head = &bytes[..bytes.len().min(limits.line_bytes_max).min(limits.head_bytes_max)];
        let (mut receipt, mut content_length) = (self.receipt, self.content_length);
        let (mut rest, mut own_at, mut next) = (head, 0, 0);
        loop {
            let field = self.fields.get(next);
            let fixed = &self.head[own_at..field.map_or(self.head.len(), |(value, _)| value.start)];
            let Some(behind) = rest.strip_prefix(fixed) else {
                let differs_at = own_at + fixed.iter().zip(rest).position(|(a, b)| a != b)?;
                let field = self.field_at(differs_at).filter(|(value, _)| value.start > own_at)?;
                self.fields.insert(next, field);
                continue;
            };
            rest = behind;
            let Some((own, field)) = field else { break };
            let value;
            (value, rest) = rest.split_at(plain_len(rest));
            match field {
                // STOMP 1.0 drops blanks before a value.
                Field::Receipt if value.starts_with(b" ") => return None,
                Field::Receipt => receipt = Some(std::str::from_utf8(value).ok()?),
                Field::ContentLength => content_length = Some(decimal(value)?),
                Field::Other => {}
            }
            (own_at, next) = (own.end, next + 1);
        }
        let body_at = head.len() - rest.len();
        let rest = &bytes[body_at..];
        let len = content_length.or_else(|| memchr(0, rest))?;
        let is_whole = len <= limits.body_bytes_max && rest.get(len) == Some(&0);
        is_whole.then(|| Repeated { receipt, body: body_at..body_at + len })
    }

    /// The value in the template's head that has the byte `at` or ends there, if it may change.
    fn field_at(&self, at: usize) -> Option<(Range<usize>, Field)> {
        let line_at = memrchr(b'\n', &self.head[..at])? + 1;
        let colon = line_at + memchr(b':', &self.head[line_at..at])?;
        let end = at + memchr2(b'\r', b'\n', &self.head[at..])?;
        // Of several headers with one name the first counts.
        let is_first = || {
            let mut before = self.head[..line_at].split(|byte| *byte == b'\n');
            !before.any(|line| line.starts_with(&self.head[line_at..=colon]))
        };
        let is_whole = matches!(self.head[end..], [b'\n', ..] | [b'\r', b'\n', ..]);
        let field = match std::str::from_utf8(&self.head[line_at..colon]).ok()? {
            "receipt" => is_first().then_some(Field::Receipt)?,
            "content-length" => is_first().then_some(Field::ContentLength)?,
            name if KnownHeaders::has(name) => return None,
            _ => Field::Other,
        };
        is_whole.then_some((colon + 1..end, field))
    }
}

/// How many bytes at the start are ASCII without control characters and escape sequences.
#[inline]
fn plain_len(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    let (words, tail) = bytes.as_chunks::<8>();
    for (number, word) in words.iter().enumerate() {
        // A subtraction sets the top bit of a byte that is less than what it takes away. It may
        // also mark later bytes by borrowing, but never an earlier one.
        let word = u64::from_le_bytes(*word);
        let controls = word.wrapping_sub(ONES * u64::from(b' '));
        let backslashes = (word ^ (ONES * u64::from(b'\\'))).wrapping_sub(ONES);
        let marks = (word | controls | backslashes) & (ONES << 7);
        if marks != 0 {
            return number * 8 + marks.trailing_zeros() as usize / 8;
        }
    }
    let is_plain = |byte: &&u8| (b' '..0x80).contains(*byte) && **byte != b'\\';
    words.len() * 8 + tail.iter().take_while(is_plain).count()
}

fn decimal(digits: &[u8]) -> Option<usize> {
    let is_number = (1..=9).contains(&digits.len()) && digits.iter().all(u8::is_ascii_digit);
    is_number.then(|| digits.iter().fold(0, |n, digit| n * 10 + usize::from(digit - b'0')))
}
