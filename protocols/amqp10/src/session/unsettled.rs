//! The deliveries of a channel that the client has not settled, in runs.

use std::collections::BTreeMap;

use isthmus_model::{Delivery, LeaseEpoch, Outcome, QueueId, Sequence, Settlement};

use super::LinkId;
use super::settle::RELEASE;
use super::transaction::TxnId;

/// Deliveries with consecutive ids, of consecutive messages of one queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    id: u64,
    len: u32,
    pub(super) link: LinkId,
    queue: QueueId,
    sequence: Sequence,
    epoch: LeaseEpoch,
    /// The transaction that has their outcome.
    pub(super) transaction: Option<TxnId>,
    /// A rollback counts as a failed delivery, which is recorded when they are given back.
    pub(super) was_rolled_back: bool,
}

impl Run {
    /// The first and the last delivery id.
    pub(super) fn ids(&self) -> (u32, u32) {
        (self.id as u32, self.last() as u32)
    }

    fn last(&self) -> u64 {
        self.id + u64::from(self.len) - 1
    }

    /// Removes its first `len` deliveries and returns them.
    fn split_front(&mut self, len: u64) -> Run {
        let front = Run { len: len as u32, ..*self };
        self.id += len;
        self.sequence += len;
        self.len -= front.len;
        front
    }

    pub(super) fn settlement(&self, outcome: Outcome) -> Settlement {
        let has_failed = self.was_rolled_back && outcome == RELEASE;
        let outcome = if has_failed { Outcome::Requeue } else { outcome };
        Settlement {
            queue: self.queue,
            first: self.sequence,
            len: self.len,
            epoch: self.epoch,
            outcome,
        }
    }
}

/// Delivery ids have 32 bits and wrap. Here they have 64, and the client sees the lower half.
pub(super) struct Unsettled {
    /// By their last id, so that settling from the front changes no key.
    runs: BTreeMap<u64, Run>,
    next: u64,
}

impl Default for Unsettled {
    /// Ids start at 2³², which leaves room for a range that begins before the first delivery.
    fn default() -> Unsettled {
        Unsettled { runs: BTreeMap::new(), next: 1 << 32 }
    }
}

impl Unsettled {
    pub(super) fn next_id(&self) -> u32 {
        self.next as u32
    }

    pub(super) fn len(&self) -> u64 {
        self.runs.values().map(|run| u64::from(run.len)).sum()
    }

    /// Gives ids to the first `len` messages of `delivery`, and keeps them if they need an outcome.
    pub(super) fn add(&mut self, delivery: &Delivery, len: u32, needs_outcome: bool) {
        if needs_outcome && len > 0 {
            let Delivery { consumer: link, queue, first: sequence, epoch, .. } = *delivery;
            let (id, transaction, was_rolled_back) = (self.next, None, false);
            self.insert(Run {
                id,
                len,
                link,
                queue,
                sequence,
                epoch,
                transaction,
                was_rolled_back,
            });
        }
        self.next += u64::from(len);
    }

    pub(super) fn insert(&mut self, run: Run) {
        self.runs.insert(run.last(), run);
    }

    /// The ids that a disposition means, by serial number arithmetic (RFC 1982). The range is empty
    /// if `last` precedes `first`.
    pub(super) fn range(&self, first: u32, last: u32) -> std::ops::Range<u64> {
        let distance = |to: u32, from: u32| i64::from(to.wrapping_sub(from).cast_signed());
        let start = self.next.saturating_add_signed(distance(first, self.next_id()));
        start..start.saturating_add_signed(distance(last, first) + 1)
    }

    /// Removes the first run within `range`, and moves the start of `range` past it.
    #[inline]
    pub(super) fn take_next(&mut self, range: &mut std::ops::Range<u64>) -> Option<Run> {
        if range.is_empty() {
            return None;
        }
        let (&last, run) = self.runs.range_mut(range.start..).next()?;
        if run.id >= range.end {
            return None;
        }
        let before = run.split_front(range.start.saturating_sub(run.id));
        range.start = range.end.min(last + 1);
        let taken = run.split_front(range.start - run.id);
        if run.len == 0 {
            self.runs.remove(&last);
        }
        if before.len > 0 {
            self.insert(before);
        }
        Some(taken)
    }

    /// Removes the runs that `is_wanted` picks.
    pub(super) fn take_if(&mut self, is_wanted: impl Fn(&Run) -> bool) -> Vec<Run> {
        self.runs.extract_if(.., |_, run| is_wanted(run)).map(|(_, run)| run).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use isthmus_model::ConsumerId;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn ranges_settle_each_delivery_once_while_ids_wrap(
            ranges in prop::collection::vec((-10..110i32, -3..30i32), 0..20),
        ) {
            let start = (2 << 32) - 50;
            let mut unsettled = Unsettled { runs: BTreeMap::new(), next: start + 100 };
            for sequence in (0..100).step_by(10) {
                let (id, link, queue) = (start + sequence, ConsumerId(1), QueueId(1));
                let (epoch, transaction, was_rolled_back) = (LeaseEpoch(1), None, false);
                let run = Run { id, len: 7, link, queue, sequence, epoch, transaction, was_rolled_back };
                unsettled.insert(run);
            }
            let mut model: BTreeSet<i32> = (0..100).filter(|n| n % 10 < 7).collect();
            for (from, more) in ranges {
                let first = (start as u32).wrapping_add_signed(from);
                let mut range = unsettled.range(first, first.wrapping_add_signed(more));
                let taken: Vec<i32> = std::iter::from_fn(|| unsettled.take_next(&mut range))
                    .flat_map(|run| (run.sequence as i32..).take(run.len as usize))
                    .collect();
                let expected: Vec<i32> = (from..=from + more).filter(|n| model.remove(n)).collect();
                prop_assert_eq!(taken, expected);
            }
            prop_assert_eq!(unsettled.len(), model.len() as u64);
        }
    }
}
