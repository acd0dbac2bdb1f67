//! Writing pages.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_model::{Annotations, Encodings, NO_TTL, QueueId, RecordFlags, Sequence, Time};

use super::{Column, Originals, Page, PageContent, PageKey, PagedRun, Piece, Source};
use crate::codec;
use crate::groups::group_of;
use crate::topology::{NOT_IN_COLUMN, delay_ms, needs_scheduler};
use crate::{Fact, LogEntry, MessageRun, Part};

/// Messages enqueued within the same millisecond may be written as one run with the time of the first.
/// Times to live need no more precision.
const SAME_TIME_NS: u64 = 1_000_000;

/// Limits what reading a page has to read of other pages: so many bytes, and so many times the size
/// of its copies. Beyond that, bodies are written again.
const SOURCE_BYTES_MAX: (u64, u64) = (2 << 20, 4);

/// In the column of priorities, a 0 that the publisher has set. 0 stands for none. Format 7.
pub(super) const STATED_ZERO: u32 = 256;

/// Messages of a queue for one page, in order. They are in memory or in other pages.
#[derive(Clone, Debug)]
pub struct Gathered {
    /// The queue.
    pub queue: QueueId,
    /// Whether it is a holding queue, with delayed messages.
    pub is_held: bool,
    /// Whether its messages stay in order by groups.
    pub has_groups: bool,
    /// Whether the page tells the priority 0 from none.
    pub marks_zero_priority: bool,
    /// The messages.
    pub parts: Vec<Part>,
}

/// A run as it was when its page was written.
#[derive(Clone, Debug, PartialEq)]
pub struct WrittenRun {
    /// The first sequence.
    pub first: Sequence,
    /// How many.
    pub len: u32,
    /// Deliveries known to have failed, as the page has it.
    pub delivery_count: u32,
    /// The annotations, as the page has them.
    pub annotations: Option<Arc<Annotations>>,
}

/// A page that is encoded and not stored yet.
#[derive(Clone, Debug)]
pub struct UnwrittenPage {
    /// Its content.
    pub content: Vec<u8>,
    page: Page,
    written: Vec<WrittenRun>,
    /// The runs whose bodies it contains.
    originals: Vec<MessageRun>,
}

impl Gathered {
    /// The pages that must be read before this can be written.
    pub fn sources(&self) -> impl Iterator<Item = PageKey> + '_ {
        let mut last = None;
        self.parts.iter().filter_map(move |part| match part {
            Part::Paged(run) if last != Some(run.page.key) => {
                last = Some(run.page.key);
                last
            }
            _ => None,
        })
    }

    /// Makes a page of it. `source` gives the content of those of [`Gathered::sources`].
    ///
    /// # Errors
    /// The key of a page whose content is not there, or not its own.
    pub fn write<'c>(
        &self,
        encodings: Encodings,
        source: impl FnMut(PageKey) -> Option<&'c PageContent>,
    ) -> Result<Option<UnwrittenPage>, PageKey> {
        self.write_after(None, encodings, source)
    }

    /// As [`Gathered::write`], for a file that already has `originals`.
    ///
    /// # Errors
    /// As [`Gathered::write`].
    pub fn write_after<'c>(
        &self,
        originals: Option<&Originals>,
        encodings: Encodings,
        mut source: impl FnMut(PageKey) -> Option<&'c PageContent>,
    ) -> Result<Option<UnwrittenPage>, PageKey> {
        let mut runs = Vec::new();
        for part in &self.parts {
            match part {
                Part::Here(run) => runs.push(run.clone()),
                Part::Paged(run) => read_into(&mut runs, run, &mut source)?,
            }
        }
        let Some(first) = runs.first().map(|run| run.first) else { return Ok(None) };
        let end = runs.last().map_or(first, MessageRun::end);
        let span = u32::try_from(end - first).map_err(|_| PageKey::default())?;
        let [held, priorities] =
            [self.is_held, self.marks_zero_priority].map(|it| it.then_some(encodings));
        let columns = Columns::of(&runs, first, span, held, priorities);
        let groups = self.has_groups.then(|| groups_of(&runs, first, span, encodings));
        let written: Vec<WrittenRun> = runs
            .iter()
            .map(|r| WrittenRun {
                first: r.first,
                len: r.len,
                delivery_count: r.delivery_count,
                annotations: r.annotations.clone(),
            })
            .collect();
        let page = Page {
            key: PageKey::default(),
            queue: self.queue,
            first,
            span,
            count: written.iter().map(|run| run.len).sum(),
            body_bytes: columns.sizes.iter().copied().map(u64::from).sum(),
            sizes: Column::of(&columns.sizes),
            priorities: Column::of(&columns.priorities),
            delivery_counts: Column::of(&columns.delivery_counts),
            delays: columns.delays.map(|delays| Column::of(&delays)),
            groups,
            enqueued_from: columns.enqueued_from,
            expires_from: columns.expires_from,
            as_of: u64::MAX,
            slot: None,
        };
        let (copies, originals) = match originals {
            Some(originals) => find_copies(self.queue, &runs, originals),
            None => (Vec::new(), runs),
        };
        let content = encode(self.queue, &originals, copies);
        Ok(Some(UnwrittenPage { content, page, written, originals }))
    }
}

impl UnwrittenPage {
    /// Lets later pages of its file refer to its bodies, now that it is stored under `key`.
    pub fn share(&mut self, key: PageKey, originals: &mut Originals) {
        self.originals.drain(..).for_each(|run| originals.add(key, self.page.queue, &run));
    }

    /// The page, now that it is stored under `key`, and the runs in it.
    pub fn stored_at(self, key: PageKey) -> (Arc<Page>, Vec<WrittenRun>) {
        (Arc::new(Page { key, ..self.page }), self.written)
    }
}

fn read_into<'c>(
    runs: &mut Vec<MessageRun>,
    paged: &PagedRun,
    source: &mut impl FnMut(PageKey) -> Option<&'c PageContent>,
) -> Result<(), PageKey> {
    let key = paged.page.key;
    let content = source(key).ok_or(key)?;
    for stretch in paged.parts() {
        let mut at = stretch.first;
        while let Some(rest) = stretch.part(at, u64::MAX) {
            let run = rest.read(content).ok_or(key)?;
            at = run.end();
            runs.push(run);
        }
    }
    Ok(())
}

/// What is remembered of each message, by position.
struct Columns {
    sizes: Vec<u32>,
    priorities: Vec<u32>,
    delivery_counts: Vec<u32>,
    delays: Option<Vec<u32>>,
    enqueued_from: Time,
    expires_from: Time,
}

impl Columns {
    fn of(
        runs: &[MessageRun],
        first: Sequence,
        span: u32,
        held: Option<Encodings>,
        priorities: Option<Encodings>,
    ) -> Columns {
        let span = span as usize;
        let mut columns = Columns {
            sizes: vec![0; span],
            priorities: vec![0; span],
            delivery_counts: vec![0; span],
            delays: held.map(|_| vec![0; span]),
            enqueued_from: runs.iter().map(|run| run.enqueued_at).min().unwrap_or(Time(0)),
            expires_from: Time::NEVER,
        };
        for run in runs {
            for offset in 0..run.len {
                let record = &run.batch.records[(run.record + offset) as usize];
                let at = (run.first - first) as usize + offset as usize;
                columns.sizes[at] = record.body.len;
                columns.priorities[at] = match run.priority(offset, priorities) {
                    Some(0) => STATED_ZERO,
                    priority => priority.map_or(0, u32::from),
                };
                columns.delivery_counts[at] = run.delivery_count;
                if record.ttl_ms != NO_TTL && !record.flags.has(RecordFlags::TTL_SPENT) {
                    let expires = run.expires_at(offset, None);
                    columns.expires_from = columns.expires_from.min(expires);
                }
                if let (Some(delays), Some(encodings)) = (&mut columns.delays, held) {
                    let headers = encodings
                        .get(run.batch.encoding)
                        .map(|e| e.headers(run.batch.head(record)))
                        .unwrap_or_default();
                    let waited = run.enqueued_at.since(columns.enqueued_from).as_millis() as u64;
                    let ms = delay_ms(&headers).unwrap_or(0).saturating_add(waited);
                    let ms = u32::try_from(ms).ok().filter(|_| !needs_scheduler(record, &headers));
                    delays[at] = ms.unwrap_or(NOT_IN_COLUMN);
                }
            }
        }
        columns
    }
}

/// The number of each message's group, by position.
fn groups_of(runs: &[MessageRun], first: Sequence, span: u32, encodings: Encodings) -> Column {
    let mut groups = vec![0; span as usize];
    for run in runs {
        for offset in 0..run.len {
            let record = &run.batch.records[(run.record + offset) as usize];
            groups[(run.first - first) as usize + offset as usize] =
                group_of(encodings, &run.batch, record);
        }
    }
    Column::of(&groups)
}

/// Separates the messages that can refer to `originals` from the others.
fn find_copies(
    queue: QueueId,
    runs: &[MessageRun],
    originals: &Originals,
) -> (Vec<Fact>, Vec<MessageRun>) {
    let (mut pieces, mut sources, mut room) = (Vec::new(), BTreeSet::new(), SOURCE_BYTES_MAX.0);
    let mut accepts = |source: Source, run: &MessageRun| {
        let cost = if sources.contains(&source.page) { 0 } else { source.page.1.into() };
        let Some(left) = (room + SOURCE_BYTES_MAX.1 * run.payload_bytes()).checked_sub(cost) else {
            return false;
        };
        room = left;
        sources.insert(source.page);
        true
    };
    runs.iter().for_each(|run| originals.split(queue, run, &mut accepts, &mut pieces));
    let (mut copies, mut others) = (Vec::new(), Vec::new());
    for piece in pieces {
        match piece {
            Piece::Copy(copy) => copies.push(Fact::Copy(Box::new(copy))),
            Piece::Original(run) => others.push(run),
        }
    }
    (copies, others)
}

/// The content of a page is a log entry with the messages as in a checkpoint.
fn encode(queue: QueueId, runs: &[MessageRun], copies: Vec<Fact>) -> Vec<u8> {
    let facts = runs.chunk_by(joins).map(|alike| restore(queue, alike)).chain(copies).collect();
    let mut content = Vec::new();
    codec::encode(&LogEntry { time: Time(0), facts }, &mut content);
    content
}

/// Whether the second run can be written as one with the first.
fn joins(a: &MessageRun, b: &MessageRun) -> bool {
    a.end() == b.first
        && a.batch.encoding == b.batch.encoding
        && a.delivery_count == b.delivery_count
        && a.annotations == b.annotations
        && a.enqueued_at.0 / SAME_TIME_NS == b.enqueued_at.0 / SAME_TIME_NS
}

fn restore(queue: QueueId, runs: &[MessageRun]) -> Fact {
    let first = &runs[0];
    let batch = match runs {
        [one] => one.batch.compacted(one.record, one.len),
        many => isthmus_model::Batch::joined(
            first.batch.encoding,
            many.iter().map(|run| (&*run.batch, run.record, run.len)),
        ),
    };
    Fact::Restore {
        queue,
        first: first.first,
        batch: Arc::new(batch),
        enqueued_at: first.enqueued_at,
        delivery_count: first.delivery_count,
        annotations: first.annotations.clone(),
    }
}
