//! Moving messages to the trash.

use isthmus_model::{QueueId, Sequence};

use super::{Ledger, QueueLedger};
use crate::stream::StreamLedger;
use crate::vhost_bytes::MESSAGE_OVERHEAD_BYTES;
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
        // While a checkpoint is read, a stream has its beginning before its end.
        let of_stream = |stream: &StreamLedger| self.next.saturating_sub(stream.first.sequence);
        self.stream.as_deref().map_or(self.runs.len(), of_stream)
    }

    /// About how much disk space they take.
    pub fn stored_bytes(&self) -> u64 {
        let of_stream = |stream: &StreamLedger| stream.bytes.saturating_sub(stream.first.bytes);
        self.stream.as_deref().map_or(self.runs.stored_bytes(), of_stream)
    }

    /// What they count towards the quota of its virtual host.
    #[inline]
    pub(crate) fn quota_bytes(&self) -> u64 {
        self.stored_bytes() + self.stored_messages() * MESSAGE_OVERHEAD_BYTES
    }
}
