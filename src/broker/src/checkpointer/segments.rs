//! The part of a round that moves the tails of streams to segments.

use std::sync::Arc;

use isthmus_core::PagingScope;
use isthmus_core::paging::PageKey;
use isthmus_core::stream::{Segment, SegmentPlan};
use isthmus_model::QueueId;
use isthmus_storage::pages::{PageAddress, PageOptions, PageWriter};

use super::round::{Ended, Round};
use crate::pager::read_failure;

/// A file with segments that the ledger does not refer to yet.
struct SegmentFile {
    writer: PageWriter,
    segments: Vec<(QueueId, Segment)>,
}

impl Round {
    /// Writes the segments that `streams` need, and lets the ledger refer to them.
    pub(super) fn write_segments(
        &self,
        streams: Vec<QueueId>,
        wanted: &Arc<PagingScope>,
    ) -> Result<(), Ended> {
        let mut shared: Option<SegmentFile> = None;
        for id in streams {
            let mut from = 0;
            loop {
                let asked = Arc::clone(wanted);
                let plan = self.ask(move |shard| shard.ledger().plan_segment(id, from, &asked))?;
                let Some(plan) = plan else { break };
                from = plan.end();
                let mut own = None;
                let file = if plan.has_own_file() { &mut own } else { &mut shared };
                self.write_segment(file, id, &plan)?;
                let full = shared.take_if(|file| file.writer.bytes() >= self.options.file_bytes);
                // The plan is dropped after this, so that this thread frees the messages.
                own.into_iter().chain(full).try_for_each(|file| self.finish_segments(file))?;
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
        for (id, segment) in file.segments {
            self.ask(move |shard| shard.add_segment(id, segment))?;
        }
        Ok(())
    }
}
