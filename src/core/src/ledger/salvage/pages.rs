//! Salvages the pages of queues.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use isthmus_model::{Encodings, QueueId, Sequence, Time};

use super::Salvage;
use crate::paging::{
    Column, Gathered, IndexRef, Originals, Page, PageContent, PageKey, PageReader, PagedRun,
    UnwrittenPage, WrittenRun,
};
use crate::stream::ReadError;
use crate::{Fact, MessageRun, PagingScope, Part, codec};

/// The page files of a damaged directory.
pub trait DamagedPages {
    /// Their numbers, ascending.
    fn files(&self) -> Vec<u64>;
    /// The content of a page, if it is intact.
    fn read(&mut self, key: PageKey) -> Option<Bytes>;
    /// The number and key of each page that can be found in a file.
    fn find(&mut self, file: u64) -> Vec<(u64, PageKey)>;
    /// The pages with the last `bytes` of content before `key`.
    fn find_before(&mut self, key: PageKey, bytes: u64) -> Vec<PageKey>;
}

/// All messages of the page at `key`, as its index would describe them.
pub(super) fn describe(queue: QueueId, key: PageKey, runs: Vec<MessageRun>) -> Option<PagedRun> {
    let parts = runs.into_iter().map(Part::Here).collect();
    let gathered =
        Gathered { queue, is_held: false, has_groups: false, marks_zero_priority: false, parts };
    let (page, written) = gathered.write(Encodings(&[]), |_| None).ok()??.stored_at(key);
    let positions: Vec<_> =
        written.iter().map(|run| ((run.first - page.first) as u32, run.len)).collect();
    Some(PagedRun::whole(page, &positions))
}

/// Describes a queue's page without the index of its file.
fn examine(
    reader: &mut PageReader,
    pages: &mut dyn DamagedPages,
    key: PageKey,
) -> Option<PagedRun> {
    let queue = match codec::decode(&pages.read(key)?).ok()?.facts.first()? {
        Fact::Restore { queue, .. } => *queue,
        Fact::Copy(copy) => copy.queue,
        _ => return None,
    };
    describe(queue, key, messages(reader, pages, key)?.into_runs())
}

/// The messages in a queue's page, or in a chunk of an unknown stream.
fn messages(
    reader: &mut PageReader,
    pages: &mut dyn DamagedPages,
    key: PageKey,
) -> Option<PageContent> {
    let page = reader.read::<()>(key, &mut |key| pages.read(key).ok_or(ReadError::Gone(key)));
    page.ok().or_else(|| codec::decode_chunk(&pages.read(key)?).map(PageContent::new).ok())
}

impl Salvage {
    /// Resolves a checkpoint's reference to an index, from the pages themselves if it is damaged.
    pub(super) fn restore_index(&mut self, index: &IndexRef, pages: &mut dyn DamagedPages) {
        if let Some(facts) = pages.read(index.key).and_then(|bytes| index.resolve(&bytes).ok()) {
            return facts.iter().for_each(|fact| self.ledger.apply_fact(fact));
        }
        let found = pages.find(index.key.file).into_iter();
        let found: BTreeMap<u64, PagedRun> = found
            .filter_map(|(number, key)| Some((number, examine(&mut self.reader, pages, key)?)))
            .collect();
        for run in found.values() {
            self.ledger.apply_fact(&Fact::Page(Arc::clone(&run.page)));
        }
        for number in index.unchanged.iter().cloned().flatten() {
            match found.get(&u64::from(number)) {
                Some(run) => self.ledger.apply_fact(&run.to_fact(run.page.queue)),
                None => self.unattributed_pages += 1,
            }
        }
    }

    /// Adds messages whose bodies are lost. `position` and `gone` are as in [`Fact::Paged`].
    pub(super) fn add_missing(
        &mut self,
        queue: QueueId,
        first: Sequence,
        len: u32,
        position: u32,
        gone: Option<Box<[u64]>>,
    ) {
        let span = gone.as_ref().map_or(position + len, |bits| bits.len() as u32 * u64::BITS);
        let page = Page {
            key: PageKey::default(),
            queue,
            first,
            span,
            count: span,
            body_bytes: 0,
            sizes: Column::Uniform(0),
            priorities: Column::Uniform(0),
            delivery_counts: Column::Uniform(0),
            delays: None,
            groups: None,
            enqueued_from: self.ledger.time,
            expires_from: Time::NEVER,
            as_of: u64::MAX,
            slot: None,
        };
        let run = PagedRun::restored(first, len, Arc::new(page), position, None, gone);
        run.iter().for_each(|run| self.insert(queue, run));
    }

    pub(super) fn insert(&mut self, id: QueueId, run: &PagedRun) {
        for stretch in run.parts() {
            self.prepare_append(id, stretch.first, stretch.len.into());
            self.ledger.change(id, |queue| queue.insert(Part::Paged(stretch)));
        }
    }

    /// Adds all paged messages of the queues that the checkpoint has not described completely.
    pub(super) fn adopt_pages(&mut self, pages: &mut dyn DamagedPages) {
        for file in pages.files() {
            for (_, key) in pages.find(file) {
                let run = examine(&mut self.reader, pages, key)
                    .filter(|run| run.page.queue.0 >= self.complete_below);
                run.iter().for_each(|run| self.insert(run.page.queue, run));
            }
        }
    }

    /// The queues for [`Salvage::next_page`], and the scope that covers all their messages.
    pub fn queues_to_rewrite(&self, page_bytes: u64) -> (Vec<QueueId>, PagingScope) {
        let files = self.ledger.page_files().into_keys().collect();
        (self.ids(false), PagingScope { logged_upto: u64::MAX, files, page_bytes })
    }

    /// The next new page of a queue. Advances `from`, and removes the messages that cannot be read.
    pub fn next_page(
        &mut self,
        (id, from): (QueueId, &mut Sequence),
        scope: &PagingScope,
        originals: Option<&Originals>,
        encodings: Encodings,
        pages: &mut dyn DamagedPages,
    ) -> Option<UnwrittenPage> {
        self.reader.enlarge_cache();
        while let Some((mut gathered, next)) = self.ledger.gather(id, *from, scope) {
            *from = next;
            let sources: BTreeMap<_, _> = gathered
                .sources()
                .filter_map(|key| Some((key, messages(&mut self.reader, pages, key)?)))
                .collect();
            loop {
                match gathered.write_after(originals, encodings, |key| sources.get(&key)) {
                    Ok(Some(page)) => return Some(page),
                    Ok(None) => break,
                    Err(key) => self.drop_page(&mut gathered, key),
                }
            }
        }
        self.end_orphaned_leases(id);
        None
    }

    fn drop_page(&mut self, gathered: &mut Gathered, key: PageKey) {
        let queue = gathered.queue;
        let is_lost = |part: &mut Part| matches!(part, Part::Paged(run) if run.page.key == key);
        for part in gathered.parts.extract_if(.., is_lost) {
            self.accounts.entry(queue).or_default().lost += part.len();
            self.ledger.apply_fact(&Fact::Settle { queue, first: part.first(), len: part.len() });
        }
    }

    /// Intact log entries may have leased the messages of lost ones.
    fn end_orphaned_leases(&mut self, id: QueueId) {
        self.ledger.change(id, |queue| {
            let mut at = 0;
            loop {
                let next = queue.runs.first_from(at).unwrap_or(Sequence::MAX);
                if next > at {
                    queue.leases.end(at, next - at);
                    queue.first_taken.end(at, next - at);
                }
                let Some(part) = queue.runs.find(next, u64::MAX) else { break };
                at = part.end();
            }
        });
    }

    /// Whether new pages should share their bodies.
    pub fn has_copies(&self) -> bool {
        self.ledger.shares_bodies() || !self.reader.is_empty()
    }

    /// Refers to a new page.
    pub fn page_out(&mut self, page: &Arc<Page>, written: &[WrittenRun]) {
        self.ledger.page_out(page, written);
    }
}
