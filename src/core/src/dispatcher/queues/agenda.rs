//! The queues that are left to serve.

use isthmus_model::QueueId;

use super::Queues;

/// Queues to serve. A queue is here once, which its own flag sees to
/// ([`Queue::dirty`](super::queue::Queue::dirty)).
#[derive(Debug, Default)]
pub(super) struct Agenda {
    /// Queues with something new to deliver, to drop or to expire. The last is served first.
    queues: Vec<QueueId>,
    /// Queues that earlier turns did not come to. The last is served first, and all before `queues`, so
    /// that none is put off for ever.
    overdue: Vec<QueueId>,
    /// Queues that had their share of this turn and have more to do.
    queues_later: Vec<QueueId>,
}

impl Agenda {
    pub(crate) fn add_queue(&mut self, queue: QueueId) {
        self.queues.push(queue);
    }

    /// Adds a queue that is served in the next turn, behind all others.
    pub(super) fn add_queue_later(&mut self, queue: QueueId) {
        self.queues_later.push(queue);
    }

    /// The queue to serve next.
    pub(crate) fn next_queue(&mut self) -> Option<QueueId> {
        self.overdue.pop().or_else(|| self.queues.pop())
    }

    /// Ends a turn's serving: what was left for later lies behind what this turn did not come to, and
    /// behind what is new in the next.
    pub(crate) fn end_serving(&mut self) {
        if !self.queues.is_empty() {
            let older = std::mem::replace(&mut self.overdue, std::mem::take(&mut self.queues));
            self.overdue.extend(older);
        }
        std::mem::swap(&mut self.queues, &mut self.queues_later);
    }

    /// Whether another turn has queues to serve at once.
    pub(crate) fn is_due(&self) -> bool {
        !self.queues.is_empty() || !self.overdue.is_empty()
    }
}

impl Queues {
    /// Takes out the queue to serve next.
    pub(crate) fn next_to_serve(&mut self) -> Option<QueueId> {
        self.agenda.next_queue()
    }

    /// See [`Agenda::end_serving`].
    pub(crate) fn end_serving(&mut self) {
        self.agenda.end_serving();
    }

    /// Whether another turn has queues to serve at once.
    pub(crate) fn is_due(&self) -> bool {
        self.agenda.is_due()
    }

    pub(crate) fn mark_dirty(&mut self, id: QueueId) {
        if let Some(queue) = self.table.get_mut(&id)
            && !queue.dirty
        {
            queue.dirty = true;
            self.agenda.add_queue(id);
        }
    }

    /// Leaves the rest of a queue for the next turn, behind the others, so that a busy queue does not
    /// keep them waiting.
    pub(crate) fn postpone_queue(&mut self, id: QueueId) {
        if let Some(queue) = self.table.get_mut(&id).filter(|queue| !queue.dirty) {
            queue.dirty = true;
            self.agenda.add_queue_later(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn postponed_queues_come_after_the_others() {
        let mut agenda = Agenda::default();
        for queue in 1..=3 {
            agenda.add_queue(QueueId(queue));
        }
        let served = agenda.next_queue().expect("a queue");
        agenda.add_queue_later(served);
        agenda.end_serving();
        agenda.add_queue(QueueId(4));
        let order: Vec<QueueId> = std::iter::from_fn(|| agenda.next_queue()).collect();
        assert_eq!(order, [2, 1, 4, 3].map(QueueId));
    }
}
