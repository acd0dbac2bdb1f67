//! Queues that were deleted: their consumers, waiting requests and messages.

use std::sync::Arc;

use isthmus_model::{DetachReason, Lifetime, QueueId};

use crate::RunMap;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::{Checkout, Queue};

/// Runs of messages that are forgotten in one step.
const FORGOTTEN_IN_A_STEP: usize = 8;

/// What is left of a deleted queue.
pub(super) struct DeletedQueue {
    queue: QueueId,
    /// Keys of its consumers.
    consumers: std::vec::IntoIter<usize>,
    /// Its unsettled messages, which no longer use anybody's credit.
    checkouts: Box<dyn Iterator<Item = Checkout> + Send>,
    /// Messages that were not in the log.
    volatile: Option<Box<RunMap>>,
    /// Requests that wait for its messages.
    takers: std::collections::btree_set::IntoIter<u64>,
    name: Arc<str>,
}

impl Dispatcher {
    /// Begins to clean up the queues that were deleted since this was last called. Every step of the
    /// dispatcher that can delete a queue ends with this.
    #[inline]
    pub(crate) fn clean_up_deleted_queues(&mut self) {
        while let Some(queue) = self.catalog.take_deleted() {
            self.clean_up_queue(queue);
        }
    }

    /// Ends the consumers of a queue that was deleted, and forgets what was in it.
    fn clean_up_queue(&mut self, mut queue: Box<Queue>) {
        self.clients.forget_queue(queue.id);
        if let Lifetime::Exclusive(owner) = queue.def.lifetime
            && let Some(session) = self.sessions.get_mut(owner)
        {
            session.exclusive_queues.remove(queue.id);
        }
        let (id, consumers) = (queue.id, queue.receivers().into_iter());
        let checkouts = queue.checkouts.take().map(|checkouts| checkouts.into_runs());
        let checkouts = Box::new(checkouts.into_iter().flatten());
        let volatile = queue.take_volatile();
        let leased = queue.leased_if_any();
        let takers = leased.map(|leased| std::mem::take(&mut leased.takers)).unwrap_or_default();
        let (takers, name) = (takers.into_iter(), Arc::clone(&queue.def.name));
        self.cleanup.deleted_queues.push_back(DeletedQueue {
            queue: id,
            consumers,
            checkouts,
            volatile,
            takers,
            name,
        });
        // Its consumers are usually notified before the delete request gets its response.
        if self.cleanup.deleted_queues.len() == 1 {
            self.continue_queue_cleanup();
        }
    }

    /// Whether anything is left of deleted queues.
    pub(crate) fn has_deleted_queues(&self) -> bool {
        !self.cleanup.deleted_queues.is_empty()
    }

    /// Cleans up as much of deleted queues as one turn may.
    pub(crate) fn continue_queue_cleanup(&mut self) {
        while let Some(mut deleted) = self.cleanup.deleted_queues.pop_front() {
            while self.cleanup_step(&mut deleted) {
                self.turn.budget.add_steps(1);
                if self.turn.is_budget_spent() {
                    return self.cleanup.deleted_queues.push_front(deleted);
                }
            }
        }
    }

    /// Returns whether there was anything to do.
    fn cleanup_step(&mut self, deleted: &mut DeletedQueue) -> bool {
        let id = deleted.queue;
        if let Some(key) = deleted.consumers.next() {
            // It may have been detached since, and its key given to another.
            if self.consumers.get(key).is_some_and(|consumer| consumer.queue == id) {
                self.consumer_manager().cancel_consumer(key, DetachReason::QueueDeleted);
            }
        } else if let Some(take) = deleted.takers.next() {
            self.lease_manager().refuse_take(take, &deleted.name);
        } else if let Some(checkout) = deleted.checkouts.next() {
            self.consumer_manager().refund_credit(id, &checkout);
        } else if let Some(volatile) = &mut deleted.volatile {
            if !volatile.forget_first(FORGOTTEN_IN_A_STEP) {
                deleted.volatile = None;
            }
        } else {
            return false;
        }
        true
    }
}
