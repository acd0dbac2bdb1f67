//! Entries as bytes: the payload of the log.
//!
//! A payload is one byte of version, the log time, and the facts one after the other, each with a tag
//! whose meaning never changes. An entry with a [`LogPosition`] has another version, which is followed by
//! the two numbers of the position, eight bytes each, little-endian. A message is written once, however
//! many queues it was enqueued in. A reader keeps the payload in memory as the chunk of its batches.

mod branches;
mod clients;
mod dedup;
mod fan_out;
mod invisible;
mod message;
mod page;
mod retained;
mod stream;
mod topology;
mod value;
mod wire;

use std::sync::Arc;

use bytes::Bytes;
use isthmus_model::{
    Annotations, Batch, Calendar, ClockCorrection, IdSalt, QueueId, Sequence, SettingKey,
    SettingKind, Time,
};

pub use stream::decode_chunk;
pub(crate) use stream::{decode_chunk_index, encode_chunk, encode_chunk_index};
pub(crate) use topology::put_object;
pub use value::LEVELS_MAX;
pub use wire::DecodeError;
use wire::{Reader, put_bytes, put_opt_uint, put_uint};

use crate::dedup::DedupKey;
use crate::{Fact, LogEntry, LogPosition, Members};

/// The version of a payload without a position.
const VERSION: u8 = 1;

/// The version of a payload with a position.
const VERSION_PLACED: u8 = 2;

/// The queue of a [`Fact::Settle`] that is a [`Fact::Reads`], with the member as its first message and the
/// format as their number. Releases that do not know the latter must be able to read it: for them,
/// messages leave a queue that does not exist. Queue ids begin at 1.
///
/// A [`Fact::Count`] of this queue is a [`Fact::Format`] that depends on the members, for the same reason:
/// if one was added that does not know the format, it does not begin.
const NO_QUEUE: QueueId = QueueId(0);

/// Appends `entry` to `out`.
pub fn encode(entry: &LogEntry, out: &mut Vec<u8>) {
    out.push(VERSION);
    put_entry(out, entry);
}

/// Appends `entry` with its position to `out`.
pub fn encode_at(position: LogPosition, entry: &LogEntry, out: &mut Vec<u8>) {
    out.push(VERSION_PLACED);
    out.extend(position.term.to_le_bytes());
    out.extend(position.number.to_le_bytes());
    put_entry(out, entry);
}

fn put_entry(out: &mut Vec<u8>, entry: &LogEntry) {
    put_uint(out, entry.time.0);
    put_uint(out, entry.facts.len() as u64);
    let mut enqueued = None;
    for fact in &entry.facts {
        match fact {
            Fact::Retain { .. } => retained::put_retain(out, fact, enqueued.as_mut()),
            Fact::Enqueue { placements, .. } => {
                enqueued = Some(retained::Enqueued::new(placements));
                put_fact(out, fact);
            }
            _ => put_fact(out, fact),
        }
    }
}

/// Reads an entry. Its batches refer to `payload` and keep it alive.
///
/// # Errors
/// If the payload is of another version, or was not written by [`encode`].
pub fn decode(payload: &Bytes) -> Result<LogEntry, DecodeError> {
    decode_at(payload).map(|(_, entry)| entry)
}

/// As [`decode`], with the entry's position if it has one.
///
/// # Errors
/// As [`decode`].
pub fn decode_at(payload: &Bytes) -> Result<(Option<LogPosition>, LogEntry), DecodeError> {
    let mut r = Reader::new(payload);
    let position = match r.u8()? {
        VERSION => None,
        VERSION_PLACED => Some(position(&mut r)?),
        _ => {
            return Err(DecodeError {
                offset: 0,
                what: "an unknown version: a newer Isthmus wrote it",
            });
        }
    };
    let time = Time(r.uint()?);
    let mut enqueued = None;
    let facts = r.list(|r| {
        let fact = fact(r, enqueued.as_ref())?;
        if let Fact::Enqueue { batch, .. } = &fact {
            enqueued = Some(Arc::clone(batch));
        }
        Ok(fact)
    })?;
    if !r.is_at_end() {
        return Err(r.error("more bytes than facts"));
    }
    Ok((position, LogEntry { time, facts }))
}

/// The complete facts at the start of a checkpoint's entry whose end is lost.
pub fn decode_truncated(payload: &Bytes) -> Option<LogEntry> {
    let mut r = Reader::new(payload);
    r.u8().ok().filter(|version| *version == VERSION)?;
    let (time, count) = (Time(r.uint().ok()?), r.uint().ok()?);
    Some(LogEntry { time, facts: (0..count).map_while(|_| fact(&mut r, None).ok()).collect() })
}

/// The position of the entry in `payload`, without decoding the rest.
///
/// # Errors
/// If the payload ends before its position does.
pub fn position_of(payload: &Bytes) -> Result<Option<LogPosition>, DecodeError> {
    let mut r = Reader::new(payload);
    if r.u8()? == VERSION_PLACED { position(&mut r).map(Some) } else { Ok(None) }
}

fn position(r: &mut Reader<'_>) -> Result<LogPosition, DecodeError> {
    let term = u64::from_le_bytes(r.fixed()?);
    Ok(LogPosition { term, number: u64::from_le_bytes(r.fixed()?) })
}

fn put_fact(out: &mut Vec<u8>, fact: &Fact) {
    match fact {
        Fact::Term(term) => {
            out.push(1);
            put_uint(out, *term);
        }
        Fact::DeclareVhost(name) => {
            out.push(2);
            put_bytes(out, name.as_bytes());
        }
        Fact::DeclareExchange { vhost, def } => {
            out.push(3);
            put_bytes(out, vhost.as_bytes());
            topology::put_exchange(out, def);
        }
        Fact::DeleteExchange { vhost, name } => {
            out.push(4);
            put_bytes(out, vhost.as_bytes());
            put_bytes(out, name.as_bytes());
        }
        Fact::DeclareQueue { vhost, id, def } => {
            out.push(5);
            put_bytes(out, vhost.as_bytes());
            put_uint(out, id.0);
            topology::put_queue(out, def);
        }
        Fact::DeleteQueue { id } => {
            out.push(6);
            put_uint(out, id.0);
        }
        Fact::Bind { vhost, def } => {
            out.push(7);
            put_bytes(out, vhost.as_bytes());
            topology::put_binding(out, def);
        }
        Fact::Unbind { vhost, def } => {
            out.push(8);
            put_bytes(out, vhost.as_bytes());
            topology::put_binding(out, def);
        }
        Fact::Enqueue { batch, placements, annotations } => {
            out.push(9);
            message::put_enqueue(out, batch, placements);
            message::put_opt_annotations(out, annotations.as_deref());
        }
        Fact::FanOut(_) | Fact::Place { .. } | Fact::Copy(_) => fan_out::put(out, fact),
        Fact::Settle { queue, first, len } => put_range(out, 10, *queue, *first, *len),
        Fact::Count { queue, first, len } => put_range(out, 11, *queue, *first, *len),
        Fact::Move { queue, sequence, to, annotations } => {
            out.push(12);
            put_move(out, *queue, *sequence, to, annotations);
        }
        Fact::Calendar(calendar) => {
            out.extend([87, calendar.is_unconfirmed.into()]);
            put_uint(out, calendar.corrections.len() as u64);
            for correction in &calendar.corrections {
                put_uint(out, correction.log_ms);
                put_uint(out, correction.unix_ms);
            }
        }
        Fact::Salt(salt) => {
            out.push(78);
            put_uint(out, salt.0);
        }
        Fact::EarlierSalt { queue, end, salt } => put_range(out, 79, *queue, *end, salt.0),
        Fact::QueueState { id, next, redelivered_below } => {
            put_range(out, 13, *id, *next, *redelivered_below);
        }
        Fact::Restore { queue, first, batch, enqueued_at, delivery_count, annotations } => {
            out.push(14);
            put_uint(out, queue.0);
            put_uint(out, *first);
            message::put_records(out, batch, &[(0, batch.records.len() as u32)]);
            put_uint(out, enqueued_at.0);
            put_uint(out, u64::from(*delivery_count));
            message::put_opt_annotations(out, annotations.as_deref());
        }
        Fact::Promote { batch, placements, enqueued_at, delivery_count, annotations } => {
            out.push(98);
            message::put_enqueue(out, batch, placements);
            put_uint(out, enqueued_at.0);
            put_uint(out, u64::from(*delivery_count));
            message::put_opt_annotations(out, annotations.as_deref());
        }
        Fact::Watermark { queue, below } => {
            out.push(99);
            put_uint(out, queue.0);
            put_uint(out, *below);
        }
        Fact::Trash { queue, first, len, to } => {
            put_range(out, 100, *queue, *first, *len);
            put_uint(out, to.0);
        }
        Fact::CopyStream { from, to } => {
            out.push(101);
            put_uint(out, from.0);
            put_uint(out, to.0);
        }
        Fact::Creator { vhost, object, creator } => {
            out.push(102);
            put_bytes(out, vhost.as_bytes());
            topology::put_object(out, object);
            topology::put_creator(out, *creator);
        }
        Fact::NextQueue(id) => {
            out.push(15);
            put_uint(out, id.0);
        }
        Fact::Deleting { vhost, exchange } => {
            out.push(66);
            put_bytes(out, vhost.as_bytes());
            out.push(u8::from(exchange.is_some()));
            exchange.iter().for_each(|name| put_bytes(out, name.as_bytes()));
        }
        Fact::DeleteVhost(name) => {
            out.push(16);
            put_bytes(out, name.as_bytes());
        }
        Fact::Setting { key, value } => {
            out.extend([17, key.kind as u8]);
            put_bytes(out, key.vhost.as_bytes());
            put_bytes(out, key.name.as_bytes());
            out.push(u8::from(value.is_some()));
            if let Some(value) = value {
                value::put_table(out, value);
            }
        }
        Fact::Remember { window, keys } => {
            out.push(18);
            dedup::put_window(out, window);
            put_uint(out, keys.len() as u64);
            for (key, until) in keys {
                out.extend(key.0);
                put_uint(out, until.0);
            }
        }
        Fact::Forget { window, keys } => {
            out.push(19);
            dedup::put_window(out, window);
            put_uint(out, keys.len() as u64);
            keys.iter().for_each(|key| out.extend(key.0));
        }
        Fact::Logged { queue, first, len, enqueued_at, delivery_count, annotations, logged_at } => {
            put_range(out, 20, *queue, *first, u64::from(*len));
            put_uint(out, enqueued_at.0);
            put_uint(out, u64::from(*delivery_count));
            message::put_opt_annotations(out, annotations.as_deref());
            put_uint(out, *logged_at);
        }
        Fact::Page(page) => {
            out.push(21);
            page::put_page(out, page);
        }
        Fact::PageIndex(index) => {
            out.push(65);
            page::put_index(out, index);
        }
        Fact::Paged { .. } => {
            out.push(22);
            page::put_paged(out, fact);
        }
        Fact::Members(members) => {
            out.push(23);
            put_uint(out, members.index);
            put_uint(out, members.term);
            put_bytes(out, &members.members);
        }
        Fact::EntryNumber(number) => {
            out.push(24);
            put_uint(out, *number);
        }
        Fact::Reads { member, format } => {
            put_range(out, 10, NO_QUEUE, *member, u64::from(*format));
        }
        Fact::Format { format, members_since: Some(since) } => {
            put_range(out, 11, NO_QUEUE, *since, u64::from(*format));
        }
        Fact::Format { format, members_since: None } => {
            out.push(50);
            put_uint(out, u64::from(*format));
            put_opt_uint(out, None);
        }
        Fact::Lease { .. }
        | Fact::EndLease { .. }
        | Fact::FirstTaken { .. }
        | Fact::MoveOn { .. }
        | Fact::QueueAttributes { .. }
        | Fact::RememberAnswers { .. }
        | Fact::ForgetAnswers { .. } => invisible::put(out, fact),
        Fact::Annotate { runs, annotations, enqueued_at } => {
            out.push(60);
            put_uint(out, runs.len() as u64);
            for number in runs.iter().flat_map(|(queue, first, len)| [queue.0, *first, *len]) {
                put_uint(out, number);
            }
            message::put_annotations(out, annotations);
            put_opt_uint(out, enqueued_at.map(|at| at.0));
        }
        Fact::Stream { queue, change } => stream::put(out, *queue, change),
        Fact::Branch { key, branch } => branches::put(out, key, branch.as_deref()),
        Fact::Client { key, change } => {
            out.push(30);
            clients::put_client(out, key, change);
        }
        Fact::Retain { .. } => retained::put_retain(out, fact, None),
        Fact::Recall(recalled) => retained::put_recall(out, recalled),
        Fact::RemoveRetained { vhost, exchange, key } => {
            out.push(retained::REMOVE_RETAINED);
            for text in [vhost, exchange, key] {
                put_bytes(out, text.as_bytes());
            }
        }
    }
}

fn put_move(
    out: &mut Vec<u8>,
    queue: QueueId,
    sequence: Sequence,
    to: &[(QueueId, Sequence)],
    annotations: &Annotations,
) {
    put_uint(out, queue.0);
    put_uint(out, sequence);
    put_uint(out, to.len() as u64);
    for (queue, sequence) in to {
        put_uint(out, queue.0);
        put_uint(out, *sequence);
    }
    message::put_annotations(out, annotations);
}

fn put_range(out: &mut Vec<u8>, tag: u8, queue: QueueId, a: u64, b: u64) {
    out.push(tag);
    put_uint(out, queue.0);
    put_uint(out, a);
    put_uint(out, b);
}

/// Reads a fact; `enqueued` are the messages of the latest [`Fact::Enqueue`] before.
fn fact(r: &mut Reader<'_>, enqueued: Option<&Arc<Batch>>) -> Result<Fact, DecodeError> {
    Ok(match r.u8()? {
        1 => Fact::Term(r.uint()?),
        2 => Fact::DeclareVhost(r.arc_str()?),
        3 => Fact::DeclareExchange { vhost: r.arc_str()?, def: topology::exchange(r)? },
        4 => Fact::DeleteExchange { vhost: r.arc_str()?, name: r.arc_str()? },
        5 => Fact::DeclareQueue {
            vhost: r.arc_str()?,
            id: QueueId(r.uint()?),
            def: Arc::new(topology::queue(r)?),
        },
        6 => Fact::DeleteQueue { id: QueueId(r.uint()?) },
        7 => Fact::Bind { vhost: r.arc_str()?, def: topology::binding(r)? },
        8 => Fact::Unbind { vhost: r.arc_str()?, def: topology::binding(r)? },
        9 => {
            let (batch, placements) = message::enqueue(r)?;
            Fact::Enqueue { batch, placements, annotations: message::opt_annotations(r)? }
        }
        10 => match QueueId(r.uint()?) {
            NO_QUEUE => Fact::Reads { member: r.uint()?, format: r.u32()? },
            queue => Fact::Settle { queue, first: r.uint()?, len: r.uint()? },
        },
        11 => match QueueId(r.uint()?) {
            NO_QUEUE => Fact::Format { members_since: Some(r.uint()?), format: r.u32()? },
            queue => Fact::Count { queue, first: r.uint()?, len: r.uint()? },
        },
        12 => Fact::Move {
            queue: QueueId(r.uint()?),
            sequence: r.uint()?,
            to: r.list(|r| Ok((QueueId(r.uint()?), r.uint()?)))?,
            annotations: message::annotations(r)?,
        },
        13 => Fact::QueueState {
            id: QueueId(r.uint()?),
            next: r.uint()?,
            redelivered_below: r.uint()?,
        },
        14 => Fact::Restore {
            queue: QueueId(r.uint()?),
            first: r.uint()?,
            batch: message::records(r)?,
            enqueued_at: Time(r.uint()?),
            delivery_count: r.u32()?,
            annotations: message::opt_annotations(r)?,
        },
        98 => {
            let (batch, placements) = message::enqueue(r)?;
            let (enqueued_at, delivery_count) = (Time(r.uint()?), r.u32()?);
            let annotations = message::opt_annotations(r)?;
            Fact::Promote { batch, placements, enqueued_at, delivery_count, annotations }
        }
        99 => Fact::Watermark { queue: QueueId(r.uint()?), below: r.uint()? },
        100 => Fact::Trash {
            queue: QueueId(r.uint()?),
            first: r.uint()?,
            len: r.uint()?,
            to: QueueId(r.uint()?),
        },
        101 => Fact::CopyStream { from: QueueId(r.uint()?), to: QueueId(r.uint()?) },
        102 => Fact::Creator {
            vhost: r.arc_str()?,
            object: Box::new(topology::object(r)?),
            creator: topology::creator(r)?,
        },
        15 => Fact::NextQueue(QueueId(r.uint()?)),
        16 => Fact::DeleteVhost(r.arc_str()?),
        66 => Fact::Deleting {
            vhost: r.arc_str()?,
            exchange: if r.bool()? { Some(r.arc_str()?) } else { None },
        },
        17 => {
            let kind = SettingKind::from_number(r.u8()?)
                .ok_or_else(|| r.error("an unknown kind of setting: a newer Isthmus wrote it"))?;
            let key = SettingKey { kind, vhost: r.arc_str()?, name: r.arc_str()? };
            let value = if r.bool()? { Some(Arc::new(value::table(r)?)) } else { None };
            Fact::Setting { key, value }
        }
        18 => Fact::Remember {
            window: dedup::window(r)?,
            keys: r.list(|r| Ok((DedupKey(r.fixed()?), Time(r.uint()?))))?,
        },
        19 => {
            Fact::Forget { window: dedup::window(r)?, keys: r.list(|r| Ok(DedupKey(r.fixed()?)))? }
        }
        20 => Fact::Logged {
            queue: QueueId(r.uint()?),
            first: r.uint()?,
            len: r.u32()?,
            enqueued_at: Time(r.uint()?),
            delivery_count: r.u32()?,
            annotations: message::opt_annotations(r)?,
            logged_at: r.uint()?,
        },
        21 => Fact::Page(page::page(r)?),
        65 => Fact::PageIndex(page::index(r)?),
        22 => page::paged(r)?,
        23 => Fact::Members(Arc::new(Members {
            index: r.uint()?,
            term: r.uint()?,
            members: r.bytes()?.into(),
        })),
        24 => Fact::EntryNumber(r.uint()?),
        87 => Fact::Calendar(Arc::new(Calendar {
            is_unconfirmed: r.bool()?,
            corrections: r
                .list(|r| Ok(ClockCorrection { log_ms: r.uint()?, unix_ms: r.uint()? }))?,
        })),
        78 => Fact::Salt(IdSalt(r.uint()?)),
        79 => {
            Fact::EarlierSalt { queue: QueueId(r.uint()?), end: r.uint()?, salt: IdSalt(r.uint()?) }
        }
        50 => Fact::Format { format: r.u32()?, members_since: r.opt_uint()? },
        30 => {
            let (key, change) = clients::client(r)?;
            Fact::Client { key, change }
        }
        60 => Fact::Annotate {
            runs: r.list(|r| Ok((QueueId(r.uint()?), r.uint()?, r.uint()?)))?,
            annotations: message::annotations(r)?,
            enqueued_at: r.opt_uint()?.map(Time),
        },
        fan_out::FAN_OUT => fan_out::read_fan_out(r)?,
        fan_out::PLACE => fan_out::read_place(r)?,
        fan_out::COPY => fan_out::read_copy(r)?,
        stream::STREAM => stream::read(r)?,
        branches::BRANCH => branches::read(r)?,
        tag @ (retained::RETAIN | retained::RETAIN_BY) => retained::read_retain(tag, r, enqueued)?,
        retained::RECALL => retained::read_recall(r)?,
        retained::REMOVE_RETAINED => {
            Fact::RemoveRetained { vhost: r.arc_str()?, exchange: r.arc_str()?, key: r.arc_str()? }
        }
        tag => invisible::read(tag, r)?,
    })
}

#[cfg(test)]
mod tests;
