//! Moving messages to the trash.

use isthmus_model::{QueueId, Sequence};

use super::{Ledger, QueueLedger};
use crate::{MessageRun, Part};

impl Ledger {
    pub(super) fn move_to_trash(&mut self, from: QueueId, first: Sequence, len: u64, to: QueueId) {
        let mut parts = Vec::new();
        self.change(from, |queue| {
            queue.runs.remove(first, len, |part| parts.push(part));
            queue.leases.end(first, len);
            queue.first_taken.end(first, len);
        });
        self.change(to, |trash| {
            for part in parts {
                // A salvage can replay the fact, and a page can span these sequences.
                trash.runs.remove(part.first(), part.len(), drop);
                trash.runs.split_at(part.first());
                trash.insert(match part {
                    Part::Here(run) => {
                        Part::Here(MessageRun { delivery_count: 0, logged_at: 0, ..run })
                    }
                    // As a changed run, it is not taken for a part of the page's own queue.
                    Part::Paged(run) => Part::Paged(run.with_count(0)),
                });
            }
        });
    }
}

impl QueueLedger {
    /// About how much disk space its messages take.
    pub fn stored_bytes(&self) -> u64 {
        let bytes = |part: &Part| match part {
            Part::Here(run) => run.payload_bytes(),
            Part::Paged(run) => run.page.bytes() * part.len() / u64::from(run.page.count.max(1)),
        };
        self.runs.iter().map(bytes).sum()
    }
}
