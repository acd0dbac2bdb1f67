//! The part of a round that moves the messages of queues to pages.

use std::sync::Arc;

use isthmus_core::paging::{Gathered, Originals, PageContent, PageKey, PageReader, UnwrittenPage};
use isthmus_core::{Ledger, PagingScope};
use isthmus_model::{QueueId, Sequence};
use isthmus_storage::{Error, pages};

use super::round::{Ended, Round};
use crate::page_index::IndexingWriter;

/// What a round handles in one turn: a fan-out leaves a small page in each of thousands of queues.
const PAGES_PER_TURN: usize = 256;
const MESSAGES_PER_TURN: u64 = 1024;

/// The queues that are still to be paged, last first, each with the sequence to continue from.
type Left = Vec<(QueueId, Sequence)>;

/// Gathers as many pages as one turn may. Returns them, and what is left.
fn gather_some(ledger: &Ledger, mut left: Left, wanted: &PagingScope) -> (Vec<Gathered>, Left) {
    let (mut pages, mut messages) = (Vec::new(), 0);
    for _ in 0..2 * PAGES_PER_TURN {
        let Some((id, from)) = left.pop_if(|_| messages < MESSAGES_PER_TURN) else { break };
        if let Some((gathered, next)) = ledger.gather(id, from, wanted) {
            messages += gathered.parts.iter().map(|part| part.len()).sum::<u64>();
            pages.push(gathered);
            left.push((id, next));
        }
    }
    (pages, left)
}

impl Round {
    /// Writes to pages what is wanted, and lets the ledger refer to them.
    pub(super) fn page_out(&self, wanted: &Arc<PagingScope>) -> Result<(), Ended> {
        let asked = Arc::clone(wanted);
        let ((streams, queues), has_copies) = self.ask(move |engine| {
            let ledger = engine.ledger();
            let mut queues = ledger.unpaged_queues();
            queues.extend(ledger.queues_in(&asked.files));
            queues.sort_unstable();
            queues.dedup();
            let is_stream = |id: &QueueId| ledger.queue(*id).is_some_and(|q| q.stream.is_some());
            let queues: (Vec<_>, Vec<_>) = queues.into_iter().partition(is_stream);
            (queues, ledger.shares_bodies())
        })?;
        self.write_segments(streams, wanted)?;
        let (mut open, mut reader) = (None::<IndexingWriter>, PageReader::default());
        let mut left: Left = queues.into_iter().rev().map(|id| (id, 0)).collect();
        while !left.is_empty() {
            let asked = Arc::clone(wanted);
            let pages;
            (pages, left) = self.ask(move |engine| gather_some(engine.ledger(), left, &asked))?;
            for gathered in pages {
                let originals = open.as_ref().and_then(IndexingWriter::originals);
                let Some(page) = self.make(&gathered, originals, &mut reader)? else { continue };
                let writer = match &mut open {
                    Some(open) => open,
                    None => {
                        let number = self.numbers.take()?;
                        open.insert(IndexingWriter::create(&self.storage, number, self.pace)?)
                    }
                };
                if has_copies || !reader.is_empty() {
                    writer.share_bodies();
                }
                writer.append(page)?;
                if let Some(full) = open.take_if(|open| open.is_full(self.options.file_bytes)) {
                    self.refer_to(full)?;
                }
            }
        }
        open.map_or(Ok(()), |writer| self.refer_to(writer))
    }

    /// Makes a page of what was gathered, some of which may have to be read first.
    fn make(
        &self,
        gathered: &Gathered,
        originals: Option<&Originals>,
        reader: &mut PageReader,
    ) -> Result<Option<UnwrittenPage>, Ended> {
        let mut sources: Vec<(PageKey, PageContent)> = Vec::new();
        for key in gathered.sources() {
            if !sources.iter().any(|(known, _)| *known == key) {
                let content = self.pager.read(reader, key)?.ok_or_else(|| mismatch(key))?;
                sources.push((key, content));
            }
        }
        let content = |key| sources.iter().find(|(known, _)| *known == key).map(|(_, c)| c);
        let page = gathered.write_after(originals, self.encodings, content);
        page.map_err(|key| Ended::Storage(mismatch(key)))
    }

    /// Makes a file durable, and lets the ledger refer to its pages.
    fn refer_to(&self, writer: IndexingWriter) -> Result<(), Ended> {
        let (file, placed) = writer.finish(self.ask(|engine| engine.applied())?)?;
        self.pager.add(file);
        let mut placed = placed.into_iter();
        while placed.len() > 0 {
            placed = self.ask(move |engine| {
                let mut messages = 0;
                for (page, written) in placed.by_ref().take(PAGES_PER_TURN) {
                    engine.page_out(&page, &written);
                    messages += u64::from(page.count);
                    if messages >= MESSAGES_PER_TURN {
                        break;
                    }
                }
                placed
            })?;
        }
        Ok(())
    }
}

/// The ledger refers to a page for messages that it does not hold.
fn mismatch(key: PageKey) -> Error {
    Error::Corrupt {
        file: pages::file_name(key.file),
        offset: key.offset,
        reason: "the page does not hold the messages that it should".to_owned(),
    }
}
