//! Leaves out of a snapshot the messages that its receiver already has.
//!
//! Nodes write their own pages, so their files differ even where their messages are the same. But a
//! message that still matches its page has not changed since the page was written, so every node
//! that has applied the log up to that point has an identical copy.

use std::collections::BTreeMap;
use std::ops::Range;

use isthmus_model::{QueueId, Sequence};

use super::Ledger;
use crate::Part;

/// The messages that a snapshot leaves out: ascending ranges of sequences for each queue.
pub type Omitted = BTreeMap<QueueId, Vec<Range<Sequence>>>;

impl Ledger {
    /// Removes the paged messages that have not changed since log entry `applied`, and returns
    /// them. Their leases stay.
    pub fn omit_unchanged(&mut self, applied: u64) -> Omitted {
        let mut omitted = Omitted::new();
        for (id, queue) in self.queues.iter() {
            let unchanged = queue.runs.iter().filter_map(|part| match part {
                Part::Paged(run) if run.over.is_none() && run.page.as_of <= applied => Some(run),
                _ => None,
            });
            for run in unchanged.flat_map(|run| run.parts()) {
                let ranges = omitted.entry(id).or_default();
                match ranges.last_mut() {
                    Some(last) if last.end == run.first => last.end = run.end(),
                    _ => ranges.push(run.first..run.end()),
                }
            }
        }
        for (id, ranges) in &omitted {
            self.change(*id, |queue| {
                ranges.iter().for_each(|r| queue.runs.remove(r.start, r.end - r.start, drop));
            });
        }
        omitted
    }

    /// Adds the messages that a snapshot has left out, from the receiver's `own` ledger.
    ///
    /// # Errors
    /// If that lacks any of them.
    pub fn restore_omitted(&mut self, omitted: &Omitted, own: &Ledger) -> Result<(), String> {
        for (id, ranges) in omitted {
            let mismatch = || format!("queue {id} on this node differs from that of the leader");
            let (own, sent) = own.queue(*id).zip(self.queue(*id)).ok_or_else(mismatch)?;
            let mut runs = own.runs.clone();
            let (mut at, mut expected) = (0, 0);
            for range in ranges {
                runs.remove(at, range.start.checked_sub(at).ok_or_else(mismatch)?, drop);
                expected += range.end.checked_sub(range.start).ok_or_else(mismatch)?;
                at = range.end;
            }
            runs.remove(at, u64::MAX, drop);
            if runs.len() != expected {
                return Err(mismatch());
            }
            runs.detach_from_log();
            for part in sent.runs.iter() {
                if runs.first_from(part.first()).is_some_and(|next| next < part.end()) {
                    return Err(mismatch());
                }
                // It may lie in a gap of one of the receiver's pages.
                runs.split_at(part.first());
                runs.insert_part(part.clone());
            }
            self.change_shared(*id, own.shares_bodies.then_some(0), |queue| queue.runs = runs);
        }
        Ok(())
    }
}
