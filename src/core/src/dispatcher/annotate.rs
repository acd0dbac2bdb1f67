//! Headers that consumers add to messages before they give them back.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_model::{Annotations, Command, QueueId, Sequence, SessionId, Settlement, Table};

use super::Dispatcher;
use super::commands::{GoesOn, Request};
use super::proposals::Effect;
use super::topology::check_nesting;
use crate::topology::write_value;
use crate::{Fact, Ledger, MessageRun};

/// Headers that consumers may add to one message, in all.
const HEADERS_MAX: usize = 64;

/// Bytes of these headers at the most.
const HEADER_BYTES_MAX: usize = 16 << 10;

/// Annotations that are on their way through the log. The settlement that follows them sees them here,
/// and need not wait for the ledger.
#[derive(Debug, Default)]
pub(super) struct Annotating(BTreeMap<(QueueId, Sequence), Arc<Annotations>>);

impl Annotating {
    /// The first messages of a run that was read from the ledger, with their latest annotations.
    #[inline]
    pub(super) fn update(&self, queue: QueueId, mut run: MessageRun) -> MessageRun {
        if !self.0.is_empty()
            && let Some(((_, at), latest)) =
                self.0.range((queue, run.first)..(queue, run.end())).next()
        {
            run.len = (at - run.first).max(1) as u32;
            if *at == run.first {
                run.annotations = Some(Arc::clone(latest));
            }
        }
        run
    }

    /// The ledger has these annotations of a message now.
    pub(super) fn committed(&mut self, message: (QueueId, Sequence), logged: &Arc<Annotations>) {
        if self.0.get(&message).is_some_and(|latest| Arc::ptr_eq(latest, logged)) {
            self.0.remove(&message);
        }
    }
}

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
        if let Some(when) = self.annotate_some(ledger, &mut deliveries, &headers) {
            let rest = Command::Annotate { deliveries, headers };
            self.go_on_later(session, Request::Command(rest), when);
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
        self.budget.add_steps(u64::from(run.len) + headers.0.len() as u64);
        let mut annotations = run.annotations.as_deref().cloned().unwrap_or_default();
        annotations.headers.merge(headers);
        let Some(bytes) = bytes_within_limits(&annotations.headers) else { return };
        let Some(queue) = self.queues.get_mut(&id) else { return };
        let (annotations, len) = (Arc::new(annotations), u64::from(run.len));
        if queue.volatile().run(run.first).is_some() {
            queue.volatile_mut().annotate(run.first, len, &annotations, None);
        } else {
            for message in (run.first..run.end()).map(|sequence| (id, sequence)) {
                let annotations = Arc::clone(&annotations);
                self.annotating.0.insert(message, Arc::clone(&annotations));
                self.proposals.after_next(Effect::Annotated { message, annotations });
            }
            let (runs, enqueued_at) = (vec![(id, run.first, len)], Some(run.enqueued_at));
            self.proposals.add(Fact::Annotate { runs, annotations, enqueued_at }, 128 + bytes);
        }
    }
}
