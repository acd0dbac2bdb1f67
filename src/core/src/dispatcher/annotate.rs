//! Headers that consumers add to messages before they give them back.

use std::sync::Arc;

use isthmus_model::{Command, QueueId, SessionId, Settlement, Table};

use super::Dispatcher;
use super::commands::{GoesOn, Request};
use super::topology::check_nesting;
use crate::topology::write_value;
use crate::{Fact, Ledger, MessageRun};

/// Headers that consumers may add to one message, in all.
const HEADERS_MAX: usize = 64;

/// Bytes of these headers at the most.
const HEADER_BYTES_MAX: usize = 16 << 10;

/// The size of `headers`; `None` if they exceed the limits.
fn bytes_within_limits(headers: &Table) -> Option<u64> {
    if headers.0.len() > HEADERS_MAX || check_nesting(headers).is_err() {
        return None;
    }
    let mut bytes = Vec::new();
    for (name, value) in &headers.0 {
        bytes.extend(name.as_bytes());
        write_value(value, &mut bytes);
    }
    (bytes.len() <= HEADER_BYTES_MAX).then_some(bytes.len() as u64)
}

impl Dispatcher {
    /// Adds headers to messages that are checked out. A settlement cannot fail, so headers that exceed
    /// the limits, or that the log cannot hold yet, are left out.
    pub(super) fn annotate(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        mut deliveries: Vec<Settlement>,
        headers: Table,
    ) {
        if !self.logs_attributes || bytes_within_limits(&headers).is_none() {
            return;
        }
        let mark = self.proposals.mark();
        let rest = self.annotate_some(ledger, &mut deliveries, &headers);
        self.follow_facts_since(mark, session);
        match rest {
            Some(when) => {
                let rest = Command::Annotate { deliveries, headers };
                self.go_on_later(session, Request::Command(rest), when);
            }
            // The settlement that follows reads the annotations from the ledger.
            None => self.go_on_later(session, Request::AwaitCommit, GoesOn::NextTurn),
        }
    }

    /// Annotates as much as one turn may, and leaves the rest in `deliveries`. Returns when that goes on.
    fn annotate_some(
        &mut self,
        ledger: &Ledger,
        deliveries: &mut Vec<Settlement>,
        headers: &Table,
    ) -> Option<GoesOn> {
        while let Some(next) = deliveries.last_mut() {
            if self.has_gathered_enough() {
                return Some(GoesOn::NextTurn);
            }
            let part = self.queues.get(&next.queue).and_then(|queue| {
                let held = queue.checkouts.as_ref()?.held(next.first, next.len, next.epoch);
                held.first().and_then(|(first, len)| queue.find(ledger, *first, *len))
            });
            let Some(part) = part else {
                deliveries.pop();
                continue;
            };
            let Some(run) = self.fetch(next.queue, part) else { return Some(GoesOn::WithPages) };
            self.annotate_run(next.queue, &run, headers);
            next.len -= (run.end() - next.first) as u32;
            next.first = run.end();
        }
        None
    }

    fn annotate_run(&mut self, id: QueueId, run: &MessageRun, headers: &Table) {
        self.budget.add_steps(1 + headers.0.len() as u64);
        let mut annotations = run.annotations.as_deref().cloned().unwrap_or_default();
        annotations.headers.merge(headers);
        let Some(bytes) = bytes_within_limits(&annotations.headers) else { return };
        let Some(queue) = self.queues.get_mut(&id) else { return };
        let (annotations, len) = (Arc::new(annotations), u64::from(run.len));
        if queue.volatile().run(run.first).is_some() {
            queue.volatile_mut().annotate(run.first, len, &annotations, None);
        } else {
            let (runs, enqueued_at) = (vec![(id, run.first, len)], Some(run.enqueued_at));
            self.proposals.add(Fact::Annotate { runs, annotations, enqueued_at }, 128 + bytes);
        }
    }
}
