//! Recognises a SEND with the same headers as an earlier one. Most publishers send many messages to
//! the same destination, and only the body, the id of the receipt and the values of their own
//! headers change. Comparing such headers is cheaper than reading them again, and cheapest with a
//! stencil, for which the values must have the same lengths as before.

use std::ops::Range;

use isthmus_contract::{Stencil, Stencils};
use memchr::{memchr, memchr_iter, memchr2, memrchr};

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
    /// Of heads that were found to be like it.
    stencils: Stencils<Places>,
}

/// Where the heads of one stencil have what is needed of them.
struct Places {
    receipt: Option<Range<usize>>,
    content_length: Option<Range<usize>>,
    body_at: usize,
}

/// What a head says that the template's does not.
struct Head<'a> {
    receipt: Option<&'a str>,
    content_length: Option<usize>,
    body_at: usize,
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
        let (fields, stencils) = (Vec::new(), Stencils::new());
        Some(Template { at, head, receipt: known.receipt, content_length, fields, stencils })
    }

    /// The SEND that `bytes` begin with, if it has this head and is whole. What is `None` may be
    /// one nevertheless, and is to be read.
    pub(super) fn repeated(&mut self, bytes: &'a [u8], limits: &Limits) -> Option<Repeated<'a>> {
        let Head { receipt, content_length, body_at } = match self.fitted(bytes) {
            Some(head) => head,
            None => {
                let head = self.compared(bytes, limits)?;
                // Until a value has changed, one comparison of the whole head is enough.
                if !self.fields.is_empty() {
                    self.stencils.missed(|| Some(stencil(&bytes[..head.body_at])));
                }
                head
            }
        };
        let rest = &bytes[body_at..];
        let len = content_length.or_else(|| memchr(0, rest))?;
        let is_whole = len <= limits.body_bytes_max && rest.get(len) == Some(&0);
        is_whole.then(|| Repeated { receipt, body: body_at..body_at + len })
    }

    /// The head that `bytes` begin with, if it fits a stencil. [`Template::compared`] gives the same.
    #[inline]
    fn fitted(&self, bytes: &'a [u8]) -> Option<Head<'a>> {
        let places = self.stencils.find_at_start(bytes)?;
        let head = &bytes[..places.body_at];
        // A stencil cannot rule out the beginning of an escape sequence.
        if memchr(b'\\', head).is_some() {
            return None;
        }
        let receipt = match places.receipt.clone() {
            Some(value) => Some(receipt_id(&head[value])?),
            None => None,
        };
        let content_length = match places.content_length.clone() {
            Some(value) => Some(decimal(&head[value])?),
            None => None,
        };
        Some(Head { receipt, content_length, body_at: places.body_at })
    }

    /// The head that `bytes` begin with, if it is the template's but for values that may change.
    fn compared(&mut self, bytes: &'a [u8], limits: &Limits) -> Option<Head<'a>> {
        // A head that ends within this breaks neither limit.
        let head = &bytes[..bytes.len().min(limits.line_bytes_max).min(limits.head_bytes_max)];
        let (mut receipt, mut content_length) = (self.receipt, self.content_length);
        let (mut rest, mut own_at, mut next) = (head, 0, 0);
        loop {
            let field = self.fields.get(next);
            let fixed = &self.head[own_at..field.map_or(self.head.len(), |(value, _)| value.start)];
            let Some(behind) = rest.strip_prefix(fixed) else {
                let differs_at = own_at + fixed.iter().zip(rest).position(|(a, b)| a != b)?;
                let field = field_at(self.head, differs_at)?;
                self.fields.insert(next, Some(field).filter(|(value, _)| value.start > own_at)?);
                continue;
            };
            rest = behind;
            let Some((own, field)) = field else { break };
            let value;
            (value, rest) = rest.split_at(plain_len(rest));
            match field {
                Field::Receipt => receipt = Some(receipt_id(value)?),
                Field::ContentLength => content_length = Some(decimal(value)?),
                Field::Other => {}
            }
            (own_at, next) = (own.end, next + 1);
        }
        Some(Head { receipt, content_length, body_at: head.len() - rest.len() })
    }
}

/// The value in `head` that has the byte `at` or ends there, if it may change.
fn field_at(head: &[u8], at: usize) -> Option<(Range<usize>, Field)> {
    let line_at = memrchr(b'\n', &head[..at])? + 1;
    let colon = line_at + memchr(b':', &head[line_at..at])?;
    let end = at + memchr2(b'\r', b'\n', &head[at..])?;
    // Of several headers with one name the first counts.
    let is_first = || {
        let mut before = head[..line_at].split(|byte| *byte == b'\n');
        !before.any(|line| line.starts_with(&head[line_at..=colon]))
    };
    let is_whole = matches!(head[end..], [b'\n', ..] | [b'\r', b'\n', ..]);
    let field = match std::str::from_utf8(&head[line_at..colon]).ok()? {
        "receipt" => is_first().then_some(Field::Receipt)?,
        "content-length" => is_first().then_some(Field::ContentLength)?,
        name if KnownHeaders::has(name) => return None,
        _ => Field::Other,
    };
    is_whole.then_some((colon + 1..end, field))
}

/// The stencil of `head`, in which all values are open that may change.
fn stencil(head: &[u8]) -> (Stencil, Places) {
    let mut stencil = Stencil::of(head);
    let mut places = Places { receipt: None, content_length: None, body_at: head.len() };
    for line_end in memchr_iter(b'\n', head) {
        let end = line_end - usize::from(head[line_end - 1] == b'\r');
        let Some((value, field)) = field_at(head, end) else { continue };
        stencil.open(value.clone(), Stencil::PRINTABLE);
        match field {
            Field::Receipt => places.receipt = Some(value),
            Field::ContentLength => places.content_length = Some(value),
            Field::Other => {}
        }
    }
    (stencil, places)
}

#[inline]
fn receipt_id(value: &[u8]) -> Option<&str> {
    // STOMP 1.0 drops blanks before a value.
    std::str::from_utf8(value).ok().filter(|id| !id.starts_with(' '))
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
