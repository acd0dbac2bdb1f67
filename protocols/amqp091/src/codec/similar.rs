//! Recognises a publish of the same form as an earlier one, in place of reading it with
//! [`peek`](super::publish::peek). Both give the same record.
//!
//! The routing key, the size of the body and all values that the broker only passes on may differ.
//! Lengths, names, types and what the broker acts on must be the same.

use isthmus_contract::{Stencil, Stencils};
use isthmus_model::{Record, Span};

use super::frame::{self, BODY, END, PREFIX_BYTES};
use super::head::Head;
use super::publish::Limits;

/// Octets of the body's size, which stands right before the head.
const BODY_SIZE_BYTES: usize = 8;

/// The forms that publishes of one channel had.
#[derive(Debug)]
pub struct Shapes {
    /// Of method frame and content header. Each has a record whose offsets count from the method
    /// frame, and whose body is left open.
    stencils: Stencils<Record>,
    channel: u16,
    /// The largest body that is permitted and fits one frame.
    body_max: u32,
}

impl Shapes {
    /// None yet.
    pub fn new(channel: u16, limits: Limits) -> Shapes {
        let body_max = limits.body_max.min(limits.payload_max.into()) as u32;
        Shapes { stencils: Stencils::new(), channel, body_max }
    }

    /// The message that begins in `bytes` at `at`, if it has a known form and is whole; and where
    /// the next frame begins.
    #[inline]
    pub fn recognise(&self, bytes: &[u8], at: usize) -> Option<(Record, usize)> {
        let frames = &bytes[at..];
        let form = self.stencils.find_at_start(frames)?;
        let size = frames[..form.head.start as usize].last_chunk::<BODY_SIZE_BYTES>()?;
        let size = u32::try_from(u64::from_be_bytes(*size)).ok()?;
        let header_end = at + form.head.end() as usize;
        let (mut body, mut end) = (Span::new(header_end + 1, 0), header_end + 1);
        if size > 0 {
            let (between, rest) = bytes[header_end..].split_first_chunk()?;
            let is_whole = *between == frame::between(BODY, self.channel, size)
                && size <= self.body_max
                && rest.get(size as usize) == Some(&END);
            if !is_whole {
                return None;
            }
            body = Span::new(end + PREFIX_BYTES, size as usize);
            end = body.end() as usize + 1;
        }
        Some((Record { body, ..moved(form, |start| start + at as u32) }, end))
    }

    /// Notes that `record`, which begins in `bytes` at `at`, had to be read.
    #[inline]
    pub fn missed(&mut self, bytes: &[u8], at: usize, record: &Record) {
        self.stencils.missed(|| {
            let form = moved(record, |start| start - at as u32);
            Some((stencil(&bytes[at..=record.head.end() as usize], &form)?, form))
        });
    }
}

/// `record` with other starts of exchange, routing key and head.
#[inline]
fn moved(record: &Record, to: impl Fn(u32) -> u32) -> Record {
    let mut record = *record;
    for span in [&mut record.exchange, &mut record.routing_key, &mut record.head] {
        span.start = to(span.start);
    }
    record
}

/// The stencil of the method frame and content header in `frames`, which `record` points into.
fn stencil(frames: &[u8], record: &Record) -> Option<Stencil> {
    let mut stencil = Stencil::of(frames);
    let (key, head_at) = (record.routing_key, record.head.start as usize);
    // Other keys would have to be checked for UTF-8.
    if key.of(frames).is_ascii() {
        stencil.open(key.start as usize..key.end() as usize, 0..=0x7f);
    }
    stencil.open(head_at - BODY_SIZE_BYTES..head_at, Stencil::ANY);
    let open = |value: std::ops::Range<usize>| {
        stencil.open(head_at + value.start..head_at + value.end, Stencil::ANY);
    };
    Head::for_opaque_values(record.head.of(frames), open).ok()?;
    Some(stencil)
}
