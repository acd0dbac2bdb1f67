//! Counts the memory of unpaged messages, and a body that queues share only once.
//!
//! Nothing counts the references to a body. For queues with shared bodies there are two upper
//! bounds instead: the sum over all copies, and what was added since everything was last paged.

use isthmus_model::QueueId;

use super::Ledger;
use crate::{MessageRun, Part, Placement};

#[derive(Clone, Debug, Default)]
pub(super) struct Unpaged {
    /// Bytes in queues without shared bodies.
    exclusive: u64,
    /// Bytes in the other queues, counting every copy.
    copies: u64,
    /// The upper bound of what those really take.
    shared: u64,
    /// Bytes added to them since [`Ledger::begin_paging`].
    added: u64,
}

impl Unpaged {
    /// A queue's bytes have changed. Of an increase, `counted` bytes are in another queue too.
    #[inline]
    pub(super) fn update(&mut self, shares_bodies: bool, before: u64, after: u64, counted: u64) {
        if !shares_bodies {
            self.exclusive = self.exclusive - before + after;
            return;
        }
        self.copies = self.copies - before + after;
        self.add_shared(after.saturating_sub(before + counted));
    }

    pub(super) fn add_shared(&mut self, new: u64) {
        self.shared = (self.shared + new).min(self.copies);
        self.added = (self.added + new).min(self.copies);
    }
}

/// Whether other queues have the same bodies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sharing {
    None,
    /// They do, and the bodies are counted with this copy.
    First,
    Later,
}

impl Sharing {
    /// For copy `number` of `copies`.
    pub(super) fn of(number: usize, copies: usize) -> Sharing {
        match (number, copies) {
            (0, 1) => Sharing::None,
            (0, _) => Sharing::First,
            _ => Sharing::Later,
        }
    }

    /// For each placement of a batch. Copies may overlap only in part, because neighbours are merged.
    pub(super) fn of_placements(
        placements: &[Placement],
    ) -> impl Iterator<Item = (Placement, Sharing)> {
        let mut covered = 0;
        placements.iter().enumerate().map(move |(at, placement)| {
            let end = placement.record + placement.len;
            let is_copied = placements.get(at + 1).is_some_and(|next| next.record < end);
            let sharing = if end <= covered {
                Sharing::Later
            } else if is_copied || placement.record < covered {
                Sharing::First
            } else {
                Sharing::None
            };
            covered = covered.max(end);
            (*placement, sharing)
        })
    }

    /// The bytes of a run that are already counted; `None` if it shares nothing.
    pub(super) fn counted(self, run: &MessageRun) -> Option<u64> {
        match self {
            Sharing::None => None,
            Sharing::First => Some(0),
            Sharing::Later => Some(run.shared_bytes()),
        }
    }
}

impl Ledger {
    /// About how many bytes of its messages are in memory and in no page.
    pub fn unpaged_bytes(&self) -> u64 {
        self.unpaged.exclusive + self.unpaged.shared
    }

    /// Whether queues may share unpaged bodies.
    pub fn shares_bodies(&self) -> bool {
        self.unpaged.copies > 0
    }

    /// All messages that it has now are about to be paged.
    pub fn begin_paging(&mut self) {
        self.unpaged.added = 0;
    }

    /// All messages that it had at [`Ledger::begin_paging`] are paged.
    pub fn end_paging(&mut self) {
        self.unpaged.shared = self.unpaged.shared.min(self.unpaged.added);
    }

    pub(super) fn insert_run(&mut self, id: QueueId, run: MessageRun, sharing: Sharing) {
        self.change_shared(id, sharing.counted(&run), |queue| queue.insert(Part::Here(run)));
    }
}
