//! Last-value queues: of the ready messages with the same key, only the newest is kept.

use std::collections::HashSet;
use std::sync::Arc;

use isthmus_model::{Batch, DiscardReason, Encodings, QueueId, Record, Sequence};

use super::Deliverer;
use crate::dedup::DedupKey;
use crate::dispatcher::queues::Exit;
use crate::groups::header_value;
use crate::{Ledger, MessageRun};

/// Messages whose keys are read between two checks of the turn's budget.
const SLICE: u64 = 256;

/// So many new messages count as one step. A turn must read more than publishers bring in one turn,
/// or consumers would wait for as long as those go on.
const NEW_IN_A_STEP: u64 = 8;

fn read_key(
    encodings: Encodings,
    batch: &Batch,
    record: &Record,
    header: &str,
) -> Option<DedupKey> {
    let value = header_value(encodings, batch, record, header)?;
    let by_text = value.as_str().map(|text| DedupKey::of_bytes(text.as_bytes()));
    Some(by_text.unwrap_or_else(|| DedupKey::of_value(&value)))
}

impl Deliverer<'_> {
    /// Whether one of these messages would replace a ready message of the queue, or another of them.
    pub(super) fn would_replace(&mut self, id: QueueId, runs: &[MessageRun]) -> bool {
        let values = self.queues.get_mut(id).and_then(|queue| queue.ready.last_values_mut());
        let Some(values) = values else { return false };
        let (encodings, mut seen) = (self.turn.options.encodings, HashSet::new());
        runs.iter().any(|run| {
            let records = &run.batch.records[run.record as usize..][..run.len as usize];
            let mut keys =
                records.iter().filter_map(|it| read_key(encodings, &run.batch, it, &values.header));
            keys.any(|key| values.has(key) || !seen.insert(key))
        })
    }

    /// Removes the messages that newer ones replace. Returns whether all keys are known, so that
    /// messages may be delivered. If not, the queue is served again.
    pub(crate) fn replace_old_values(&mut self, ledger: &Ledger, id: QueueId) -> bool {
        loop {
            let Some(queue) = self.queues.get_mut(id) else { return true };
            let Some(values) = queue.ready.last_values_mut() else { return true };
            let Some(next) = values.next_unread() else { return true };
            let header = Arc::clone(&values.header);
            let Some(part) = queue.find(ledger, next.first, next.len.min(SLICE)) else {
                panic!("queue {id}: message {} is ready and nowhere", next.first);
            };
            if self.turn.is_budget_spent() {
                self.queues.postpone_queue(id);
                return false;
            }
            let Some(run) = self.queues.fetch(id, part) else {
                self.queues.read_ahead_from(ledger, id, next.first);
                return false;
            };
            let in_a_step = if next.is_new { NEW_IN_A_STEP } else { 1 };
            self.turn.budget.add_steps(u64::from(run.len) / in_a_step + u64::from(!next.is_new));
            let records = &run.batch.records[run.record as usize..][..run.len as usize];
            for (sequence, record) in (run.first..).zip(records) {
                let key = read_key(self.turn.options.encodings, &run.batch, record, &header);
                let values =
                    self.queues.get_mut(id).and_then(|queue| queue.ready.last_values_mut());
                if let Some(old) = values.and_then(|values| values.read(sequence, key, next.is_new))
                {
                    self.remove_replaced(ledger, id, old);
                }
            }
        }
    }

    fn remove_replaced(&mut self, ledger: &Ledger, id: QueueId, sequence: Sequence) {
        let Some(queue) = self.queues.get_mut(id) else { return };
        let Some(range) = queue.ready.find(sequence) else { return };
        queue.ready.remove(range);
        queue.ready_bytes -= queue.find(ledger, sequence, 1).map_or(0, |part| part.body_bytes());
        let removal = Exit::Discarded(DiscardReason::Replaced).of(id, sequence, 1);
        self.queues.remove_messages(self.turn, self.stats, removal);
    }
}
