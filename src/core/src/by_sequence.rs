//! A map keyed by message sequence. Adjacent sequences with equal values share one entry.

use std::collections::BTreeMap;
use std::ops::Range;

use isthmus_model::Sequence;

/// A value for some of the messages of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BySequence<T> {
    /// By their first sequence; none reaches into another.
    runs: BTreeMap<Sequence, (u64, T)>,
    /// How many messages have one.
    len: u64,
}

impl<T> Default for BySequence<T> {
    fn default() -> Self {
        BySequence { runs: BTreeMap::new(), len: 0 }
    }
}

impl<T: Copy + PartialEq> BySequence<T> {
    /// How many messages have a value.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Whether none has one.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The value of a message, if it has one.
    pub fn get(&self, sequence: Sequence) -> Option<&T> {
        let (first, (len, value)) = self.runs.range(..=sequence).next_back()?;
        (sequence - first < *len).then_some(value)
    }

    /// The first sequence, the length and the value of each run from `at` on.
    pub(crate) fn runs_from(&self, at: Sequence) -> impl Iterator<Item = (Sequence, u64, T)> {
        let before =
            self.runs.range(..at).next_back().filter(|(first, (len, _))| *first + len > at);
        before.into_iter().chain(self.runs.range(at..)).map(move |(start, (len, value))| {
            let first = at.max(*start);
            (first, start + len - first, *value)
        })
    }

    /// Cuts `first..first + len` into parts with the same value, or with none.
    pub(crate) fn parts(
        &self,
        first: Sequence,
        len: u64,
    ) -> impl Iterator<Item = (Range<Sequence>, Option<T>)> {
        let (mut at, end) = (first, first + len);
        std::iter::from_fn(move || {
            let from = Some(at).filter(|at| *at < end)?;
            let (next, value) = match self.runs_from(from).next() {
                Some((first, len, value)) if first == from => (first + len, Some(value)),
                later => (later.map_or(end, |(first, ..)| first), None),
            };
            at = next.min(end);
            Some((from..at, value))
        })
    }

    /// Gives the messages in `first..first + len` this value, in place of those that they had.
    pub(crate) fn set(&mut self, first: Sequence, len: u64, value: T) {
        let len = len.min(Sequence::MAX - first);
        if len == 0 {
            return;
        }
        self.end(first, len);
        self.len += len;
        let (mut first, mut len) = (first, len);
        // Neighbours with the same value are one run.
        let before =
            self.runs.range(..first).next_back().map(|(at, (len, value))| (*at, *len, *value));
        if let Some((at, before, same)) = before
            && at + before == first
            && same == value
        {
            (first, len) = (at, before + len);
        }
        if let Some((behind, same)) = self.runs.get(&(first + len)).copied()
            && same == value
        {
            self.runs.remove(&(first + len));
            len += behind;
        }
        self.runs.insert(first, (len, value));
    }

    /// Removes the values of the messages in `first..first + len`, as far as they have any.
    pub(crate) fn end(&mut self, first: Sequence, len: u64) {
        if self.is_empty() || len == 0 {
            return;
        }
        let end = first.saturating_add(len);
        self.split_at(first);
        self.split_at(end);
        while let Some((&at, &(len, _))) = self.runs.range(first..end).next() {
            self.runs.remove(&at);
            self.len -= len;
        }
    }

    /// Splits the run that reaches over `at`, if any does.
    fn split_at(&mut self, at: Sequence) {
        let before = self.runs.range(..at).next_back();
        let Some((first, (len, value))) = before.map(|(first, run)| (*first, *run)) else { return };
        if first + len > at {
            self.runs.insert(first, (at - first, value));
            self.runs.insert(at, (first + len - at, value));
        }
    }
}
