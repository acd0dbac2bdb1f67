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

    /// Segments name no stream, so the copy shares them.
    pub(super) fn copy_stream(&mut self, from: QueueId, to: QueueId) {
        let Some(original) = self.queue(from).filter(|it| it.stream.is_some()).cloned() else {
            return;
        };
        self.change(to, |copy| {
            // A salvage can replay the fact.
            copy.runs.remove(0, copy.next, drop);
            for part in original.runs.iter() {
                // The log has these bodies under the ID of the original.
                if let Part::Here(run) = part {
                    copy.insert(Part::Here(MessageRun { logged_at: 0, ..run.clone() }));
                }
            }
            (copy.next, copy.stream) = (original.next, original.stream);
            copy.earlier_salts = original.earlier_salts;
        });
    }
}

impl QueueLedger {
    /// How many messages it has.
    pub fn stored_messages(&self) -> u64 {
        self.stream.as_ref().map_or(self.runs.len(), |stream| self.next - stream.first.sequence)
    }

    /// About how much disk space they take.
    pub fn stored_bytes(&self) -> u64 {
        if let Some(stream) = &self.stream {
            return stream.bytes - stream.first.bytes;
        }
        let bytes = |part: &Part| match part {
            Part::Here(run) => run.payload_bytes(),
            Part::Paged(run) => run.page.bytes() * part.len() / u64::from(run.page.count.max(1)),
        };
        self.runs.iter().map(bytes).sum()
    }
}
