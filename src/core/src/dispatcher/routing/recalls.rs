//! Keeps new messages from overtaking the retained messages of a new subscription.
//!
//! Recalled copies may wait for a commit; new messages for their queue then wait for it too. A recall
//! of several turns cannot hold up publishers, so it skips the keys that have had a newer message.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_model::{Batch, QueueId, RecordFlags};

use super::Routing;
use crate::dispatcher::queues::Queues;
use crate::dispatcher::turn::Turn;

/// The queues whose recalled messages are not all ready.
#[derive(Default)]
pub(crate) struct Recalls(BTreeMap<QueueId, Recalling>);

#[derive(Default)]
struct Recalling {
    /// The log entry that the copies wait for.
    entry: u64,
    /// How many tickets were issued.
    issued: u64,
    /// Shared with the tickets, which are dropped with their session or queue.
    unfinished: Arc<()>,
    /// Retained keys with a newer message in the queue, and the last ticket before that.
    superseded: BTreeMap<Box<str>, u64>,
}

/// Held by a recall until it is finished.
#[derive(Debug)]
pub(crate) struct RecallTicket {
    number: u64,
    _unfinished: Arc<()>,
}

impl Recalling {
    fn is_unfinished(&self) -> bool {
        Arc::strong_count(&self.unfinished) > 1
    }
}

impl Recalls {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn begin(&mut self, queue: QueueId) -> RecallTicket {
        let recalling = self.0.entry(queue).or_default();
        recalling.issued += 1;
        RecallTicket { number: recalling.issued, _unfinished: Arc::clone(&recalling.unfinished) }
    }

    /// Copies were added to `queue`, which are ready once all that is proposed is committed.
    pub(crate) fn note_copies(&mut self, turn: &Turn, queue: QueueId) {
        self.0.entry(queue).or_default().entry = turn.proposals.newest_number();
    }

    /// The log entry that new messages for `queue` must wait for.
    pub(crate) fn entry_of(&self, queue: QueueId) -> u64 {
        self.0.get(&queue).map_or(0, |recalling| recalling.entry)
    }

    pub(crate) fn is_superseded(&self, queue: QueueId, ticket: &RecallTicket, key: &str) -> bool {
        let issued = self.0.get(&queue).and_then(|recalling| recalling.superseded.get(key));
        issued.is_some_and(|issued| *issued >= ticket.number)
    }

    pub(crate) fn forget_finished(&mut self, turn: &Turn) {
        self.0.retain(|_, it| it.is_unfinished() || !turn.proposals.is_committed(it.entry));
    }
}

impl Routing {
    /// A new message goes to `targets`. Returns whether it must wait for a commit.
    pub(crate) fn note_published(
        &mut self,
        turn: &Turn,
        queues: &Queues,
        targets: &[QueueId],
        batch: &Batch,
        record: u32,
    ) -> bool {
        let record = &batch.records[record as usize];
        let (exchange, key) = (batch.exchange(record), batch.routing_key(record));
        let mut must_wait = false;
        for id in targets {
            let Some(recalling) = self.recalls.0.get(id) else { continue };
            must_wait |= !turn.proposals.is_committed(recalling.entry);
            // A message with RETAIN replaces the older one.
            if recalling.is_unfinished()
                && !record.flags.has(RecordFlags::RETAIN)
                && let Some(queue) = queues.get(*id)
                && self.retained().get(&queue.vhost, exchange, key).is_some()
                && let Some(recalling) = self.recalls.0.get_mut(id)
            {
                recalling.superseded.insert(key.into(), recalling.issued);
            }
        }
        must_wait
    }
}
