//! Hiding messages, and logging that for the durable ones.

use isthmus_model::{QueueId, Sequence};

use super::Queues;
use crate::Fact;
use crate::dispatcher::turn::Turn;
use crate::leases::LeasedRun;

impl Queues {
    /// Hides messages that are neither ready nor delivered any more.
    pub(crate) fn hide(&mut self, turn: &mut Turn, id: QueueId, run: LeasedRun) {
        let Some(queue) = self.table.get_mut(&id) else { return };
        queue.leased_mut().hidden.hide(run);
        for (first, len, durable) in queue.by_durability(run.first, run.len) {
            if durable {
                turn.log_lease(id, LeasedRun { first, len, ..run });
            }
        }
        self.serve_by(id, run.lease.until);
    }

    /// Adds a fact about durable messages that are not hidden any more.
    pub(crate) fn log_lease_end(&self, turn: &mut Turn, id: QueueId, first: Sequence, len: u64) {
        let Some(queue) = self.table.get(&id) else { return };
        for (first, len, durable) in queue.by_durability(first, len) {
            if durable {
                turn.proposals.add(Fact::EndLease { queue: id, first, len }, 24);
            }
        }
    }
}
