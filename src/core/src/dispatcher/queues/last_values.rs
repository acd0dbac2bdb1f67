//! The index of a last-value queue: which ready message has which key.
//!
//! Only the leader has it. It is built from the ready messages when a policy begins to apply, which
//! includes the start of a term.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use isthmus_model::Sequence;

use super::ranges::Ranges;
use crate::dedup::DedupKey;

/// Consecutive messages that have become ready.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    pub(crate) first: Sequence,
    pub(crate) len: u64,
    /// Whether they were just published. Those are newer than all that became ready before, although
    /// a transient message can have a higher sequence than a persistent one that follows it.
    pub(crate) is_new: bool,
}

/// The ready messages of a last-value queue, by key.
#[derive(Debug)]
pub(crate) struct LastValues {
    /// The header with the key.
    pub(crate) header: Arc<str>,
    by_key: HashMap<DedupKey, Sequence>,
    by_sequence: BTreeMap<Sequence, DedupKey>,
    /// Ready messages whose key is not known yet.
    unread: Ranges,
    /// The order in which they came. Some may have left since.
    arrivals: VecDeque<Arrival>,
}

impl LastValues {
    pub(super) fn new(header: &Arc<str>) -> LastValues {
        LastValues {
            header: Arc::clone(header),
            by_key: HashMap::new(),
            by_sequence: BTreeMap::new(),
            unread: Ranges::default(),
            arrivals: VecDeque::new(),
        }
    }

    pub(crate) fn has(&self, key: DedupKey) -> bool {
        self.by_key.contains_key(&key)
    }

    /// Messages have become ready.
    pub(super) fn came(&mut self, first: Sequence, len: u64, is_new: bool) {
        self.unread.add(first, len);
        self.arrivals.push_back(Arrival { first, len, is_new });
    }

    /// Messages are no longer ready.
    pub(super) fn left(&mut self, first: Sequence, len: u64) {
        self.unread.cut(first, len);
        while let Some((&sequence, &key)) = self.by_sequence.range(first..first + len).next() {
            self.by_sequence.remove(&sequence);
            self.by_key.remove(&key);
        }
    }

    /// The next messages whose keys are to be read.
    pub(crate) fn next_unread(&mut self) -> Option<Arrival> {
        loop {
            let arrival = *self.arrivals.front()?;
            let end = arrival.first + arrival.len;
            match self.unread.next_from(arrival.first).filter(|(first, _)| *first < end) {
                Some((first, len)) => {
                    return Some(Arrival { first, len: len.min(end - first), ..arrival });
                }
                None => self.arrivals.pop_front(),
            };
        }
    }

    /// Notes the key of a message. Returns the older one if two ready messages have that key now.
    pub(crate) fn read(
        &mut self,
        sequence: Sequence,
        key: Option<DedupKey>,
        is_new: bool,
    ) -> Option<Sequence> {
        self.unread.cut(sequence, 1);
        let key = key?;
        let other = self.by_key.get(&key).copied().filter(|other| *other != sequence);
        if let Some(other) = other {
            if !is_new && other > sequence {
                return Some(sequence);
            }
            self.by_sequence.remove(&other);
        }
        self.by_key.insert(key, sequence);
        self.by_sequence.insert(sequence, key);
        other
    }
}
