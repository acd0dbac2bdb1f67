//! Branches of two-phase transactions, as the log holds them.
//!
//! A prepared branch keeps the messages that it has published; they are routed when it commits. The
//! messages that it has consumed stay in their queues, hidden by a lease that never ends by itself.

use std::sync::Arc;

use isthmus_model::{Batch, BranchKey, BranchState, Outcome, QueueId, Record, Sequence, Time};
use rpds::RedBlackTreeMapSync;

/// Every stored branch. A copy costs nothing.
pub type Branches = RedBlackTreeMapSync<BranchKey, Arc<Branch>>;

/// About how many bytes of memory a branch takes beside its messages.
const BRANCH_BYTES: u64 = 2048;

/// The same for each batch, and each run of consumed messages.
const RUN_BYTES: u64 = 256;

/// A branch that is prepared, or that an operator has completed.
#[derive(Clone, Debug, PartialEq)]
pub struct Branch {
    /// Its state.
    pub state: BranchState,
    /// When it was prepared, in Unix time.
    pub prepared_at: Time,
    /// What it publishes when it commits.
    pub batches: Vec<Arc<Batch>>,
    /// The durable messages that it settles when it commits.
    pub consumed: Vec<Consumed>,
}

/// Consecutive messages of a queue that a branch has consumed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Consumed {
    /// The queue.
    pub queue: QueueId,
    /// The first sequence.
    pub first: Sequence,
    /// How many.
    pub len: u64,
    /// What happens to them at the commit.
    pub outcome: Outcome,
}

impl Branch {
    /// About how many bytes it takes.
    pub(crate) fn bytes(&self) -> u64 {
        Branch::bytes_of(self.batches.iter(), self.consumed.len())
    }

    /// The same for a branch with these batches and so many runs of consumed messages.
    pub(crate) fn bytes_of<'b>(batches: impl Iterator<Item = &'b Arc<Batch>>, runs: usize) -> u64 {
        let of_record = |r: &Record| {
            let spans = [r.exchange, r.routing_key, r.head, r.body];
            spans.iter().map(|span| u64::from(span.len)).sum::<u64>() + size_of::<Record>() as u64
        };
        let of_batch = |b: &Arc<Batch>| RUN_BYTES + b.records.iter().map(of_record).sum::<u64>();
        BRANCH_BYTES + runs as u64 * RUN_BYTES + batches.map(of_batch).sum::<u64>()
    }
}
