//! The part of a round that moves the tails of streams to segments.

use std::sync::Arc;

use isthmus_core::paging::PageKey;
use isthmus_core::stream::{Segment, SegmentPlan};
use isthmus_core::{Ledger, PagingScope};
use isthmus_model::{QueueId, Sequence};
use isthmus_storage::pages::{PageAddress, PageOptions, PageWriter};

use super::round::{Ended, Round};
use crate::pager::read_failure;

/// What a round handles in one turn. Waiting for a turn for each of thousands of quiet streams would
/// take longer than memory lasts.
const STREAMS_PER_TURN: usize = 100;
const RUNS_PER_TURN: usize = 4096;

/// A file with segments that the ledger does not refer to yet.
struct SegmentFile {
    writer: PageWriter,
    segments: Vec<(QueueId, Segment)>,
}

/// The streams that are still to be planned, last first, each with the sequence to plan from.
type Left = Vec<(QueueId, Sequence)>;

/// Plans as many segments as one turn may. Returns them, and what is left.
fn plan_some(
    ledger: &Ledger,
    mut left: Left,
    wanted: &PagingScope,
) -> (Vec<(QueueId, SegmentPlan)>, Left) {
    let (mut plans, mut runs) = (Vec::new(), 0);
    for _ in 0..STREAMS_PER_TURN {
        let Some((id, from)) = left.pop_if(|_| runs < RUNS_PER_TURN) else { break };
        if let Some(plan) = ledger.plan_segment(id, from, wanted) {
            runs += plan.run_count();
            plans.push((id, plan));
        }
    }
    (plans, left)
}

impl Round {
    /// Writes the segments that `streams` need, and lets the ledger refer to them.
    pub(super) fn write_segments(
        &self,
        streams: Vec<QueueId>,
        wanted: &Arc<PagingScope>,
    ) -> Result<(), Ended> {
        let mut shared: Option<SegmentFile> = None;
        let mut left: Left = streams.into_iter().rev().map(|id| (id, 0)).collect();
        while !left.is_empty() {
            let asked = Arc::clone(wanted);
            let plans;
            (plans, left) = self.ask(move |engine| plan_some(engine.ledger(), left, &asked))?;
            for (id, plan) in plans {
                let mut own = None;
                let file = if plan.has_own_file() { &mut own } else { &mut shared };
                self.write_segment(file, id, &plan)?;
                let full = shared.take_if(|file| file.writer.bytes() >= self.options.file_bytes);
                // The plan is dropped after this, so that this thread frees the messages.
                own.into_iter().chain(full).try_for_each(|file| self.finish_segments(file))?;
                left.extend(plan.continues_at().map(|from| (id, from)));
            }
        }
        shared.map_or(Ok(()), |file| self.finish_segments(file))
    }

    fn write_segment(
        &self,
        file: &mut Option<SegmentFile>,
        id: QueueId,
        plan: &SegmentPlan,
    ) -> Result<(), Ended> {
        let file = match file {
            Some(file) => file,
            None => {
                let options = PageOptions { pace: self.pace };
                let writer = PageWriter::create(&self.storage, self.numbers.take()?, options)?;
                file.insert(SegmentFile { writer, segments: Vec::new() })
            }
        };
        let mut append = |content: &[u8]| {
            let PageAddress { file, offset, len } = file.writer.append(content)?;
            Ok(PageKey { file, offset, len })
        };
        let segment = plan.write(self.encodings, &mut |key| self.pager.content(key), &mut append);
        file.segments.push((id, segment.map_err(read_failure)?));
        Ok(())
    }

    fn finish_segments(&self, file: SegmentFile) -> Result<(), Ended> {
        self.pager.add(file.writer.finish()?);
        for some in file.segments.chunks(STREAMS_PER_TURN).map(<[_]>::to_vec) {
            self.ask(move |engine| some.into_iter().for_each(|(id, s)| engine.add_segment(id, s)))?;
        }
        Ok(())
    }
}
