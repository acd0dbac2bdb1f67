//! The additional state of a queue that uses leases or has hidden messages.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use isthmus_model::{LeaseEpoch, Sequence, Time};

use super::fair::Fair;
use super::hidden::Hidden;
use super::pollers::Pollers;
use super::ranges::Ranges;
use crate::answers::Answers;

/// The lease state of one queue.
#[derive(Debug, Default)]
pub(crate) struct Leased {
    /// Messages that are not visible.
    pub(crate) hidden: Hidden,
    pub(crate) attempts: Attempts,
    pub(crate) fair: Option<Box<Fair>>,
    /// Numbers of the requests that wait for messages; the smallest came first.
    pub(crate) takers: BTreeSet<u64>,
    pub(crate) pollers: Pollers,
    /// Those up to this number wait since nothing was there for them.
    pub(crate) waiting_upto: u64,
    /// Messages that are visible again once that is committed.
    pub(crate) returning: Ranges,
    /// Messages that were deleted or hidden on their way back, and how often.
    held_back: BTreeMap<Sequence, u32>,
    /// Answers to messages that the log does not have, or not yet.
    pub(crate) answers: Answers,
    /// How often the log is yet to forget all answers that it has.
    pub(super) forgetting: u32,
    /// When answers are next forgotten, in log time.
    pub(super) forgets_at: Time,
}

impl Leased {
    /// A message that is on its way back does not come: it was deleted, or hidden.
    pub(crate) fn hold_back(&mut self, sequence: Sequence) {
        self.returning.cut(sequence, 1);
        *self.held_back.entry(sequence).or_default() += 1;
    }

    /// The failed delivery of messages is committed. Returns those that come back.
    ///
    /// A message that was hidden on its way may have set out again before this commit. The earlier
    /// ways are committed first, so those that were held back come before one that was not.
    pub(super) fn come_back(&mut self, first: Sequence, len: u64) -> Vec<(Sequence, u64)> {
        let mut held = Ranges::default();
        let sequences = self.held_back.range(first..first + len).map(|(sequence, _)| *sequence);
        for sequence in sequences.collect::<Vec<_>>() {
            held.add(sequence, 1);
            if let Entry::Occupied(mut times) = self.held_back.entry(sequence) {
                *times.get_mut() -= 1;
                if *times.get() == 0 {
                    times.remove();
                }
            }
        }
        let back = held.gaps(first, len);
        for (first, len) in &back {
            self.returning.cut(*first, *len);
        }
        back
    }
}

/// Requests for messages that may be repeated.
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    /// Clients choose the ids.
    by_id: HashMap<u64, Attempt>,
    /// In the order in which they end. That is not the order in which they came: after a change of
    /// leader, requests can be repeated until their leases end.
    order: BTreeSet<(Time, u64)>,
}

/// What a request got that may be repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Attempt {
    /// Until when, in log time.
    pub(crate) until: Time,
    pub(crate) epoch: LeaseEpoch,
    /// The first sequence of each run of messages, and how many.
    pub(crate) runs: Vec<(Sequence, u64)>,
}

impl Attempts {
    /// What the request `id` got, if it may be repeated at `now`.
    pub(crate) fn get(&self, id: u64, now: Time) -> Option<&Attempt> {
        self.by_id.get(&id).filter(|attempt| attempt.until > now)
    }

    pub(crate) fn remember(&mut self, id: u64, attempt: Attempt, now: Time) {
        while let Some((until, old)) = self.order.first().copied()
            && until <= now
        {
            self.order.pop_first();
            if self.by_id.get(&old).is_some_and(|attempt| attempt.until == until) {
                self.by_id.remove(&old);
            }
        }
        self.order.insert((attempt.until, id));
        self.by_id.insert(id, attempt);
    }

    /// The ledger knows of messages that a request got.
    pub(crate) fn recover(&mut self, id: u64, got: Attempt) {
        match self.by_id.get_mut(&id) {
            Some(attempt) if attempt.epoch == got.epoch => attempt.runs.extend(got.runs),
            _ => {
                self.order.insert((got.until, id));
                self.by_id.insert(id, got);
            }
        }
    }

    /// A message was changed or deleted: the request that got it under `epoch` cannot be repeated.
    pub(crate) fn forget(&mut self, id: u64, epoch: LeaseEpoch) {
        // Those that are not in the log have the next number.
        let is_same = |attempt: &Attempt| attempt.epoch.0 | 1 == epoch.0 | 1;
        if self.by_id.get(&id).is_some_and(is_same) {
            self.by_id.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_may_be_on_its_way_back_twice() {
        let mut leased = Leased::default();
        leased.returning.add(1, 3);
        leased.hold_back(2);
        leased.returning.add(2, 1);
        assert_eq!(leased.come_back(1, 3), [(1, 1), (3, 1)]);
        assert_eq!(leased.returning.first(), Some((2, 1)), "it has set out again");
        leased.hold_back(2);
        leased.returning.add(2, 1);
        leased.hold_back(2);
        assert_eq!((leased.come_back(2, 1), leased.come_back(2, 1)), (Vec::new(), Vec::new()));
        assert!(leased.held_back.is_empty() && leased.returning.is_empty());
    }

    #[test]
    fn attempts_are_remembered_for_their_time() {
        let attempt = |until, epoch| Attempt {
            until: Time(until),
            epoch: LeaseEpoch(epoch),
            runs: vec![(epoch, 1)],
        };
        let mut attempts = Attempts::default();
        attempts.remember(7, attempt(10, 1), Time(0));
        attempts.remember(8, attempt(12, 2), Time(2));
        attempts.remember(7, attempt(15, 3), Time(5));
        assert_eq!(attempts.get(7, Time(14)), Some(&attempt(15, 3)));
        assert_eq!(attempts.get(8, Time(12)), None);
        attempts.forget(7, LeaseEpoch(5));
        assert!(attempts.get(7, Time(14)).is_some(), "it is another request now");
        attempts.remember(9, attempt(30, 4), Time(20));
        assert_eq!((attempts.by_id.len(), attempts.order.len()), (1, 1));
        attempts.recover(9, attempt(30, 4));
        assert_eq!(attempts.get(9, Time(20)).map(|a| a.runs.len()), Some(2));
    }
}
