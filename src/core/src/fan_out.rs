//! A publish to so many queues that its copies are placed over several turns (ADR 44).

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use isthmus_model::{Annotations, Batch, QueueId, Time};

/// A publish to more queues is sliced, because its copies take a few milliseconds to place.
pub const FAN_OUT_SLICE: u32 = 1000;

/// Identifies a fan-out. Later ones have larger ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FanOutId {
    /// The term in which it was published.
    pub term: u64,
    /// Its number in that term.
    pub number: u64,
}

/// Routed messages, and the queues that get a copy.
#[derive(Debug, PartialEq)]
pub struct FanOut {
    /// Its id.
    pub id: FanOutId,
    /// The messages, in a batch of their own.
    pub batch: Arc<Batch>,
    /// The log time of the publish.
    pub published_at: Time,
    /// The queues in ascending order, each with the annotations of its copy.
    pub targets: Vec<(QueueId, Option<Arc<Annotations>>)>,
}

impl FanOut {
    /// The index of a queue among the targets.
    pub(crate) fn position(&self, queue: QueueId) -> Option<u32> {
        self.targets.binary_search_by_key(&queue, |(id, _)| *id).ok().map(|at| at as u32)
    }

    /// Its approximate size in the log.
    pub(crate) fn bytes(&self) -> u64 {
        let alike = self.targets.chunk_by(|a, b| a.1 == b.1);
        let marks = alike.filter_map(|alike| Some(alike[0].1.as_ref()?.mark.as_ref()?.len()));
        (self.batch.chunk.len() + 2 * self.targets.len() + marks.sum::<usize>()) as u64
    }
}

/// A fan-out, and which of its targets are done.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    pub(crate) fan_out: Arc<FanOut>,
    /// The first target that is not done.
    next: u32,
    /// Later targets that are done, because a newer message had to follow.
    early: BTreeSet<u32>,
}

impl Progress {
    pub(crate) fn new(fan_out: Arc<FanOut>) -> Progress {
        Progress { fan_out, next: 0, early: BTreeSet::new() }
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.next as usize >= self.fan_out.targets.len()
    }

    pub(crate) fn is_done(&self, target: u32) -> bool {
        target < self.next || self.early.contains(&target)
    }

    /// Up to `len` consecutive targets that are not done.
    pub(crate) fn next_slice(&self, len: u32) -> Range<u32> {
        let end = self.early.first().copied().unwrap_or(self.fan_out.targets.len() as u32);
        self.next..end.min(self.next.saturating_add(len))
    }

    pub(crate) fn mark_done(&mut self, targets: Range<u32>) {
        let end = targets.end.min(self.fan_out.targets.len() as u32);
        if targets.start > self.next {
            return self.early.extend(targets.start..end);
        }
        self.next = self.next.max(end);
        while let Some(early) = self.early.first().copied().filter(|early| *early <= self.next) {
            self.early.remove(&early);
            self.next = self.next.max(early + 1);
        }
    }

    /// The targets that are done.
    pub(crate) fn done(&self) -> impl Iterator<Item = Range<u32>> {
        std::iter::once(0..self.next).chain(self.early.iter().map(|at| *at..at + 1))
    }
}
