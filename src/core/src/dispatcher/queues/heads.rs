//! The available messages of a queue that is ordered by key: the first of each key, by priority.

use std::collections::BTreeMap;

use isthmus_model::Sequence;

use super::cursors::Unseen;
use super::ranges::Ranges;

#[derive(Debug, Default)]
pub(super) struct Heads {
    levels: BTreeMap<u8, Level>,
    len: u64,
}

/// The messages of one priority.
#[derive(Debug, Default)]
struct Level {
    available: Ranges,
    /// All that are ready, even if their keys are not read yet. The lowest level needs no such list.
    ready: Ranges,
    /// What each selective consumer has not examined yet, by its key.
    cursors: BTreeMap<usize, Unseen>,
}

impl Heads {
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// Notes the priority of messages that have become ready.
    pub(super) fn note_ready(&mut self, priority: u8, first: Sequence, len: u64) {
        if priority > 0 {
            self.levels.entry(priority).or_default().ready.add(first, len);
        }
    }

    /// A ready message has become available.
    pub(super) fn add(&mut self, sequence: Sequence) {
        let found = self.levels.iter().find(|(_, level)| level.ready.contains(sequence));
        let priority = found.map_or(0, |(priority, _)| *priority);
        let level = self.levels.entry(priority).or_default();
        level.available.add(sequence, 1);
        level.cursors.values_mut().for_each(|cursor| cursor.returned(sequence, 1));
        self.len += 1;
    }

    /// Messages are not ready any more.
    pub(super) fn cut(&mut self, first: Sequence, len: u64) {
        for level in self.levels.values_mut() {
            level.ready.cut(first, len);
            self.len -= level.available.cut(first, len);
        }
    }

    /// The oldest messages of the highest priority, as far as they are consecutive: priority, first
    /// sequence, how many. For a `selective` consumer, without those that it has skipped.
    pub(super) fn next(&mut self, selective: Option<usize>) -> Option<(u8, Sequence, u64)> {
        self.levels.iter_mut().rev().find_map(|(priority, Level { available, cursors, .. })| {
            let (first, len) = match selective {
                Some(consumer) => cursors.entry(consumer).or_default().next_returned(available),
                None => available.first(),
            }?;
            Some((*priority, first, len))
        })
    }

    /// Whether a message from `at` on is ready with more than this priority.
    pub(super) fn has_higher_from(&self, priority: u8, at: Sequence) -> bool {
        let mut higher = self.levels.range(priority..).filter(|(other, _)| **other > priority);
        higher.any(|(_, level)| level.ready.next_from(at).is_some())
    }

    /// A selective consumer does not want the message that [`Heads::next`] has found for it.
    pub(super) fn skip(&mut self, consumer: usize, priority: u8, sequence: Sequence) {
        let level = self.levels.entry(priority).or_default();
        level.cursors.entry(consumer).or_default().saw_returned(sequence, 1);
    }

    pub(super) fn forget_consumer(&mut self, consumer: usize) {
        for level in self.levels.values_mut() {
            level.cursors.remove(&consumer);
        }
    }
}
