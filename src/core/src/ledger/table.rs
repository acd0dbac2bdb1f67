//! The ledger's queues, in a copy-on-write table that is cheap to clone.

use std::sync::Arc;

use isthmus_model::{IdMap, QueueId};

use super::QueueLedger;

type Queues = IdMap<QueueId, Arc<QueueLedger>>;

/// Parts of the table. A copy shares all of them, which takes some microseconds; a part is copied when it
/// first changes after that. With a million queues, it has a thousand.
const PARTS: usize = 1024;

/// The queues by ID, in blocks that clones share.
#[derive(Clone, Debug)]
pub(super) struct QueueTable(Vec<Arc<Queues>>);

impl Default for QueueTable {
    fn default() -> QueueTable {
        QueueTable(vec![Arc::default(); PARTS])
    }
}

impl QueueTable {
    /// Ids are given out one after the other, so that every part gets as many.
    fn part(id: QueueId) -> usize {
        (id.0 % PARTS as u64) as usize
    }

    pub(super) fn get(&self, id: QueueId) -> Option<&Arc<QueueLedger>> {
        self.0[QueueTable::part(id)].get(&id)
    }

    /// A queue, to be changed.
    pub(super) fn get_mut(&mut self, id: QueueId) -> Option<&mut QueueLedger> {
        let part = &mut self.0[QueueTable::part(id)];
        if !part.contains_key(&id) {
            return None;
        }
        Arc::make_mut(part).get_mut(&id).map(Arc::make_mut)
    }

    /// Adds a queue, in place of the one that has its id.
    pub(super) fn insert(&mut self, id: QueueId, queue: QueueLedger) -> Option<Arc<QueueLedger>> {
        Arc::make_mut(&mut self.0[QueueTable::part(id)]).insert(id, Arc::new(queue))
    }

    pub(super) fn remove(&mut self, id: QueueId) -> Option<Arc<QueueLedger>> {
        Arc::make_mut(&mut self.0[QueueTable::part(id)]).remove(&id)
    }

    /// All queues, in no order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (QueueId, &Arc<QueueLedger>)> {
        self.0.iter().flat_map(|part| part.iter()).map(|(id, queue)| (*id, queue))
    }

    /// The queues that `is_changed` selects, to be changed. The others stay shared with clones.
    pub(super) fn select_mut(
        &mut self,
        is_changed: fn(&QueueLedger) -> bool,
    ) -> impl Iterator<Item = &mut QueueLedger> {
        let parts = self.0.iter_mut().filter(move |part| part.values().any(|it| is_changed(it)));
        let queues = parts.flat_map(|part| Arc::make_mut(part).values_mut());
        queues.filter(move |queue| is_changed(queue)).map(Arc::make_mut)
    }
}
