//! Unfinished fan-outs.

use std::ops::Range;
use std::sync::Arc;

use isthmus_model::QueueId;

use super::Ledger;
use super::memory::Sharing;
use crate::fan_out::{FanOut, FanOutId, Progress};
use crate::{Fact, MessageRun, Placement};

impl Ledger {
    /// The unfinished fan-outs, oldest first.
    pub(crate) fn fan_outs(&self) -> impl Iterator<Item = &Progress> {
        self.fan_outs.values()
    }

    pub(super) fn begin_fan_out(&mut self, fan_out: &Arc<FanOut>) {
        // The next leader must not give the id of a non-durable target to a new queue.
        if let Some((last, _)) = fan_out.targets.last() {
            self.next_queue = self.next_queue.max(QueueId(last.0.saturating_add(1)));
        }
        self.fan_outs.insert(fan_out.id, Progress::new(Arc::clone(fan_out)));
    }

    pub(super) fn place(&mut self, id: FanOutId, targets: Range<u32>, placements: &[Placement]) {
        let Some(progress) = self.fan_outs.get_mut(&id) else {
            panic!("the log places copies of {id:?}, which has not begun");
        };
        progress.mark_done(targets);
        let fan_out = Arc::clone(&progress.fan_out);
        let is_finished = progress.is_finished();
        for placement in placements {
            let target = fan_out.position(placement.queue);
            let run = MessageRun {
                first: placement.first,
                len: placement.len,
                batch: Arc::clone(&fan_out.batch),
                record: placement.record,
                enqueued_at: fan_out.published_at,
                delivery_count: 0,
                annotations: target.and_then(|at| fan_out.targets[at as usize].1.clone()),
                logged_at: 0,
            };
            self.insert_run(placement.queue, run, Sharing::Later);
        }
        if is_finished {
            // Paging could not have freed the bodies earlier.
            self.fan_outs.remove(&id);
            let records = size_of_val(&fan_out.batch.records[..]) as u64;
            self.unpaged.add_shared(fan_out.bytes() + records);
        }
    }

    /// The unfinished fan-outs, for a checkpoint.
    pub(super) fn fan_out_facts(&self) -> impl Iterator<Item = Fact> {
        self.fan_outs.iter().flat_map(|(id, progress)| {
            let done = |targets| Fact::Place { id: *id, targets, placements: Vec::new() };
            [Fact::FanOut(Arc::clone(&progress.fan_out))]
                .into_iter()
                .chain(progress.done().map(done))
        })
    }
}
