//! Branches of two-phase transactions in the log.

use std::sync::Arc;

use isthmus_model::{BranchKey, BranchState, Outcome, QueueId, Time, Xid};

use super::message::{put_records, records};
use super::wire::{DecodeError, Reader, put_bytes, put_uint};
use crate::Fact;
use crate::branches::{Branch, Consumed};

/// The tag of [`Fact::Branch`].
pub(super) const BRANCH: u8 = 61;

pub(super) fn put(out: &mut Vec<u8>, key: &BranchKey, branch: Option<&Branch>) {
    out.push(BRANCH);
    put_bytes(out, key.vhost.as_bytes());
    put_bytes(out, key.user.as_bytes());
    out.extend(key.xid.format.to_le_bytes());
    put_bytes(out, &key.xid.global);
    put_bytes(out, &key.xid.branch);
    let Some(branch) = branch else { return out.push(0) };
    out.push(match branch.state {
        BranchState::Prepared => 1,
        BranchState::CommittedByOperator => 2,
        BranchState::RolledBackByOperator => 3,
        state => unreachable!("a branch that is {state:?} is not stored"),
    });
    put_uint(out, branch.prepared_at.0);
    put_uint(out, branch.batches.len() as u64);
    for batch in &branch.batches {
        put_records(out, batch, &[(0, batch.records.len() as u32)]);
    }
    put_uint(out, branch.consumed.len() as u64);
    for run in &branch.consumed {
        for number in [run.queue.0, run.first, run.len] {
            put_uint(out, number);
        }
        out.push(match run.outcome {
            Outcome::Accept | Outcome::Delete => 0,
            Outcome::Requeue | Outcome::Nack | Outcome::Fail => 1,
            Outcome::Reject | Outcome::DeadLetter(_) => 2,
            Outcome::Modify { delivery_failed, undeliverable_here } => {
                4 | u8::from(delivery_failed) | u8::from(undeliverable_here) << 1
            }
        });
    }
}

/// Reads what [`put`] wrote behind the tag.
pub(super) fn read(r: &mut Reader<'_>) -> Result<Fact, DecodeError> {
    let (vhost, user) = (r.arc_str()?, r.arc_str()?);
    let format = i32::from_le_bytes(r.fixed()?);
    let xid = Xid { format, global: r.bytes()?.into(), branch: r.bytes()?.into() };
    let key = BranchKey { vhost, user, xid };
    let state = match r.u8()? {
        0 => return Ok(Fact::Branch { key, branch: None }),
        1 => BranchState::Prepared,
        2 => BranchState::CommittedByOperator,
        3 => BranchState::RolledBackByOperator,
        _ => return Err(r.error("an unknown state of a transaction")),
    };
    let prepared_at = Time(r.uint()?);
    // Copied: a branch may stay for days, and would keep its whole log entry in memory.
    let batches =
        r.list(|r| records(r).map(|b| Arc::new(b.compacted(0, b.records.len() as u32))))?;
    let branch = Branch { state, prepared_at, batches, consumed: r.list(consumed)? };
    Ok(Fact::Branch { key, branch: Some(Arc::new(branch)) })
}

fn consumed(r: &mut Reader<'_>) -> Result<Consumed, DecodeError> {
    let (queue, first, len) = (QueueId(r.uint()?), r.uint()?, r.uint()?);
    let outcome = match r.u8()? {
        0 => Outcome::Accept,
        1 => Outcome::Requeue,
        2 => Outcome::Reject,
        bits @ 4..8 => {
            Outcome::Modify { delivery_failed: bits & 1 != 0, undeliverable_here: bits & 2 != 0 }
        }
        _ => return Err(r.error("an unknown outcome of a delivery")),
    };
    Ok(Consumed { queue, first, len, outcome })
}
