//! Log encoding of leases, queue attributes and deduplication records.

use std::sync::Arc;

use isthmus_model::{LeaseEpoch, QueueId, Time};

use super::wire::{DecodeError, Reader, put_uint};
use super::{dedup, message, put_move, put_range, value};
use crate::Fact;
use crate::answers::Answer;
use crate::dedup::DedupKey;
use crate::leases::Lease;

/// The tag of [`Fact::Lease`].
pub(super) const LEASE: u8 = 51;

/// The tag of [`Fact::EndLease`].
pub(super) const END_LEASE: u8 = 52;

/// The tag of [`Fact::QueueAttributes`].
pub(super) const QUEUE_ATTRIBUTES: u8 = 53;

/// The tag of [`Fact::RememberAnswers`].
pub(super) const REMEMBER_ANSWERS: u8 = 54;

/// The tag of [`Fact::ForgetAnswers`].
pub(super) const FORGET_ANSWERS: u8 = 55;

/// The tag of [`Fact::MoveOn`].
pub(super) const MOVE_ON: u8 = 56;

/// The tag of [`Fact::FirstTaken`].
const FIRST_TAKEN: u8 = 57;

pub(super) fn put(out: &mut Vec<u8>, fact: &Fact) {
    match fact {
        Fact::Lease { queue, first, len, lease } => {
            put_range(out, LEASE, *queue, *first, *len);
            for number in [lease.until.0, lease.epoch.0, lease.attempt] {
                put_uint(out, number);
            }
        }
        Fact::EndLease { queue, first, len } => put_range(out, END_LEASE, *queue, *first, *len),
        Fact::FirstTaken { queue, first, len, at } => {
            put_range(out, FIRST_TAKEN, *queue, *first, *len);
            put_uint(out, at.0);
        }
        Fact::MoveOn { queue, sequence, to, annotations, enqueued_at, delivery_count } => {
            out.push(MOVE_ON);
            put_move(out, *queue, *sequence, to, annotations);
            put_uint(out, enqueued_at.0);
            put_uint(out, u64::from(*delivery_count));
        }
        Fact::QueueAttributes { id, attributes } => {
            out.push(QUEUE_ATTRIBUTES);
            put_uint(out, id.0);
            value::put_table(out, attributes);
        }
        Fact::RememberAnswers { of, answers } => {
            out.push(REMEMBER_ANSWERS);
            dedup::put_window(out, of);
            put_uint(out, answers.len() as u64);
            for (key, answer) in answers {
                out.extend(key.0);
                put_uint(out, answer.until.0);
                out.extend(answer.message_id);
                put_uint(out, answer.sequence);
            }
        }
        Fact::ForgetAnswers { of, until } => {
            out.push(FORGET_ANSWERS);
            dedup::put_window(out, of);
            put_uint(out, until.0);
        }
        _ => unreachable!("another fact: {fact:?}"),
    }
}

/// Reads what [`put`] wrote behind `tag`.
pub(super) fn read(tag: u8, r: &mut Reader<'_>) -> Result<Fact, DecodeError> {
    Ok(match tag {
        LEASE => Fact::Lease {
            queue: QueueId(r.uint()?),
            first: r.uint()?,
            len: r.uint()?,
            lease: Lease {
                until: Time(r.uint()?),
                epoch: LeaseEpoch(r.uint()?),
                attempt: r.uint()?,
            },
        },
        END_LEASE => Fact::EndLease { queue: QueueId(r.uint()?), first: r.uint()?, len: r.uint()? },
        FIRST_TAKEN => Fact::FirstTaken {
            queue: QueueId(r.uint()?),
            first: r.uint()?,
            len: r.uint()?,
            at: Time(r.uint()?),
        },
        MOVE_ON => Fact::MoveOn {
            queue: QueueId(r.uint()?),
            sequence: r.uint()?,
            to: r.list(|r| Ok((QueueId(r.uint()?), r.uint()?)))?,
            annotations: message::annotations(r)?,
            enqueued_at: Time(r.uint()?),
            delivery_count: r.u32()?,
        },
        QUEUE_ATTRIBUTES => {
            Fact::QueueAttributes { id: QueueId(r.uint()?), attributes: Arc::new(value::table(r)?) }
        }
        REMEMBER_ANSWERS => Fact::RememberAnswers {
            of: dedup::window(r)?,
            answers: r.list(|r| {
                let key = DedupKey(r.fixed()?);
                let until = Time(r.uint()?);
                Ok((key, Answer { until, message_id: r.fixed()?, sequence: r.uint()? }))
            })?,
        },
        FORGET_ANSWERS => Fact::ForgetAnswers { of: dedup::window(r)?, until: Time(r.uint()?) },
        _ => return Err(r.error("an unknown kind of fact: a newer Isthmus wrote it")),
    })
}
