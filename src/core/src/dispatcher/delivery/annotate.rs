//! Adds a consumer's headers to the messages that it returns to the queue.

use isthmus_model::{Command, SessionId, Settlement, Table};

use super::Deliverer;
use crate::Ledger;
use crate::dispatcher::queues::bytes_within_limits;
use crate::dispatcher::sessions::{Request, ResumeOn};

impl Deliverer<'_> {
    /// Adds headers to messages that are checked out. A settlement cannot fail, so headers that exceed
    /// the limits, or that the log cannot hold yet, are left out.
    pub(crate) fn annotate(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        mut deliveries: Vec<Settlement>,
        headers: Table,
    ) {
        self.note_retry_time(&deliveries, &headers);
        if bytes_within_limits(&headers).is_none() {
            return;
        }
        if let Some(when) = self.annotate_some(ledger, &mut deliveries, &headers) {
            let rest = Command::Annotate { deliveries, headers };
            self.sessions.suspend(session, Request::Command(rest), when);
        }
    }

    /// Annotates as much as one turn may, and leaves the rest in `deliveries`. Returns when that goes on.
    fn annotate_some(
        &mut self,
        ledger: &Ledger,
        deliveries: &mut Vec<Settlement>,
        headers: &Table,
    ) -> Option<ResumeOn> {
        while let Some(next) = deliveries.last_mut() {
            if self.turn.is_budget_spent() {
                return Some(ResumeOn::NextTurn);
            }
            let part = self.queues.get(next.queue).and_then(|queue| {
                let held = queue.checkouts.as_ref()?.held(next.first, next.len, next.epoch);
                held.first().and_then(|(first, len)| queue.find(ledger, *first, *len))
            });
            let Some(part) = part else {
                deliveries.pop();
                continue;
            };
            let Some(run) = self.queues.fetch(next.queue, part) else {
                return Some(ResumeOn::PagesLoaded);
            };
            self.queues.annotate_run(self.turn, next.queue, &run, headers);
            next.len -= (run.end() - next.first) as u32;
            next.first = run.end();
        }
        None
    }
}
