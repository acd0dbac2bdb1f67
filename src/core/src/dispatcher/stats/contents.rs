//! What the message path does not count about a queue. It is measured on request, in slices, and
//! without reading pages.

use isthmus_model::{QueueId, Sequence};

use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::Queue;
use crate::leases::Lease;
use crate::{Ledger, MessageRun};

/// Queues and runs that one call looks at.
const STEPS: usize = 1_000;

/// Messages that count as one step.
const STEP_MESSAGES: u64 = 128;

/// The messages of a queue.
#[derive(Clone, Debug, Default)]
pub struct QueueContents {
    /// Bytes of unacknowledged bodies.
    pub unacked_bytes: u64,
    /// Bytes of delayed bodies, and of the dead letters that the queue holds.
    pub delayed_bytes: u64,
    /// Messages that are not in the log.
    pub transient: u64,
    /// Messages that are in pages.
    pub paged: u64,
    /// See [`Dispatcher::next_message`].
    pub next: Option<MessageRun>,
    /// Where the measurement continues.
    at: Sequence,
    /// Where it ends, so that it does not follow new deliveries for ever.
    end: Option<Sequence>,
}

impl QueueContents {
    /// Looks at the next delivered or leased run; `None` at the end.
    fn step(&mut self, ledger: &Ledger, queue: &Queue) -> Option<()> {
        let delivered = queue.checkouts.as_ref().and_then(|all| all.next_from(self.at));
        let hidden = queue.leased().and_then(|leased| leased.hidden.next_from(self.at));
        let runs = [
            delivered.map(|(first, len)| (first, len, true)),
            hidden.map(|run| (run.first, run.len, run.lease.epoch != Lease::NOBODY)),
        ];
        let end = *self.end.get_or_insert(queue.next);
        let (first, len, is_unacked) =
            runs.into_iter().flatten().min().filter(|run| run.0 < end)?;
        self.at = first + len;
        if let Some(part) = queue.find(ledger, first, len.min(STEP_MESSAGES)) {
            let bytes = if is_unacked { &mut self.unacked_bytes } else { &mut self.delayed_bytes };
            *bytes += part.body_bytes();
            self.at = part.end();
        }
        Some(())
    }
}

impl Dispatcher {
    /// Measures some of the `pending` queues, and moves those that are complete to the result.
    pub fn measure_contents(
        &self,
        ledger: &Ledger,
        pending: &mut Vec<(QueueId, QueueContents)>,
    ) -> Vec<(QueueId, QueueContents)> {
        let mut complete = Vec::new();
        for _ in 0..STEPS {
            let Some((id, contents)) = pending.last_mut() else { break };
            if let Some(queue) = self.queues.get(*id) {
                if contents.step(ledger, queue).is_some() {
                    continue;
                }
                contents.delayed_bytes += queue.held_dead_letters().1;
                contents.transient = queue.volatile().len();
                contents.paged = ledger.queue(*id).map_or(0, |stored| stored.runs.paged_len());
                contents.next = self.next_message(ledger, *id);
            }
            complete.extend(pending.pop());
        }
        complete
    }
}
