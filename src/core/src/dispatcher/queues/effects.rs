//! What happens to a queue once a log entry is committed.

use std::sync::Arc;

use isthmus_model::{Annotations, QueueId, Sequence};

use super::{Queues, Requeue, delay_lease};
use crate::dedup::DedupKey;
use crate::leases::LeasedRun;
use crate::{Ledger, MessageRun};

/// An effect that concerns one queue and nothing else.
#[derive(Debug)]
pub(crate) enum QueueEffect {
    /// Durable messages of the entry become ready.
    Ready { queue: QueueId, first: Sequence, len: u64 },
    /// Messages whose failed delivery the entry counts are ready again, or once their lease ends.
    Requeue { queue: QueueId, first: Sequence, len: u64, how: Requeue },
    /// Durable messages of the entry are in their queue, and not visible yet.
    Hide { queue: QueueId, run: LeasedRun },
    /// The entry removes these messages, so the next ones with their keys may be delivered.
    ReleaseKeys { queue: QueueId, first: Sequence, len: u64 },
    /// The log knows the answers to messages with these keys.
    Answered { queue: QueueId, keys: Vec<DedupKey> },
    /// The log has forgotten all earlier answers.
    Forgotten { queue: QueueId },
    /// Messages that are not in the log are enqueued.
    EnqueueVolatile { queue: QueueId, run: MessageRun },
    /// The same, hidden for the queue's delivery delay.
    EnqueueDelayed { queue: QueueId, run: MessageRun },
    /// Serving can continue, for example up to a higher watermark.
    Serve { queue: QueueId },
    /// The oldest messages of a stream are gone.
    Trimmed { queue: QueueId },
    /// An item of the trash has all its messages.
    Trashed { queue: QueueId },
    /// An item of the trash has become the messages of a queue below `end`.
    Restored { queue: QueueId, end: Sequence, messages: u64 },
    /// The ledger has these annotations of a message.
    Annotated { message: (QueueId, Sequence), annotations: Arc<Annotations> },
}

impl Queues {
    /// Lets an effect happen.
    pub(crate) fn apply(&mut self, ledger: &Ledger, effect: QueueEffect) {
        match effect {
            QueueEffect::Ready { queue, first, len } => {
                if let Some(q) = self.table.get_mut(&queue) {
                    q.enqueue_committed(ledger, first, len);
                    self.mark_dirty(queue);
                }
            }
            QueueEffect::Requeue { queue, first, len, how } => {
                if let Some(q) = self.table.get_mut(&queue) {
                    q.take_back(ledger, first, len, how);
                    self.mark_dirty(queue);
                }
            }
            QueueEffect::Hide { queue, run } => {
                if let Some(q) = self.table.get_mut(&queue) {
                    q.hide_committed(ledger, run);
                    self.mark_dirty(queue);
                }
            }
            QueueEffect::ReleaseKeys { queue, first, len } => {
                if let Some(q) = self.get_mut(queue) {
                    let releasing = &mut q.rare_mut().releasing;
                    *releasing = releasing.saturating_sub(len);
                    if let Some(groups) = q.ready.groups_mut() {
                        groups.gone(first, len);
                    }
                    self.mark_dirty(queue);
                }
            }
            QueueEffect::Answered { queue, keys } => {
                let queue = self.table.get_mut(&queue);
                if let Some(leased) = queue.and_then(|queue| queue.leased_if_any()) {
                    keys.iter().for_each(|key| leased.answers.forget(key));
                }
            }
            QueueEffect::Forgotten { queue } => {
                let queue = self.table.get_mut(&queue);
                if let Some(leased) = queue.and_then(|queue| queue.leased_if_any()) {
                    leased.forgetting -= 1;
                }
            }
            QueueEffect::Serve { queue } => self.mark_dirty(queue),
            QueueEffect::Trimmed { queue } => {
                if let Some(stream) = self.table.get_mut(&queue).and_then(|q| q.stream_mut()) {
                    stream.end_trim();
                    self.mark_dirty(queue);
                }
            }
            QueueEffect::Trashed { queue } => {
                if let Some((trash, stored)) = self.table.get_mut(&queue).zip(ledger.queue(queue)) {
                    // A term that began while the item was open has recovered a part of it.
                    (trash.ready, trash.ready_bytes) = Default::default();
                    trash.recover(stored);
                    self.mark_dirty(queue);
                }
            }
            QueueEffect::Restored { queue, end, messages } => {
                if let Some((q, stored)) = self.table.get_mut(&queue).zip(ledger.queue(queue)) {
                    q.pending -= messages;
                    if q.stream().is_none() {
                        q.recover_below(stored, end);
                        q.note_age(isthmus_model::Time(0));
                    }
                    self.mark_dirty(queue);
                }
            }
            QueueEffect::Annotated { message, annotations } => {
                self.annotating.committed(message, &annotations);
            }
            QueueEffect::EnqueueVolatile { .. } | QueueEffect::EnqueueDelayed { .. } => {
                self.apply_volatile(effect)
            }
        }
    }

    /// The same for messages that are not in the log.
    #[inline]
    pub(crate) fn apply_volatile(&mut self, effect: QueueEffect) {
        match effect {
            QueueEffect::EnqueueVolatile { queue, run } => self.enqueue_volatile(queue, run),
            QueueEffect::EnqueueDelayed { queue, run } => {
                if let Some(q) = self.table.get_mut(&queue) {
                    match q.delay_ms().and_then(|ms| delay_lease(run.enqueued_at, ms)) {
                        Some(lease) => q.enqueue_volatile_hidden(run, lease),
                        None => q.enqueue_volatile(run),
                    }
                    self.mark_dirty(queue);
                }
            }
            _ => unreachable!("an effect that needs the ledger: {effect:?}"),
        }
    }

    /// Enqueues messages that are not in the log.
    pub(crate) fn enqueue_volatile(&mut self, id: QueueId, run: MessageRun) {
        if let Some(queue) = self.table.get_mut(&id) {
            queue.enqueue_volatile(run);
            self.mark_dirty(id);
        }
    }
}
