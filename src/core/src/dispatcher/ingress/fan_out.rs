//! Places the copies of a publish to many queues in slices (ADR 44).
//!
//! Queues that could refuse the messages get them at once, so the result is known when a fan-out
//! begins. Any newer message for one of its queues first brings that queue's copy forward.

use std::ops::Range;
use std::sync::Arc;

use isthmus_model::{Annotations, Batch, QueueId};

use super::{Ingress, RoutedBatch};
use crate::Fact;
use crate::dispatcher::routing::{Arrival, FanOutJob};
use crate::fan_out::{FanOut, FanOutId, Progress};

/// The approximate size of a placement in the log.
const PLACEMENT_BYTES: u64 = 8;

/// Another client's confirm waits for several slices, on the leader and on a follower.
const SLICE_COPIES_MAX: u32 = 250;

/// A stored copy takes about as long as this many transient ones.
const STORED_COST: u32 = 4;

/// This many messages in a run add as much time as another copy.
const MESSAGES_PER_COST: u32 = 64;

impl Ingress<'_> {
    /// Begins a fan-out of `len` records from `record` on, to those of `targets` that can wait.
    pub(super) fn begin_fan_out(
        &mut self,
        (batch, record, len): (&Arc<Batch>, u32, u32),
        mut targets: Vec<(QueueId, Option<Arc<Annotations>>)>,
        routed: &mut RoutedBatch,
    ) {
        let (flags, mut is_logged) = (batch.records[record as usize].flags, false);
        targets.sort_by_key(|(id, _)| *id);
        let mut last = None;
        targets.retain(|(id, mark)| {
            let Some(queue) = self.queues.get(*id) else { return false };
            let may_refuse = queue.may_refuse() || queue.queued_keys().is_some();
            // A stream's timestamps must ascend.
            if queue.stream().is_some() || may_refuse || last == Some(*id) {
                routed.mark.clone_from(mark);
                self.enqueue(*id, batch, record, len, routed);
                return false;
            }
            is_logged |= queue.stores(flags);
            last = Some(*id);
            true
        });
        if targets.is_empty() {
            return;
        }
        let fan_outs = &mut self.routing.fan_outs;
        fan_outs.begun += 1;
        let fan_out = Arc::new(FanOut {
            id: FanOutId { term: self.turn.term, number: fan_outs.begun },
            batch: Arc::new(batch.compacted(record, len)),
            published_at: self.turn.clock.log,
            targets,
        });
        if is_logged {
            self.turn.proposals.add(Fact::FanOut(Arc::clone(&fan_out)), fan_out.bytes());
        }
        let progress = Progress::new(fan_out);
        fan_outs.jobs.push_back(FanOutJob { progress, is_logged, publisher: None, entry: 0 });
        routed.has_fan_out = true;
    }

    /// Places the next slice of copies, if it is due.
    pub(crate) fn continue_fan_outs(&mut self) {
        let mut budget = self.turn.options.fan_out_slice.min(SLICE_COPIES_MAX) * STORED_COST;
        let mut entry = self.routing.fan_outs.slice_entry;
        while budget > 0
            && let Some(at) = self.routing.fan_outs.due(self.turn)
        {
            let job = &self.routing.fan_outs.jobs[at];
            let cost = 1 + job.progress.fan_out.batch.records.len() as u32 / MESSAGES_PER_COST;
            let cost = if job.is_logged { cost * STORED_COST } else { cost };
            let targets = job.progress.next_slice(budget.div_ceil(cost));
            budget = budget.saturating_sub((targets.len() as u32).saturating_mul(cost));
            entry = self.place_slice(at, targets);
        }
        self.routing.fan_outs.slice_entry = entry;
        self.routing.fan_outs.forget_finished(self.turn);
    }

    /// Places the copies that fan-outs owe a queue, ahead of a newer message. Returns whether that
    /// must wait for the newest entry: even a copy that is placed may not be ready.
    #[inline]
    pub(super) fn follow_fan_outs(&mut self, arrival: Arrival, id: QueueId) -> bool {
        !self.routing.fan_outs.jobs.is_empty()
            && arrival.rules().follows_fan_outs
            && self.catch_up(id)
    }

    #[cold]
    fn catch_up(&mut self, id: QueueId) -> bool {
        let mut is_target = false;
        for at in 0..self.routing.fan_outs.jobs.len() {
            let progress = &self.routing.fan_outs.jobs[at].progress;
            let Some(target) = progress.fan_out.position(id) else { continue };
            is_target = true;
            if !progress.is_done(target) {
                self.place_slice(at, target..target + 1);
            }
        }
        is_target
    }

    /// Places copies of job `at`. They become ready after everything that is proposed; returns that
    /// entry.
    fn place_slice(&mut self, at: usize, targets: Range<u32>) -> u64 {
        let fan_out = Arc::clone(&self.routing.fan_outs.jobs[at].progress.fan_out);
        let (batch, mut routed) = (&fan_out.batch, RoutedBatch::promised());
        for (id, mark) in &fan_out.targets[targets.start as usize..targets.end as usize] {
            self.catalog.ensure_policies(self.turn, self.queues, *id);
            routed.annotations.clone_from(mark);
            self.admit_and_place(*id, batch, 0, batch.records.len() as u32, &mut routed);
        }
        let job = &mut self.routing.fan_outs.jobs[at];
        job.progress.mark_done(targets.clone());
        if job.is_logged {
            let bytes = PLACEMENT_BYTES * (1 + routed.placements.len() as u64);
            let placements = routed.placements;
            self.turn.proposals.add(Fact::Place { id: fan_out.id, targets, placements }, bytes);
        } else {
            // A queue may have begun to store transient messages.
            for placement in routed.placements {
                let target = fan_out.position(placement.queue);
                let mark = target.and_then(|at| fan_out.targets[at as usize].1.clone());
                self.turn.log_routed(batch, vec![placement], mark, Vec::new());
            }
        }
        routed.delayed.into_iter().for_each(|(id, run)| self.turn.log_lease(id, run));
        job.entry = self.turn.proposals.newest_number();
        for effect in routed.effects {
            if let Some(effect) = self.turn.proposals.after(job.entry, effect) {
                self.queues.apply_volatile(effect);
            }
        }
        let entry = job.entry;
        // A transaction can have several fan-outs, and newer messages can finish any of them first.
        if let Some(publisher) = job.publisher.take_if(|_| job.progress.is_finished())
            && self.routing.fan_outs.jobs.iter().all(|job| job.publisher != Some(publisher))
        {
            self.sessions.suspended.add(publisher, false);
        }
        entry
    }
}
