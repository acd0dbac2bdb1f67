//! Writing segments: which messages go into one, and its chunks and index.

use isthmus_model::{Encodings, QueueId, Sequence};

use super::{Bloom, IndexEntry, Layout, Position, ReadError, ReadPage, Segment, StreamLedger};
use crate::paging::PageKey;
use crate::{Ledger, MessageRun, PagingScope, Part, codec};

/// A segment of at least so many pages gets its own file. Smaller ones share a file, so that quiet
/// streams do not cost a sync each.
const OWN_FILE_PAGES: u64 = 4;

/// A small segment is merged with the later ones once those are so many times its size. So a stream
/// has few small segments, and a message is rewritten only a few times.
const MERGE_RATIO: u64 = 7;

/// The most runs of the tail in one segment, because a turn collects them.
const RUNS_MAX: usize = 1 << 16;

/// What a message counts for in a chunk beside its head and body, so that empty ones fill it too.
const RECORD_BYTES: u64 = 16;

/// The messages of one new segment: those of earlier segments that it replaces, then part of the
/// tail.
#[derive(Debug)]
pub struct SegmentPlan {
    first: Position,
    sources: Vec<Segment>,
    runs: Vec<MessageRun>,
    /// Where the segment ends, if `runs` may have gaps.
    gaps_until: Option<Sequence>,
    has_own_file: bool,
    layout: Layout,
    chunk_bytes: u64,
}

fn size(first: Position, end: Position) -> u64 {
    end.bytes - first.bytes + (end.sequence - first.sequence) * RECORD_BYTES
}

fn run_size(run: &MessageRun) -> u64 {
    run.payload_bytes() + u64::from(run.len) * RECORD_BYTES
}

/// The small segments from sequence `from` on that are merged with `added` bytes of the tail.
fn to_merge(stream: &StreamLedger, from: Sequence, added: u64, own_file: u64) -> Vec<Segment> {
    let size_of = |segment: &Segment| size(segment.first, segment.end);
    let is_small = |s: &&Segment| s.end.sequence > from && size_of(s) < own_file;
    let (mut total, mut count) = (added, 0);
    for (at, segment) in stream.segments.iter().rev().take_while(is_small).enumerate() {
        let is_outgrown = size_of(segment) * MERGE_RATIO <= total;
        let is_filling = total < own_file && total + size_of(segment) >= own_file;
        if is_outgrown || is_filling {
            count = at + 1;
        }
        total += size_of(segment);
        if is_filling {
            break;
        }
    }
    stream.segments.range(stream.segments.len() - count..).copied().collect()
}

impl Ledger {
    /// The next segment that a stream needs from sequence `from` on; `None` if there is none.
    pub fn plan_segment(
        &self,
        id: QueueId,
        from: Sequence,
        wanted: &PagingScope,
    ) -> Option<SegmentPlan> {
        let queue = self.queue(id)?;
        let stream = queue.stream.as_deref()?;
        let own_file = wanted.page_bytes * OWN_FILE_PAGES;
        let plan = |sources: Vec<Segment>, runs, first: Position, added| {
            let first = sources.first().map_or(first, |segment| segment.first.max(stream.first));
            let merged = sources.last().map_or(0, |last| size(first, last.end));
            let has_own_file = merged + added >= own_file;
            let (layout, chunk_bytes) = (stream.layout, wanted.page_bytes / 2);
            SegmentPlan {
                first,
                sources,
                runs,
                gaps_until: None,
                has_own_file,
                layout,
                chunk_bytes,
            }
        };
        let is_moved = |s: &&Segment| s.end.sequence > from && wanted.files.contains(&s.index.file);
        if !wanted.files.is_empty()
            && let Some(segment) = stream.segments.iter().find(is_moved)
        {
            return Some(plan(vec![*segment], Vec::new(), segment.first, 0));
        }
        let first = stream.tail();
        let bytes_max = stream.layout.segment_bytes_max.max(own_file);
        let (mut runs, mut added) = (Vec::new(), 0);
        for part in queue.runs.iter().take(RUNS_MAX) {
            let Part::Here(run) = part else { break };
            if run.logged_at > wanted.logged_upto || added >= bytes_max {
                break;
            }
            added += run_size(run);
            runs.push(run.clone());
        }
        (!runs.is_empty())
            .then(|| plan(to_merge(stream, from, added, own_file), runs, first, added))
    }
}

impl SegmentPlan {
    /// A segment up to `end` with the messages that a salvage could read.
    pub(crate) fn with_gaps(
        first: Position,
        runs: Vec<MessageRun>,
        end: Sequence,
        layout: Layout,
        page_bytes: u64,
    ) -> SegmentPlan {
        let (sources, gaps_until, chunk_bytes) = (Vec::new(), Some(end), page_bytes / 2);
        SegmentPlan { first, sources, runs, gaps_until, has_own_file: true, layout, chunk_bytes }
    }

    /// Whether the segment is large enough for a file of its own.
    pub fn has_own_file(&self) -> bool {
        self.has_own_file
    }

    /// How many runs of the tail it has.
    pub fn run_count(&self) -> usize {
        self.runs.len()
    }

    /// The sequence from which the stream may need another segment in this round. A segment with its
    /// own file must be in the ledger before that is planned.
    pub fn continues_at(&self) -> Option<Sequence> {
        match self.runs.last() {
            Some(run) => self.has_own_file.then(|| run.end()),
            None => self.sources.last().map(|segment| segment.end.sequence),
        }
    }

    /// Writes the segment's pages to one file, with `append`.
    ///
    /// # Errors
    /// Those of `read` and `append`, and a damaged segment that was to be merged.
    pub fn write<E>(
        &self,
        encodings: Encodings,
        read: ReadPage<'_, E>,
        append: &mut dyn FnMut(&[u8]) -> Result<PageKey, E>,
    ) -> Result<Segment, ReadError<E>> {
        let mut writer = Writer {
            plan: self,
            encodings,
            append,
            at: self.first,
            chunk: Vec::new(),
            chunk_first: self.first,
            index: Vec::new(),
            content: Vec::new(),
        };
        for source in &self.sources {
            let runs = source.read(writer.at.sequence..Sequence::MAX, u64::MAX, None, read)?.runs;
            writer.add_with_gaps(&runs, source.end.sequence).map_err(ReadError::Storage)?;
        }
        let added = match self.gaps_until {
            Some(end) => writer.add_with_gaps(&self.runs, end),
            None => self.runs.iter().try_for_each(|run| writer.add(run)),
        };
        added.map_err(ReadError::Storage)?;
        writer.finish().map_err(ReadError::Storage)
    }
}

struct Writer<'a, E> {
    plan: &'a SegmentPlan,
    encodings: Encodings,
    append: &'a mut dyn FnMut(&[u8]) -> Result<PageKey, E>,
    /// After the last message that was added.
    at: Position,
    /// The messages that are not written yet, and where they begin.
    chunk: Vec<MessageRun>,
    chunk_first: Position,
    index: Vec<IndexEntry>,
    /// Reused for each page.
    content: Vec<u8>,
}

impl<E> Writer<'_, E> {
    /// Adds the messages of `run` that follow those before.
    fn add(&mut self, run: &MessageRun) -> Result<(), E> {
        assert!(run.first <= self.at.sequence, "a stream has a gap before {}", run.first);
        while self.at.sequence < run.end() {
            let first = self.at.sequence;
            let is_full = |at| size(self.chunk_first, at) >= self.plan.chunk_bytes.max(1);
            while self.at.sequence < run.end() && !is_full(self.at) {
                let record = run.record + (self.at.sequence - run.first) as u32;
                self.at.bytes += run.batch.payload_bytes(record, 1);
                self.at.sequence += 1;
            }
            self.chunk.push(run.part(first, self.at.sequence - first));
            if is_full(self.at) {
                self.write_chunk()?;
            }
        }
        Ok(())
    }

    /// Adds `runs`, and records the other sequences before `end` as gaps.
    fn add_with_gaps(&mut self, runs: &[MessageRun], end: Sequence) -> Result<(), E> {
        for run in runs {
            self.skip_to(run.first)?;
            self.add(run)?;
        }
        self.skip_to(end)
    }

    fn skip_to(&mut self, sequence: Sequence) -> Result<(), E> {
        if sequence > self.at.sequence {
            self.write_chunk()?;
            let last_ms = self.index.last().map_or(0, |entry| entry.last_ms);
            let (page, bloom) = (PageKey::default(), Bloom::default());
            self.index.push(IndexEntry { first: self.at, last_ms, page, bloom });
            self.at.sequence = sequence;
            self.chunk_first = self.at;
        }
        Ok(())
    }

    fn write_chunk(&mut self) -> Result<(), E> {
        let Some(last) = self.chunk.last() else { return Ok(()) };
        let mut bloom = Bloom::default();
        for run in &self.chunk {
            let encoding = self.encodings.get(run.batch.encoding);
            for record in &run.batch.records[run.record as usize..][..run.len as usize] {
                let value = encoding.and_then(|e| e.stream_filter_value(run.batch.head(record)));
                bloom.add(value.as_deref(), self.plan.layout.filter_bytes);
            }
        }
        self.content.clear();
        codec::encode_chunk(&self.chunk, &mut self.content);
        let page = (self.append)(&self.content)?;
        let first = std::mem::replace(&mut self.chunk_first, self.at);
        self.index.push(IndexEntry { first, last_ms: last.enqueued_at.as_millis(), page, bloom });
        self.chunk.clear();
        Ok(())
    }

    fn finish(mut self) -> Result<Segment, E> {
        self.write_chunk()?;
        self.content.clear();
        codec::encode_chunk_index(&self.index, &mut self.content);
        let index = (self.append)(&self.content)?;
        let pages = self.index.iter().map(|entry| entry.page).chain([index]);
        Ok(Segment {
            first: self.plan.first,
            end: self.at,
            last_ms: self.index.last().map_or(0, |entry| entry.last_ms),
            index,
            file_bytes: pages.map(|page| u64::from(page.len)).sum(),
        })
    }
}
