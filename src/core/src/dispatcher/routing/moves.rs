//! Moving a message from one queue to others.

use std::sync::Arc;

use isthmus_model::{Annotations, QueueId, Time};

use super::Router;
use crate::dispatcher::queues::QueueEffect;
use crate::filtering::QueueAnnotations;
use crate::{Fact, MessageRun, Placement};

/// Bytes of an entry for each queue that a message is moved to, about.
const TARGET_BYTES: u64 = 16;

/// Where a message is when it is dead-lettered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// In its queue, as the ledger knows it.
    Log,
    /// In its queue, unknown to the ledger.
    Memory,
    /// Not in the queue, which refused it.
    Publisher,
    /// Not in the queue: a copy of a durable job, whose next state is in the same entry.
    Job,
}

/// The queues that a message is moved to.
#[derive(Default)]
pub(crate) struct Targets {
    pub(crate) queues: Vec<QueueId>,
    pub(crate) marks: QueueAnnotations,
}

impl Router<'_> {
    /// Moves one message from a queue to `targets`, where it is new unless it `keeps` its time and its
    /// count. Without any target, it is dropped.
    pub(crate) fn move_message(
        &mut self,
        id: QueueId,
        run: &MessageRun,
        from: Origin,
        Targets { queues: targets, marks }: Targets,
        annotations: &Arc<Annotations>,
        keeps: Option<(Time, u32)>,
    ) {
        // With its annotations, and applying it in a later turn, a move takes some 5 µs.
        self.turn.budget.add_steps(2 + targets.len().max(1) as u64);
        // The log would only refer to a body that may be in a page. A stream needs it in its tail.
        let is_copied = from != Origin::Log || targets.iter().any(|id| self.queues.is_stream(*id));
        let (mut to, mut volatile) = (Vec::new(), Vec::new());
        for target in targets {
            let queue = self.queues.get_mut(target);
            match queue.and_then(|queue| queue.accept(&run.batch, run.record, 1)) {
                Some(placement) => to.push((target, placement.first)),
                None => volatile.push(target),
            }
        }
        if !to.is_empty() {
            let fact = if is_copied {
                let place = |&(queue, first)| Placement { queue, first, record: 0, len: 1 };
                Fact::Enqueue {
                    batch: Arc::new(run.batch.compacted(run.record, 1)),
                    placements: to.iter().map(place).collect(),
                    annotations: Some(Arc::clone(annotations)),
                }
            } else {
                let (queue, sequence) = (id, run.first);
                let (to, annotations) = (to.clone(), Arc::clone(annotations));
                match keeps {
                    None => Fact::Move { queue, sequence, to, annotations },
                    Some((enqueued_at, delivery_count)) => Fact::MoveOn {
                        queue,
                        sequence,
                        to,
                        annotations,
                        enqueued_at,
                        delivery_count,
                    },
                }
            };
            self.turn
                .proposals
                .add(fact, 128 + TARGET_BYTES * to.len() as u64 + run.payload_bytes());
            self.turn.proposals.add_move();
            for (queue, first) in &to {
                if let Some(marked) =
                    self.routing.remarked(self.queues, &marks, annotations, *queue)
                {
                    self.turn.log_marked(marked, vec![(*queue, *first, 1)]);
                }
                self.turn.proposals.after_next(QueueEffect::Ready {
                    queue: *queue,
                    first: *first,
                    len: 1,
                });
                if let Some((since, _)) = keeps
                    && let Some(queue) = self.queues.get_mut(*queue)
                {
                    queue.note_age(since);
                }
            }
        }
        let queue = self.queues.get_mut(id).filter(|_| from == Origin::Log);
        if let Some(groups) = queue.and_then(|queue| queue.ready.groups_mut()) {
            groups.gone(run.first, 1);
        }
        let leaves = match from {
            Origin::Log => to.is_empty() || is_copied, // else the move says so
            Origin::Memory => true,
            Origin::Publisher | Origin::Job => false,
        };
        if leaves {
            self.queues.remove_messages(self.turn, id, run.first, 1);
        }
        for queue in volatile {
            let run = MessageRun {
                enqueued_at: self.turn.clock.log,
                delivery_count: 0,
                annotations: self
                    .routing
                    .remarked(self.queues, &marks, annotations, queue)
                    .or_else(|| Some(Arc::clone(annotations))),
                ..run.clone()
            };

            // A durable message leaves its queue when that is committed, and not before.
            if matches!(from, Origin::Log | Origin::Job) {
                self.turn.proposals.after_next(QueueEffect::EnqueueVolatile { queue, run });
            } else {
                self.queues.enqueue_volatile(queue, run);
            }
        }
    }
}
