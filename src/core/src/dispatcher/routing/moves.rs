//! Moving a message from one queue to others.

use std::sync::Arc;

use isthmus_model::{Annotations, QueueId, RecordFlags, Time};

use super::{Admission, Arrival, Router};
use crate::dispatcher::queues::{Exit, QueueEffect, Removal};
use crate::filtering::QueueAnnotations;
use crate::{Fact, MessageRun, Placement};

/// Bytes of an entry for each queue that a message is moved to, about.
const TARGET_BYTES: u64 = 16;

/// The approximate size of a move in the log, with its annotations.
const MOVE_BYTES: u64 = 256;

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

impl Targets {
    /// One queue that no binding leads to.
    pub(crate) fn of(queue: QueueId) -> Targets {
        Targets { queues: vec![queue], ..Targets::default() }
    }
}

/// One message that goes from a queue to others.
pub(crate) struct Move<'a> {
    pub(crate) queue: QueueId,
    pub(crate) run: &'a MessageRun,
    pub(crate) from: Origin,
    pub(crate) exit: Exit,
    pub(crate) arrival: Arrival,
    pub(crate) annotations: &'a Arc<Annotations>,
    /// Its arrival time and delivery count, unless it is new in its targets.
    pub(crate) keeps: Option<(Time, u32)>,
}

/// About how many bytes a move logs if it has to copy the messages.
pub(crate) fn copied_bytes(run: &MessageRun) -> u64 {
    MOVE_BYTES * u64::from(run.len) + run.payload_bytes()
}

impl Router<'_> {
    /// The log would only refer to a body that may be in a page. A stream needs it in its tail.
    fn must_copy(&self, from: Origin, targets: &[QueueId]) -> bool {
        from != Origin::Log || targets.iter().any(|id| self.queues.is_stream(*id))
    }

    /// About how many bytes it logs to move `run` to `targets`.
    pub(crate) fn move_bytes(&self, run: &MessageRun, from: Origin, targets: &[QueueId]) -> u64 {
        let records = &run.batch.records[run.record as usize..][..run.len as usize];
        let flags = records.iter().fold(RecordFlags::default(), |all, one| all.with(one.flags));
        let stores = |id: &&QueueId| self.queues.get(**id).is_some_and(|queue| queue.stores(flags));
        let stored = targets.iter().filter(stores).count() as u64;
        let has_body = flags.has(RecordFlags::RETAIN) || self.must_copy(from, targets);
        let bytes = if has_body { copied_bytes(run) } else { MOVE_BYTES * u64::from(run.len) };
        if stored == 0 { 0 } else { bytes + TARGET_BYTES * stored }
    }

    /// Removes a message from its queue, and puts it into the targets that admit it. Returns the full
    /// ones.
    pub(crate) fn move_message(
        &mut self,
        Move { queue: id, run, from, exit, arrival, annotations, keeps }: Move<'_>,
        Targets { queues: targets, marks }: Targets,
    ) -> Vec<QueueId> {
        // With its annotations, and applying it in a later turn, a move takes some 5 µs.
        self.turn.budget.add_steps(2 + targets.len().max(1) as u64);
        let rules = arrival.rules();
        debug_assert!(!(rules.delay || rules.size_limit || rules.follows_fan_outs), "unsupported");
        let is_copied = self.must_copy(from, &targets);
        let (mut to, mut volatile, mut full) = (Vec::new(), Vec::new(), Vec::new());
        for &target in &targets {
            match self.admit(arrival, target, &run.batch, run.record, 1) {
                Admission::Admitted(admitted) => match self.accept(&run.batch, admitted) {
                    Some(placement) => to.push((target, placement.first)),
                    None => volatile.push(target),
                },
                Admission::Discarded(reason, _) => self.stats.count_discards(reason, 1),
                Admission::Full => full.push(target),
                Admission::NoQueue => {}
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
            self.turn.proposals.add(fact, copied_bytes(run) + TARGET_BYTES * to.len() as u64);
            self.turn.proposals.add_move();
            self.turn.charge_move(self.move_bytes(run, from, &targets));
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
        if matches!(from, Origin::Log | Origin::Memory) {
            let is_logged = !to.is_empty() && !is_copied;
            let removal = Removal { is_logged, ..exit.of(id, run.first, 1) };
            self.queues.remove_messages(self.turn, self.stats, removal);
        } else if let Some(queue) = self.queues.get_mut(id) {
            self.stats.count_exit(queue, exit, 1);
        }
        for queue in volatile {
            // A delay counts from the arrival, and a restore must not start it again.
            let kept = keeps.filter(|_| matches!(exit, Exit::Transferred));
            let run = MessageRun {
                first: self.queues.early_sequence(queue, 1),
                enqueued_at: kept.map_or(self.turn.clock.log, |(at, _)| at),
                delivery_count: 0,
                annotations: self
                    .routing
                    .remarked(self.queues, &marks, annotations, queue)
                    .or_else(|| Some(Arc::clone(annotations))),
                ..run.clone()
            };

            // A durable message leaves its queue when that is committed, and not before.
            let entry = match from {
                Origin::Log | Origin::Job => self.turn.proposals.next_number(),
                Origin::Memory | Origin::Publisher => {
                    self.queues.preceding_entry(self.turn, queue, 1)
                }
            };
            if let Some(effect) =
                self.turn.proposals.after(entry, QueueEffect::EnqueueVolatile { queue, run })
            {
                self.queues.apply_volatile(effect);
            }
        }
        full
    }
}
