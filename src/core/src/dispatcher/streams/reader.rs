//! The position of one consumer in a stream.

use std::ops::Range;
use std::sync::Arc;

use isthmus_model::{LeaseEpoch, Sequence};

use super::buffers::{Reads, Ticket};
use crate::dispatcher::queues::Ranges;
use crate::stream::{Buffer, Selection};

/// The buffers of one consumer: the one that it reads, and the next.
pub(super) const BUFFERS_MAX: usize = 2;

/// A stream consumer's position and read state.
#[derive(Debug)]
pub(crate) struct Reader {
    /// Marks its deliveries and its reads. It changes when the reader is moved.
    pub(super) epoch: LeaseEpoch,
    /// The name under which its progress is stored.
    pub(super) name: Option<Arc<str>>,
    /// False while another consumer of the same name is served.
    pub(super) is_active: bool,
    /// The first sequence that was neither delivered nor skipped.
    pub(super) next: Sequence,
    /// Where a browser stops.
    pub(super) end: Sequence,
    /// Whether it stays attached at the end of a closed shard.
    pub(super) stays: bool,
    /// The time at which it starts, until that position is found.
    pub(super) seeks_ms: Option<u64>,
    /// Delivered and not settled.
    pub(super) unsettled: Ranges,
    /// Requeued by a named consumer, to be delivered again.
    pub(super) returned: Ranges,
    pub(super) selection: Option<Arc<Selection>>,
    pub(super) buffers: Vec<Ticket>,
    /// Whether a read for it is in progress.
    pub(super) is_reading: bool,
    /// Whether it is among those that wait for new messages.
    pub(super) is_waiting: bool,
}

impl Reader {
    /// The sequences to deliver next, in a stream that ends at `end`; empty if there are none.
    pub(super) fn wanted(&self, end: Sequence) -> Range<Sequence> {
        let returned = self.returned.first().map(|(first, len)| first..first + len);
        returned.unwrap_or(self.next..self.end.min(end))
    }

    /// The wanted sequences before `end` were delivered or skipped.
    pub(super) fn pass(&mut self, end: Sequence) {
        if self.returned.is_empty() {
            self.next = end;
        } else {
            self.returned.cut(0, end);
        }
    }

    /// Moves past trimmed messages; returns how many it has missed.
    pub(super) fn skip_to(&mut self, first: Sequence) -> u64 {
        if !self.is_active || self.seeks_ms.is_some() {
            return 0;
        }
        let missed = self.returned.cut(0, first) + first.saturating_sub(self.next);
        self.next = self.next.max(first);
        missed
    }

    /// The first sequence that is not processed yet.
    pub(super) fn progress(&self) -> Sequence {
        let open = [self.unsettled.first(), self.returned.first()].into_iter().flatten();
        open.fold(self.next, |least, (first, _)| least.min(first))
    }

    /// Whether it has processed all of a closed shard that ends at `end`, and is to be cancelled.
    pub(super) fn has_finished(&self, end: Sequence) -> bool {
        !self.stays && self.is_active && self.seeks_ms.is_none() && self.progress() >= end
    }

    /// Its buffer that covers `sequence`.
    pub(super) fn buffer<'r>(&self, reads: &'r Reads, sequence: Sequence) -> Option<&'r Buffer> {
        let mut buffers = self.buffers.iter().filter_map(|ticket| reads.get(*ticket));
        buffers.find(|buffer| (buffer.first..buffer.end).contains(&sequence))
    }

    /// Frees its buffers that end before `sequence`.
    pub(super) fn free_buffers(&mut self, reads: &mut Reads, sequence: Sequence) {
        self.buffers.retain(|ticket| {
            let is_needed = reads.get(*ticket).is_some_and(|buffer| buffer.end > sequence);
            if !is_needed {
                reads.remove(*ticket);
            }
            is_needed
        });
    }

    pub(super) fn add_buffer(&mut self, reads: &mut Reads, buffer: Buffer) {
        if self.buffers.len() >= BUFFERS_MAX {
            reads.remove(self.buffers.remove(0));
        }
        self.buffers.push(reads.add(buffer));
    }
}
