//! Messages that are invisible until a deadline: leased, delayed or waiting for a retry.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_model::{LeaseEpoch, Sequence, Time};

use crate::leases::{Lease, LeasedRun};

/// The end of a lease that has timed out on its final receive. Only the dispatcher has this value.
pub(crate) const TIMED_OUT: Time = Time(Time::NEVER.0 - 1);

/// The lease of messages that a prepared branch has consumed. No delivery has an epoch of term 0.
pub(crate) const IN_DOUBT: Lease = Lease { until: Time::NEVER, epoch: LeaseEpoch(1), attempt: 0 };

/// Delayed runs that a search for the first taken message skips at most.
const SKIPPED_MAX: usize = 200;

/// What the dispatcher has beside the ledger's [`Leases`](crate::leases::Leases): their order in time, so
/// that nobody looks through them for those that end.
#[derive(Debug, Default)]
pub(crate) struct Hidden {
    /// By their first sequence; none reaches into another.
    runs: BTreeMap<Sequence, (u64, Lease)>,
    /// The first sequence of each run, by the end of its lease.
    ends: BTreeSet<(Time, Sequence)>,
    /// The number of leased messages.
    taken: u64,
    /// Messages whose last lease has timed out.
    timed_out: u64,
    /// The others.
    delayed: u64,
}

impl Hidden {
    /// The number of leased messages.
    pub(crate) fn taken(&self) -> u64 {
        self.taken + self.timed_out
    }

    /// Those of them whose lease has timed out.
    pub(crate) fn timed_out(&self) -> u64 {
        self.timed_out
    }

    /// The first leased message. Behind many delayed messages, it is the one whose lease ends first
    /// instead.
    pub(crate) fn first_taken(&self) -> Option<Sequence> {
        if self.taken() == 0 {
            return None;
        }
        let by_sequence = self.runs.iter().take(SKIPPED_MAX);
        let by_end = self.ends.iter().take(SKIPPED_MAX);
        let mut runs = by_sequence.chain(by_end.filter_map(|(_, at)| self.runs.get_key_value(at)));
        runs.find(|(_, (_, lease))| lease.epoch != Lease::NOBODY).map(|(first, _)| *first)
    }

    /// Takes out the first run whose lease has timed out.
    pub(crate) fn take_timed_out(&mut self) -> Option<LeasedRun> {
        let (_, first) = *self.ends.range((TIMED_OUT, 0)..(Time::NEVER, 0)).next()?;
        self.pull(first)
    }

    /// Messages that wait, and that nobody has taken.
    pub(crate) fn delayed(&self) -> u64 {
        self.delayed
    }

    /// When the next lease ends; [`Time::NEVER`] if there is none.
    pub(crate) fn next_end(&self) -> Time {
        self.ends
            .first()
            .map(|(until, _)| *until)
            .filter(|end| *end < TIMED_OUT)
            .unwrap_or(Time::NEVER)
    }

    /// The lease of a message, if it has one.
    pub(crate) fn get(&self, sequence: Sequence) -> Option<Lease> {
        self.next_from(sequence).filter(|run| run.first == sequence).map(|run| run.lease)
    }

    /// The first messages from `at` on that are hidden, as far as they have one lease.
    pub(crate) fn next_from(&self, at: Sequence) -> Option<LeasedRun> {
        let first = self.key_from(at)?;
        let (len, lease) = *self.runs.get(&first)?;
        let from = first.max(at);
        Some(LeasedRun { first: from, len: first + len - from, lease })
    }

    /// Where the first run lies that ends past `at`.
    fn key_from(&self, at: Sequence) -> Option<Sequence> {
        let before = self.runs.range(..=at).next_back();
        let before = before.filter(|(first, (len, _))| *first + *len > at);
        before.or_else(|| self.runs.range(at..).next()).map(|(first, _)| *first)
    }

    /// Hides messages that are not hidden.
    pub(crate) fn hide(&mut self, mut run: LeasedRun) {
        // Messages that were sent one by one with the same delay are one run.
        let before = self.runs.range(..run.first).next_back();
        let before = before
            .filter(|(first, (len, lease))| *first + *len == run.first && *lease == run.lease);
        if let Some(before) = before.map(|(first, _)| *first).and_then(|first| self.pull(first)) {
            run = LeasedRun { first: before.first, len: before.len + run.len, ..run };
        }
        self.put(run);
    }

    fn put(&mut self, run: LeasedRun) {
        *self.count(&run.lease) += run.len;
        self.ends.insert((run.lease.until, run.first));
        self.runs.insert(run.first, (run.len, run.lease));
    }

    fn pull(&mut self, first: Sequence) -> Option<LeasedRun> {
        let (len, lease) = self.runs.remove(&first)?;
        self.ends.remove(&(lease.until, first));
        *self.count(&lease) -= len;
        Some(LeasedRun { first, len, lease })
    }

    fn count(&mut self, lease: &Lease) -> &mut u64 {
        match lease {
            Lease { epoch: Lease::NOBODY, .. } => &mut self.delayed,
            Lease { until: TIMED_OUT, .. } => &mut self.timed_out,
            _ => &mut self.taken,
        }
    }

    /// Takes out what of `first..first + len` is hidden, in order.
    pub(crate) fn take_out(&mut self, first: Sequence, len: u64) -> Vec<LeasedRun> {
        let end = first.saturating_add(len);
        let (mut out, mut at) = (Vec::new(), first);
        while let Some(key) = self.key_from(at).filter(|key| *key < end) {
            let Some(run) = self.pull(key) else { break };
            let (from, to) = (run.first.max(first), run.end().min(end));
            if run.first < from {
                self.put(LeasedRun { len: from - run.first, ..run });
            }
            if to < run.end() {
                self.put(LeasedRun { first: to, len: run.end() - to, ..run });
            }
            out.push(LeasedRun { first: from, len: to - from, ..run });
            at = to;
        }
        out
    }

    /// Takes out runs whose lease has ended at `now`, `max` at the most, in the order of sequences.
    pub(crate) fn take_due(&mut self, now: Time, max: usize) -> Vec<LeasedRun> {
        let mut due = Vec::new();
        while due.len() < max
            && let Some((until, first)) = self.ends.first().copied()
            && until <= now
        {
            due.extend(self.pull(first));
        }
        due.sort_unstable_by_key(|run| run.first);
        due
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap as Model;

    use isthmus_model::LeaseEpoch;
    use proptest::prelude::*;

    use super::*;

    fn lease(until: u64, epoch: u64) -> Lease {
        Lease { until: Time(until), epoch: LeaseEpoch(epoch), attempt: 0 }
    }

    proptest! {
        #[test]
        fn matches_a_map_of_single_messages(
            ops in proptest::collection::vec((0u8..4, 1u64..60, 1u64..12, 0u64..9, 0u64..2), 1..60),
        ) {
            let (mut hidden, mut model) = (Hidden::default(), Model::new());
            for (op, first, len, until, epoch) in ops {
                let range = first..first + len;
                let singles = |runs: Vec<LeasedRun>| -> Vec<(u64, Lease)> {
                    runs.iter().flat_map(|r| (r.first..r.end()).map(|s| (s, r.lease))).collect()
                };
                if op < 2 {
                    for at in range.filter(|at| !model.contains_key(at)).collect::<Vec<_>>() {
                        hidden.hide(LeasedRun { first: at, len: 1, lease: lease(until, epoch) });
                        model.insert(at, lease(until, epoch));
                    }
                } else if op == 2 {
                    let there: Vec<_> = model.range(range.clone()).map(|(s, l)| (*s, *l)).collect();
                    prop_assert_eq!(singles(hidden.take_out(first, len)), there);
                    model.retain(|at, _| !range.contains(at));
                } else {
                    let due = model.iter().filter(|(_, l)| l.until <= Time(until));
                    let due: Vec<_> = due.map(|(s, l)| (*s, *l)).collect();
                    prop_assert_eq!(singles(hidden.take_due(Time(until), 1000)), due);
                    model.retain(|_, l| l.until > Time(until));
                }
                let taken = model.values().filter(|l| l.epoch != Lease::NOBODY).count() as u64;
                let counts = (hidden.taken(), hidden.delayed());
                prop_assert_eq!(counts, (taken, model.len() as u64 - taken));
                let next = model.values().map(|l| l.until).min().unwrap_or(Time::NEVER);
                prop_assert_eq!(hidden.next_end(), next);
                for at in 0..80 {
                    prop_assert_eq!(hidden.get(at), model.get(&at).copied());
                    let next = hidden.next_from(at).map(|run| run.first);
                    prop_assert_eq!(next, model.range(at..).next().map(|(s, _)| *s));
                }
                prop_assert_eq!(hidden.runs.len(), hidden.ends.len());
            }
        }
    }

    #[test]
    fn messages_with_the_same_delay_are_one_run() {
        let mut hidden = Hidden::default();
        for first in 1..=1000 {
            hidden.hide(LeasedRun { first, len: 1, lease: lease(5, 0) });
        }
        assert_eq!((hidden.runs.len(), hidden.delayed()), (1, 1000));
        assert_eq!(hidden.take_due(Time(5), 1)[0].len, 1000);
    }
}
