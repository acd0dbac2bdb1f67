//! Lease expiry, which makes messages visible again.

use isthmus_model::QueueId;

use super::LeaseManager;
use crate::Ledger;
use crate::leases::{Lease, LeasedRun};

/// Runs of messages whose lease ends between two checks of the turn's budget.
const ENDS_AT_ONCE: usize = 100;

impl LeaseManager<'_> {
    /// Does what is due in a queue with leases before it serves its consumers.
    pub(crate) fn serve_leases(&mut self, ledger: &Ledger, id: QueueId) {
        // Old messages go before their lease ends: on their way back they cannot be deleted.
        self.deliverer().delete_old(ledger, id);
        self.end_leases(ledger, id);
        self.end_timed_out(ledger, id);
        self.queues.forget_answers(self.turn, ledger, id);
        if !self.queues.get(id).is_some_and(|queue| queue.serves_consumers_first()) {
            self.serve_takes(ledger, id);
        }
    }

    /// Ends the leases whose time is over, as many as one turn may.
    fn end_leases(&mut self, ledger: &Ledger, id: QueueId) {
        loop {
            let leased = self.queues.get(id).and_then(|queue| queue.leased());
            let Some(leased) = leased else { return };
            let next = leased.hidden.next_end();
            if next > self.turn.clock.log {
                return self.queues.serve_by(id, next);
            }
            if self.turn.is_budget_spent() {
                return self.queues.postpone_queue(id);
            }
            let Some(leased) = self.queues.get_mut(id).and_then(|queue| queue.leased_if_any())
            else {
                return;
            };
            let due = leased.hidden.take_due(self.turn.clock.log, ENDS_AT_ONCE);
            self.turn.budget.add_steps(due.len() as u64);
            let due = self.hold_final_receives(ledger, id, due);
            // What ends together is written together.
            let kind = |lease: &Lease| {
                let is_taken = lease.epoch != Lease::NOBODY;
                (is_taken, !is_taken && lease.attempt == Lease::SEEN)
            };
            let is_one = |a: &LeasedRun, b: &LeasedRun| {
                a.end() == b.first && kind(&a.lease) == kind(&b.lease)
            };
            for runs in due.chunk_by(is_one) {
                let len = runs.iter().map(|run| run.len).sum();
                self.end_lease(ledger, id, LeasedRun { len, ..runs[0] });
            }
        }
    }

    /// Makes hidden messages visible again. For leased messages this counts as a failed delivery.
    pub(super) fn end_lease(&mut self, ledger: &Ledger, id: QueueId, run: LeasedRun) {
        let LeasedRun { first, len, lease } = run;
        self.queues.log_lease_end(self.turn, id, first, len);
        if lease.epoch != Lease::NOBODY {
            return self.deliverer().requeue_failed(ledger, id, first, len);
        }
        if let Some(queue) = self.queues.get_mut(id) {
            match lease.attempt {
                Lease::SEEN => queue.requeue(ledger, first, len),
                _ => queue.show(ledger, first, len),
            }
        }
        self.queues.mark_dirty(id);
    }
}
