//! The dispatcher's steps before a planned end of its term (ADR 50).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use isthmus_model::{QueueId, Sequence};

use super::Dispatcher;
use super::queues::{Queue, TIMED_OUT};
use crate::leases::LeasedRun;
use crate::{Fact, Ledger, MessageRun, Part, Placement};

/// The approximate size of a placement in the log.
const PLACEMENT_BYTES: u64 = 16;

/// Limits what a change of leader costs.
#[derive(Clone, Copy, Debug)]
pub struct HandoverOptions {
    /// The memory for transient backlogs in durable queues. One queue may use a quarter.
    pub transient_bytes_max: u64,
    /// Above this size, the publishers of an in-memory queue are held when memory is low.
    pub large_queue_bytes: u64,
    /// The least number of messages by which a watermark is raised.
    pub watermark_window: u64,
    /// How long wills and session expiry wait for a client that the broker has disconnected.
    pub reconnect_grace: Duration,
}

impl HandoverOptions {
    /// The defaults for a node with this memory limit.
    pub fn for_memory(bytes: u64) -> HandoverOptions {
        HandoverOptions {
            // A handover has to replicate all of it.
            transient_bytes_max: (bytes / 8).min(64 << 20),
            large_queue_bytes: bytes / 16,
            watermark_window: 256,
            reconnect_grace: Duration::from_secs(5),
        }
    }
}

impl Default for HandoverOptions {
    fn default() -> HandoverOptions {
        HandoverOptions::for_memory(u64::MAX)
    }
}

/// Transient messages that one fact stores, with one copy of each body.
pub struct Promotion {
    /// Any of them: they differ only in their placements.
    sample: MessageRun,
    placements: Vec<Placement>,
}

impl Promotion {
    fn bytes(&self) -> u64 {
        let (mut covered, mut bytes) = (0, 0);
        for Placement { record, len, .. } in &self.placements {
            let from = covered.max(*record);
            covered = covered.max(record + len);
            bytes += self.sample.batch.payload_bytes(from, covered - from);
            bytes += PLACEMENT_BYTES * u64::from(1 + covered - from);
        }
        bytes
    }
}

impl Dispatcher {
    /// Stops serving queues: nothing is delivered, and nothing expires.
    pub fn pause_deliveries(&mut self) {
        self.paused.get_or_insert_default();
    }

    /// Undoes [`Dispatcher::pause_deliveries`].
    pub fn resume_deliveries(&mut self) {
        self.paused.take().into_iter().flatten().for_each(|id| self.queues.mark_dirty(id));
    }

    /// Whether a client has unacknowledged messages, or has published in an open transaction.
    pub fn has_unfinished_work(&self) -> bool {
        let mut transactions = self.sessions.iter().filter_map(|it| it.transactions.as_ref());
        self.queues.iter().any(|queue| queue.checked_out() > 0)
            || transactions.any(|open| open.batches().next().is_some())
    }

    /// Whether a request continues in the next turn.
    pub fn has_suspended_requests(&self) -> bool {
        !self.sessions.suspended.is_empty()
    }

    /// In a fixed order, so that a simulation replays.
    fn durable_queues(&self) -> Vec<QueueId> {
        let mut ids =
            Vec::from_iter(self.queues.iter().filter(|it| it.is_durable()).map(|it| it.id));
        ids.sort_unstable();
        ids
    }

    /// Logs which messages this term has not delivered.
    pub fn log_watermarks(&mut self, ledger: &Ledger) {
        for id in self.durable_queues() {
            self.catalog.ensure_policies(&self.turn, &mut self.queues, id);
            if let Some(queue) = self.queues.get_mut(id) {
                queue.log_final_watermark(&mut self.turn, ledger);
            }
        }
    }

    /// The transient messages that the next leader should get; `None` if the disks lack the space.
    pub fn promotions(&self) -> Option<Vec<Promotion>> {
        let (mut all, mut positions) = (Vec::new(), HashMap::new());
        let queues = self.durable_queues().into_iter().filter_map(|id| self.queues.get(id));
        for queue in queues.filter(|it| it.keeps_transient()) {
            for part in queue.volatile().iter() {
                let Part::Here(run) = part else { continue };
                let shared = (Arc::as_ptr(&run.batch), run.annotations.as_ref().map(Arc::as_ptr));
                let key = (shared, run.enqueued_at.0, run.delivery_count);
                let at = *positions.entry(key).or_insert(all.len());
                if at == all.len() {
                    all.push(Promotion { sample: run.clone(), placements: Vec::new() });
                }
                let MessageRun { first, record, len, .. } = *run;
                all[at].placements.push(Placement { queue: queue.id, first, record, len });
            }
        }
        all.iter_mut().for_each(|one| one.placements.sort_by_key(|placement| placement.record));
        self.turn.has_move_space(all.iter().map(Promotion::bytes).sum()).then_some(all)
    }

    /// Logs transient messages, after [`Dispatcher::log_watermarks`]. They then exist twice, so the
    /// term must end without another command or dispatch.
    pub fn promote(&mut self, promotion: Promotion) {
        let (bytes, Promotion { sample, placements }) = (promotion.bytes(), promotion);
        let of_queue = |it: &Placement| Some(leases(self.queues.get(it.queue)?, it));
        let leases = Vec::from_iter(placements.iter().filter_map(of_queue).flatten());
        let MessageRun { batch, enqueued_at, delivery_count, annotations, .. } = sample;
        let fact = Fact::Promote { batch, placements, enqueued_at, delivery_count, annotations };
        self.turn.proposals.add(fact, bytes);
        leases.into_iter().for_each(|(id, run)| self.turn.log_lease(id, run));
    }
}

/// The delays and visibility timeouts of some messages.
fn leases(queue: &Queue, messages: &Placement) -> Vec<(QueueId, LeasedRun)> {
    let end = messages.first + u64::from(messages.len);
    let from = |at: Sequence| {
        let run = queue.leased()?.hidden.next_from(at).filter(|run| run.first < end)?;
        Some(LeasedRun { len: run.len.min(end - run.first), ..run })
    };
    let all = std::iter::successors(from(messages.first), |run| from(run.first + run.len));
    all.filter(|run| run.lease.until < TIMED_OUT).map(|run| (queue.id, run)).collect()
}
