//! Salvages streams. Messages keep their offsets, so lost ones leave gaps.

use std::collections::VecDeque;
use std::sync::Arc;

use isthmus_model::stream::offset_of;
use isthmus_model::{QueueId, Sequence};

use super::pages::describe;
use super::{DamagedPages, Salvage};
use crate::paging::PageKey;
use crate::stream::{Position, Segment, SegmentPlan};
use crate::{MessageRun, Part, codec};

/// Bounds for the size of a new segment, which is held in memory until it is written.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
const SEGMENT_BYTES_MAX: u64 = 32 << 20;

type WriteSegment<'a, E> = &'a mut dyn FnMut(&SegmentPlan) -> Result<Segment, E>;

/// The chunks of a segment. They directly precede its index, so they can be found without it.
fn chunks_of(segment: &Segment, pages: &mut dyn DamagedPages) -> Vec<PageKey> {
    let key = segment.index;
    match pages.read(key).and_then(|content| codec::decode_chunk_index(&content, key.file).ok()) {
        Some(index) => index.into_iter().map(|entry| entry.page).collect(),
        None => pages.find_before(key, segment.file_bytes - u64::from(key.len)),
    }
}

fn read_chunk(pages: &mut dyn DamagedPages, key: PageKey) -> Vec<MessageRun> {
    pages.read(key).and_then(|content| codec::decode_chunk(&content).ok()).unwrap_or_default()
}

impl Salvage {
    /// Writes the readable messages of all streams to new segments.
    ///
    /// # Errors
    /// Those of `write`.
    pub fn rewrite_streams<E>(
        &mut self,
        page_bytes: u64,
        pages: &mut dyn DamagedPages,
        write: WriteSegment<'_, E>,
    ) -> Result<(), E> {
        // Earlier formats have no gaps.
        self.assume_format_6();
        for id in self.ids(true) {
            self.rewrite_stream(id, page_bytes, pages, write)?;
        }
        if self.is_checkpoint_lost {
            self.adopt_chunks(pages);
        }
        Ok(())
    }

    fn rewrite_stream<E>(
        &mut self,
        id: QueueId,
        page_bytes: u64,
        pages: &mut dyn DamagedPages,
        write: WriteSegment<'_, E>,
    ) -> Result<(), E> {
        let Some(queue) = self.ledger.queue(id) else { return Ok(()) };
        let Some(stream) = queue.stream.as_deref() else { return Ok(()) };
        let chunks: Vec<_> = queue.segments().flat_map(|one| chunks_of(one, pages)).collect();
        self.chunks.extend(&chunks);
        let tail = queue.runs.iter().filter_map(|part| match part {
            Part::Here(run) => Some(run.clone()),
            Part::Paged(_) => None,
        });
        let mut segments = VecDeque::<Segment>::new();
        let mut flush = |runs: Vec<MessageRun>, end: Sequence| -> Result<(), E> {
            let Some(sequence) = runs.first().map(|run| run.first) else { return Ok(()) };
            let first = segments.back().map_or(Position { sequence, ..stream.first }, |s| s.end);
            let plan = SegmentPlan::with_gaps(first, runs, end, stream.layout, page_bytes);
            segments.push_back(write(&plan)?);
            Ok(())
        };
        let account = self.accounts.entry(id).or_default();
        let bytes_max = stream.layout.segment_bytes_max.clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX);
        let (mut at, mut runs, mut bytes) = (stream.first.sequence, Vec::new(), 0);
        for run in chunks.into_iter().flat_map(|key| read_chunk(pages, key)).chain(tail) {
            if run.end() <= at {
                continue;
            }
            let run = run.part(at, u64::MAX);
            if bytes >= bytes_max {
                flush(std::mem::take(&mut runs), run.first)?;
                bytes = 0;
            }
            account.gaps.extend((at < run.first).then_some(at..run.first));
            account.kept += u64::from(run.len);
            (at, bytes) = (run.end(), bytes + run.footprint());
            runs.push(run);
        }
        // Readers of a closed shard would wait for its lost end for ever. It reuses no offsets.
        let next = if stream.control.is_closed { at } else { queue.next.max(at) };
        flush(runs, next)?;
        account.gaps.extend((at < queue.next).then_some(at..queue.next));
        account.lost = account.gaps.iter().map(|gap| gap.end - gap.start).sum();
        self.ledger.change(id, |queue| {
            let Some(stream) = &mut queue.stream else { return };
            stream.first.sequence = segments.front().map_or(next, |one| one.first.sequence);
            stream.segments = Arc::new(segments);
            stream.bytes = stream.tail().bytes;
            let end = offset_of(next);
            stream.timelines.0.iter_mut().for_each(|(first, _)| *first = end.min(*first));
            for (name, offset) in &stream.offsets.clone() {
                stream.offsets.insert_mut(Arc::clone(name), end.min(*offset));
            }
            queue.runs.remove(0, Sequence::MAX, drop);
            queue.next = next;
        });
        Ok(())
    }

    /// Gives each segment of an unknown stream a queue. Only the checkpoint names a segment's stream.
    fn adopt_chunks(&mut self, pages: &mut dyn DamagedPages) {
        for file in pages.files() {
            let mut current = None;
            for (number, key) in pages.find(file) {
                let (id, expected) = current.take().unzip();
                let id = id.filter(|_| expected == Some(number)).unwrap_or(self.ledger.next_queue);
                if !self.chunks.contains(&key)
                    && let Some(run) = describe(id, key, read_chunk(pages, key))
                {
                    if id == self.ledger.next_queue {
                        self.declare_substitute(id, format!("stream-{file}-{number}"));
                    }
                    self.insert(id, &run);
                    current = Some((id, number + 1));
                }
            }
        }
    }
}
