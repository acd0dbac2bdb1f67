//! Messages whose last allowed receive has timed out.
//!
//! Amazon SQS dead-letters such a message only at the next receive, so a slow worker can still delete
//! it. Until then the message stays hidden, and the log keeps the overdue lease,
//! from which the next leader derives the same state.

use isthmus_model::{AttachMode, QueueId, attributes};

use super::LeaseManager;
use crate::Ledger;
use crate::dispatcher::queues::TIMED_OUT;
use crate::leases::{Lease, LeasedRun};

impl LeaseManager<'_> {
    /// Keeps the messages in `due` hidden whose last receive this was, and returns the others.
    pub(super) fn hold_final_receives(
        &mut self,
        ledger: &Ledger,
        id: QueueId,
        due: Vec<LeasedRun>,
    ) -> Vec<LeasedRun> {
        let limit = self.redrive_limit(id).filter(|_| !self.has_receivers(id));
        let (Some(limit), Some(queue)) = (limit, self.queues.get_mut(id)) else { return due };
        let mut ending = Vec::new();
        for run in due {
            if run.lease.epoch == Lease::NOBODY {
                ending.push(run);
                continue;
            }
            self.turn.budget.add_steps(run.len);
            queue.leased_mut().attempts.forget(run.lease.attempt, run.lease.epoch);
            for first in run.first..run.end() {
                let failed = queue.find(ledger, first, 1).map_or(0, |part| part.delivery_count(0));
                if u64::from(failed) < limit {
                    ending.push(LeasedRun { first, len: 1, ..run });
                } else {
                    let lease = Lease { until: TIMED_OUT, ..run.lease };
                    queue.leased_mut().hidden.hide(LeasedRun { first, len: 1, lease });
                }
            }
        }
        ending
    }

    /// Ends the timed-out leases of a queue once somebody receives from it, or its redrive policy is gone.
    pub(super) fn end_timed_out(&mut self, ledger: &Ledger, id: QueueId) {
        let leased = self.queues.get(id).and_then(|queue| queue.leased());
        if leased.is_none_or(|leased| leased.hidden.timed_out() == 0)
            || (self.redrive_limit(id).is_some() && !self.has_receivers(id))
        {
            return;
        }
        while !self.turn.is_budget_spent() {
            let queue = self.queues.get_mut(id);
            let Some(run) = queue.and_then(|queue| queue.leased_mut().hidden.take_timed_out())
            else {
                return;
            };
            self.turn.budget.add_steps(1);
            self.end_lease(ledger, id, run);
        }
        self.queues.postpone_queue(id);
    }

    /// The delivery limit of a queue with a redrive policy whose target exists.
    fn redrive_limit(&self, id: QueueId) -> Option<u64> {
        let queue = self.queues.get(id)?;
        let target = queue.attributes()?.get(attributes::DEAD_LETTER_QUEUE)?.as_str()?;
        self.catalog.topology().queue(&queue.vhost, target).ok()?;
        queue.options().delivery_limit
    }

    fn has_receivers(&self, id: QueueId) -> bool {
        self.queues.get(id).is_some_and(|queue| {
            queue.leased().is_some_and(|leased| !leased.takers.is_empty())
                || queue.consumers.iter().any(|key| self.consumers[key].mode != AttachMode::Browse)
        })
    }
}
