//! Headers that consumers add to messages, in memory and in the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_model::{Annotations, QueueId, Sequence, Table};

use super::Queues;
use super::effects::QueueEffect;
use crate::dispatcher::turn::{Turn, check_nesting};
use crate::topology::write_value;
use crate::{Fact, MessageRun};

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
    pub(crate) fn update(&self, queue: QueueId, mut run: MessageRun) -> MessageRun {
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
    pub(crate) fn committed(&mut self, message: (QueueId, Sequence), logged: &Arc<Annotations>) {
        if self.0.get(&message).is_some_and(|latest| Arc::ptr_eq(latest, logged)) {
            self.0.remove(&message);
        }
    }
}

/// The size of `headers`; `None` if they exceed the limits.
pub(crate) fn bytes_within_limits(headers: &Table) -> Option<u64> {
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

impl Queues {
    pub(crate) fn annotate_run(
        &mut self,
        turn: &mut Turn,
        id: QueueId,
        run: &MessageRun,
        headers: &Table,
    ) {
        turn.budget.add_steps(u64::from(run.len) + headers.0.len() as u64);
        let mut annotations = run.annotations.as_deref().cloned().unwrap_or_default();
        annotations.headers.merge(headers);
        let Some(bytes) = bytes_within_limits(&annotations.headers) else { return };
        let Some(queue) = self.table.get_mut(&id) else { return };
        let (annotations, len) = (Arc::new(annotations), u64::from(run.len));
        if queue.volatile().run(run.first).is_some() {
            queue.volatile_mut().annotate(run.first, len, &annotations, None);
        } else {
            for message in (run.first..run.end()).map(|sequence| (id, sequence)) {
                let annotations = Arc::clone(&annotations);
                self.annotating.0.insert(message, Arc::clone(&annotations));
                turn.proposals.after_next(QueueEffect::Annotated { message, annotations });
            }
            let (runs, enqueued_at) = (vec![(id, run.first, len)], Some(run.enqueued_at));
            turn.proposals.add(Fact::Annotate { runs, annotations, enqueued_at }, 128 + bytes);
        }
    }
}
