//! Adding facts to the next log entry. Neighbouring messages share one fact where they can.

use std::sync::Arc;

use isthmus_model::{Annotations, Batch, QueueId, Sequence, Time};

use super::Turn;
use super::proposals::Effect;
use crate::dedup::{DedupKey, DedupScope};
use crate::dispatcher::topology::DefinitionChange;
use crate::leases::LeasedRun;
use crate::{Fact, Placement};

/// About how many bytes a deduplication key has in the log.
const KEY_BYTES: u64 = 26;

/// About how many bytes a lease has in the log.
const LEASE_BYTES: u64 = 40;

/// About how many bytes a message has in a log entry beside its head and body.
const ENTRY_OVERHEAD_BYTES: u64 = 16;

/// About how many bytes a fact of a retained message has beside key and message.
const RETAINED_BYTES: u64 = 64;

/// Messages of queues: the queue, the first sequence, how many.
pub(crate) type Runs = Vec<(QueueId, Sequence, u64)>;

impl Turn {
    /// Adds a fact about a key that a deduplication window remembers.
    pub(crate) fn log_remembered(&mut self, of: &DedupScope, key: DedupKey, until: Time) {
        let is_added = self.proposals.extend_last(KEY_BYTES, |last| match last {
            Fact::Remember { window, keys } if window == of => {
                keys.push((key, until));
                true
            }
            _ => false,
        });
        if !is_added {
            let keys = vec![(key, until)];
            self.proposals.add(Fact::Remember { window: of.clone(), keys }, 64 + KEY_BYTES);
        }
    }

    /// Adds a fact about keys that a deduplication window forgets.
    pub(crate) fn log_forgotten(&mut self, of: &DedupScope, forgotten: Vec<DedupKey>) {
        let bytes = KEY_BYTES * forgotten.len() as u64;
        self.proposals.add(Fact::Forget { window: of.clone(), keys: forgotten }, 64 + bytes);
    }

    /// Reports `change` once the next entry is committed.
    pub(crate) fn report_with_next(&mut self, change: Box<DefinitionChange>) {
        let DefinitionChange { added, removed, deleting, messages, .. } = &*change;
        if !added.is_empty() || !removed.is_empty() || deleting.is_some() || messages.is_some() {
            self.proposals.after_next(Effect::Report { change });
        }
    }

    /// Adds a fact about durable messages that leave a queue for good.
    pub(crate) fn log_removal(&mut self, id: QueueId, first: Sequence, len: u64) {
        // Acknowledgements mostly come in order: neighbours are one fact.
        let is_neighbour = self.proposals.extend_last(0, |last| match last {
            Fact::Settle { queue, first: f, len: l } if *queue == id && *f + *l == first => {
                *l += len;
                true
            }
            _ => false,
        });
        if !is_neighbour {
            self.proposals.add(Fact::Settle { queue: id, first, len }, 24);
        }
    }

    /// Adds a fact about messages that are hidden; neighbours are one fact.
    pub(crate) fn log_lease(&mut self, id: QueueId, run: LeasedRun) {
        #[cfg(debug_assertions)]
        if crate::planted::forgets_leases() {
            return;
        }
        let LeasedRun { first, len, lease } = run;
        let is_neighbour = self.proposals.extend_last(0, |last| match last {
            Fact::Lease { queue, first: f, len: l, lease: same }
                if *queue == id && *f + *l == first && *same == lease =>
            {
                *l += len;
                true
            }
            _ => false,
        });
        if !is_neighbour {
            self.proposals.add(Fact::Lease { queue: id, first, len, lease }, LEASE_BYTES);
        }
    }

    /// Adds a fact about the mark of messages that come into their queues with the same entry.
    pub(crate) fn log_marked(&mut self, annotations: Arc<Annotations>, runs: Runs) {
        let mark_bytes = annotations.mark.as_deref().map_or(0, str::len) as u64;
        let bytes = mark_bytes + runs.len() as u64 * ENTRY_OVERHEAD_BYTES;
        self.proposals.add(Fact::Annotate { runs, annotations, enqueued_at: None }, bytes);
    }

    /// Adds the facts of a batch: where its messages are enqueued, and which of them are retained.
    pub(crate) fn log_routed(
        &mut self,
        batch: &Arc<Batch>,
        placements: Vec<Placement>,
        annotations: Option<Arc<Annotations>>,
        retained: Vec<Fact>,
    ) {
        if !placements.is_empty() {
            // A message is written once, however many queues get it.
            let copies = placements.chunk_by(Placement::has_same_messages);
            let bytes = copies.map(|copies| {
                let Placement { record, len, .. } = copies[0];
                let overheads = u64::from(len) + copies.len() as u64 - 1;
                batch.payload_bytes(record, len) + overheads * ENTRY_OVERHEAD_BYTES
            });
            let bytes = bytes.sum();
            let batch = Arc::clone(batch);
            self.proposals.add(Fact::Enqueue { batch, placements, annotations }, bytes);
        }
        // These refer to messages of the fact before, which are not written again.
        for fact in retained {
            self.log_retained(fact);
        }
    }

    /// Adds a fact of a retained message to the next entry.
    pub(crate) fn log_retained(&mut self, fact: Fact) {
        let bytes = match &fact {
            Fact::Retain { batch, record: None, .. } => batch.chunk.len() as u64,
            _ => 0,
        };
        self.proposals.add(fact, RETAINED_BYTES + bytes);
    }

    /// Adds a fact about failed deliveries; neighbours are one fact.
    pub(crate) fn log_failed(&mut self, id: QueueId, first: Sequence, len: u64) {
        let is_neighbour = self.proposals.extend_last(0, |last| match last {
            Fact::Count { queue, first: f, len: l } if *queue == id && *f + *l == first => {
                *l += len;
                true
            }
            _ => false,
        });
        if !is_neighbour {
            self.proposals.add(Fact::Count { queue: id, first, len }, 24);
        }
    }
}
