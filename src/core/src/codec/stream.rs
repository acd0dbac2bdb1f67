//! The facts of streams, and the pages of their segments.
//!
//! ```text
//! chunk   version, first sequence, and a list of groups. A group has messages of one encoding and
//!         the same annotations, as in the log; then a list of (count, milliseconds since the time
//!         before) that says when they were appended
//! index   version, and a list of chunks: first sequence, bytes before it, time of its last
//!         message, offset and length of its page, its Bloom filter. From format 5 on, a length of 0
//!         marks a gap: messages that a salvage could not read
//! ```

use std::sync::Arc;

use bytes::Bytes;
use isthmus_model::timeline::{Timeline, Timelines};
use isthmus_model::{QueueId, Time};

use super::message::{opt_annotations, put_opt_annotations, put_records_of, records};
use super::wire::{DecodeError, Reader, put_bytes, put_opt_uint, put_uint};
use crate::paging::PageKey;
use crate::stream::{Bloom, Control, IndexEntry, Layout, Position, Segment, StreamChange};
use crate::{Fact, MessageRun};

/// The tag of [`Fact::Stream`].
pub(super) const STREAM: u8 = 80;

/// The first bytes of pages. They differ from each other and from those of a queue's page.
const CHUNK: u8 = 0x81;
const INDEX: u8 = 0xc1;

fn put_all(out: &mut Vec<u8>, tag: u8, numbers: &[u64]) {
    out.push(tag);
    numbers.iter().for_each(|number| put_uint(out, *number));
}

fn put_name(out: &mut Vec<u8>, tag: u8, name: &str, number: Option<u64>) {
    out.push(tag);
    put_bytes(out, name.as_bytes());
    put_opt_uint(out, number);
}

pub(super) fn put(out: &mut Vec<u8>, queue: QueueId, change: &StreamChange) {
    put_all(out, STREAM, &[queue.0]);
    match change {
        StreamChange::Trim { first, first_ms } => {
            put_all(out, 1, &[first.sequence, first.bytes, *first_ms]);
        }
        StreamChange::Offset(name, next) => put_name(out, 2, name, *next),
        StreamChange::Publisher(name, id) => put_name(out, 3, name, *id),
        StreamChange::Layout(layout) => {
            put_all(out, 4, &[layout.segment_bytes_max]);
            out.push(layout.filter_bytes);
        }
        StreamChange::Control(control) => {
            out.extend([7, control.is_closed.into()]);
            put_opt_uint(out, control.age_ms_max);
        }
        StreamChange::Timelines(Timelines(all)) => {
            put_all(out, 8, &[all.len() as u64]);
            for (first, timeline) in all {
                for number in [*first, timeline.term.into(), timeline.salt.into()] {
                    put_uint(out, number);
                }
            }
        }
        StreamChange::Times(first, runs) => {
            put_all(out, 9, &[*first, runs.len() as u64]);
            for (len, ms) in runs {
                put_uint(out, (*len).into());
                put_uint(out, *ms);
            }
        }
        StreamChange::End { bytes, last_batch, last_ms } => {
            put_all(out, 5, &[*bytes, *last_batch, *last_ms]);
        }
        StreamChange::Segment(Segment { first, end, last_ms, index, file_bytes }) => {
            put_all(out, 6, &[first.sequence, first.bytes, end.sequence, end.bytes, *last_ms]);
            for number in [index.file, index.offset, index.len.into(), *file_bytes] {
                put_uint(out, number);
            }
        }
    }
}

fn position(r: &mut Reader<'_>) -> Result<Position, DecodeError> {
    Ok(Position { sequence: r.uint()?, bytes: r.uint()? })
}

pub(super) fn read(r: &mut Reader<'_>) -> Result<Fact, DecodeError> {
    let queue = QueueId(r.uint()?);
    let change = match r.u8()? {
        1 => StreamChange::Trim { first: position(r)?, first_ms: r.uint()? },
        2 => StreamChange::Offset(r.arc_str()?, r.opt_uint()?),
        3 => StreamChange::Publisher(r.arc_str()?, r.opt_uint()?),
        4 => StreamChange::Layout(Layout { segment_bytes_max: r.uint()?, filter_bytes: r.u8()? }),
        5 => StreamChange::End { bytes: r.uint()?, last_batch: r.uint()?, last_ms: r.uint()? },
        6 => StreamChange::Segment(Segment {
            first: position(r)?,
            end: position(r)?,
            last_ms: r.uint()?,
            index: PageKey { file: r.uint()?, offset: r.uint()?, len: r.u32()? },
            file_bytes: r.uint()?,
        }),
        7 => StreamChange::Control(Control { is_closed: r.bool()?, age_ms_max: r.opt_uint()? }),
        8 => StreamChange::Timelines(Timelines(
            r.list(|r| Ok((r.uint()?, Timeline { term: r.u32()?, salt: r.u32()? })))?,
        )),
        9 => StreamChange::Times(r.uint()?, r.list(|r| Ok((r.u32()?, r.uint()?)))?),
        _ => return Err(r.error("an unknown change of a stream: a newer Isthmus wrote it")),
    };
    Ok(Fact::Stream { queue, change: Box::new(change) })
}

/// Appends a chunk of consecutive runs, which must be at least one.
pub(crate) fn encode_chunk(runs: &[MessageRun], out: &mut Vec<u8>) {
    let groups = runs
        .chunk_by(|a, b| a.batch.encoding == b.batch.encoding && a.annotations == b.annotations);
    put_all(out, CHUNK, &[runs[0].first, groups.clone().count() as u64]);
    let mut before = 0;
    for group in groups {
        let parts = group.iter().map(|run| (&*run.batch, run.record, run.len));
        put_records_of(out, group[0].batch.encoding, parts);
        put_opt_annotations(out, group[0].annotations.as_deref());
        let times = group.chunk_by(|a, b| a.enqueued_at.as_millis() == b.enqueued_at.as_millis());
        put_uint(out, times.clone().count() as u64);
        for same in times {
            let ms = same[0].enqueued_at.as_millis();
            put_uint(out, same.iter().map(|run| u64::from(run.len)).sum());
            put_uint(out, ms - std::mem::replace(&mut before, ms));
        }
    }
}

fn expect_version(r: &mut Reader<'_>, version: u8) -> Result<(), DecodeError> {
    if r.u8()? == version { Ok(()) } else { Err(r.error("an unknown kind of page")) }
}

/// Reads a chunk. Its runs refer to `content` and keep it alive.
///
/// # Errors
/// If it is not a chunk.
pub fn decode_chunk(content: &Bytes) -> Result<Vec<MessageRun>, DecodeError> {
    let mut r = Reader::new(content);
    expect_version(&mut r, CHUNK)?;
    let (mut first, mut ms, mut runs) = (r.uint()?, 0u64, Vec::new());
    r.list(|r| {
        let (batch, annotations, mut record) = (records(r)?, opt_annotations(r)?, 0);
        r.list(|r| {
            let len = r.u32()?;
            ms = ms.saturating_add(r.uint()?);
            let fits = len > 0 && len as usize <= batch.records.len() - record as usize;
            let end = first.checked_add(len.into()).filter(|_| fits);
            let end = end.ok_or(r.error("a time for messages that are not there"))?;
            runs.push(MessageRun {
                first,
                len,
                batch: Arc::clone(&batch),
                record,
                enqueued_at: Time::from_millis(ms),
                delivery_count: 0,
                annotations: annotations.clone(),
                logged_at: 0,
            });
            (first, record) = (end, record + len);
            Ok(())
        })?;
        let is_whole = record as usize == batch.records.len();
        if is_whole { Ok(()) } else { Err(r.error("messages without a time")) }
    })?;
    if r.is_at_end() { Ok(runs) } else { Err(r.error("more bytes than messages")) }
}

/// Appends the index of a segment.
pub(crate) fn encode_chunk_index(index: &[IndexEntry], out: &mut Vec<u8>) {
    put_all(out, INDEX, &[index.len() as u64]);
    for IndexEntry { first, last_ms, page, bloom } in index {
        let numbers = [first.sequence, first.bytes, *last_ms, page.offset, page.len.into()];
        put_all(out, bloom.has_unfiltered.into(), &numbers);
        put_bytes(out, &bloom.bits);
    }
}

/// Reads the index of a segment in `file`.
pub(crate) fn decode_chunk_index(
    content: &Bytes,
    file: u64,
) -> Result<Vec<IndexEntry>, DecodeError> {
    let mut r = Reader::new(content);
    expect_version(&mut r, INDEX)?;
    r.list(|r| {
        let has_unfiltered = r.bool()?;
        Ok(IndexEntry {
            first: position(r)?,
            last_ms: r.uint()?,
            page: PageKey { file, offset: r.uint()?, len: r.u32()? },
            bloom: Bloom { has_unfiltered, bits: r.bytes()?.to_vec() },
        })
    })
}
