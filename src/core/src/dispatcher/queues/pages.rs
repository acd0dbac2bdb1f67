//! Pages: which are in memory, and which are being read.

use std::collections::VecDeque;
use std::collections::hash_map::Entry as MapEntry;

use isthmus_model::{IdMap, IdSet, Outcome, QueueId, Sequence, Settlement, Time};

use super::Queues;
use crate::paging::{PageContent, PageKey};
use crate::{Ledger, MessageRun, Part};

/// Runs whose pages are read ahead of a delivery.
const READ_AHEAD: usize = 4;

/// Bytes of pages that requests may keep in memory at a time, beyond the usual bound.
const HELD_BYTES_MAX: u64 = 32 << 20;

/// The page cache. It is trimmed to its limit at the end of each turn, after waiting readers have
/// used their pages.
#[derive(Debug)]
pub(crate) struct Pages {
    loaded: IdMap<PageKey, Loaded>,
    /// The order in which pages are forgotten; one that was used since gets a second chance (the
    /// clock algorithm).
    hand: VecDeque<PageKey>,
    bytes: u64,
    bytes_max: u64,
    /// Pages being read, with the queues that wait for them.
    awaited: IdMap<PageKey, Vec<QueueId>>,
    /// Pages to be read that the owner has not been told of yet.
    wanted: Vec<PageKey>,
    /// Pages that are not forgotten because a request needs all of its pages at once. Requests get
    /// theirs one after the other, within [`HELD_BYTES_MAX`].
    held: IdSet<PageKey>,
    held_bytes: u64,
}

/// Whether the pages that a request needs are in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// All of it.
    Here,
    /// Not all: they are being read, or other requests come first.
    Awaited,
    /// They are more than may be in memory at once.
    TooMuch,
}

#[derive(Debug)]
struct Loaded {
    content: PageContent,
    bytes: u64,
    used: bool,
}

impl Pages {
    pub(crate) fn new(bytes_max: u64) -> Pages {
        Pages {
            loaded: IdMap::default(),
            hand: VecDeque::new(),
            bytes: 0,
            bytes_max,
            awaited: IdMap::default(),
            wanted: Vec::new(),
            held: IdSet::default(),
            held_bytes: 0,
        }
    }

    /// Begins a round in which requests say anew what they need.
    pub(crate) fn begin_round(&mut self) {
        self.held.clear();
        self.held_bytes = 0;
    }

    /// Asks for all of `needed`, which has their sizes, to be in memory at once.
    pub(crate) fn hold(&mut self, needed: &IdMap<PageKey, u64>) -> Need {
        if needed.keys().all(|key| self.loaded.contains_key(key)) {
            return Need::Here;
        }
        let bytes: u64 = needed.values().sum();
        if bytes > HELD_BYTES_MAX && needed.len() > 1 {
            return Need::TooMuch;
        }
        if self.held.is_empty() || self.held_bytes + bytes <= HELD_BYTES_MAX {
            self.held.extend(needed.keys());
            self.held_bytes += bytes;
            let lacking = needed.keys().filter(|key| !self.loaded.contains_key(key));
            let lacking: Vec<PageKey> = lacking.copied().collect();
            lacking.into_iter().for_each(|key| self.want(key, None));
        }
        Need::Awaited
    }

    fn get(&mut self, key: PageKey) -> Option<&PageContent> {
        let loaded = self.loaded.get_mut(&key)?;
        loaded.used = true;
        Some(&loaded.content)
    }

    /// Asks for a page; `queue` is served when it has been read.
    fn want(&mut self, key: PageKey, queue: Option<QueueId>) {
        let waiting = match self.awaited.entry(key) {
            MapEntry::Occupied(waiting) => waiting.into_mut(),
            MapEntry::Vacant(place) => {
                self.wanted.push(key);
                place.insert(Vec::new())
            }
        };
        if let Some(queue) = queue
            && !waiting.contains(&queue)
        {
            waiting.push(queue);
        }
    }

    fn insert(&mut self, key: PageKey, content: PageContent) {
        let bytes = content.footprint();
        self.bytes += bytes;
        if let Some(old) = self.loaded.insert(key, Loaded { content, bytes, used: true }) {
            self.bytes -= old.bytes;
        } else {
            self.hand.push_back(key);
        }
    }

    /// Forgets pages that were not used lately, until the rest is within the bound or held.
    fn trim(&mut self) {
        // A queue that checks two oversized pages in one turn would read them alternately forever.
        let is_needed = !self.awaited.is_empty();
        let (mut passed_over, kept) = (0, if is_needed { 2 } else { 0 });
        while self.bytes > self.bytes_max
            && self.hand.len() > kept
            && passed_over < self.hand.len()
            && let Some(key) = self.hand.pop_front()
        {
            let MapEntry::Occupied(mut loaded) = self.loaded.entry(key) else { continue };
            if self.held.contains(&key) {
                passed_over += 1;
                self.hand.push_back(key);
                continue;
            }
            passed_over = 0;
            if std::mem::replace(&mut loaded.get_mut().used, false) {
                self.hand.push_back(key);
            } else {
                self.bytes -= loaded.remove().bytes;
            }
        }
    }
}

impl Queues {
    /// See [`crate::Dispatcher::take_wanted_pages`].
    pub(crate) fn take_wanted_pages(&mut self) -> Vec<PageKey> {
        std::mem::take(&mut self.pages.wanted)
    }

    /// See [`crate::Dispatcher::page_read`].
    pub(crate) fn page_read(&mut self, key: PageKey, content: PageContent) {
        for queue in self.pages.awaited.remove(&key).unwrap_or_default() {
            self.mark_dirty(queue);
        }
        self.pages.insert(key, content);
    }

    /// See [`crate::Dispatcher::page_gone`].
    pub(crate) fn page_gone(&mut self, key: PageKey) {
        for queue in self.pages.awaited.remove(&key).unwrap_or_default() {
            self.mark_dirty(queue);
        }
    }

    /// See [`crate::Dispatcher::pages_awaited`].
    pub(crate) fn pages_awaited(&self) -> usize {
        self.pages.awaited.len()
    }

    /// See [`crate::Dispatcher::page_bytes`].
    pub(crate) fn page_bytes(&self) -> u64 {
        self.pages.bytes
    }

    pub(crate) fn trim_pages(&mut self) {
        self.pages.trim();
    }

    /// The messages of a part, as far as they lie in one run; `None` if their page is not in memory. It
    /// is asked for then, and the queue is served again when it has been read.
    ///
    /// # Panics
    /// If the page does not hold them: its checksum was right, so the ledger is wrong.
    pub(crate) fn fetch(&mut self, queue: QueueId, part: Part) -> Option<MessageRun> {
        let paged = match part {
            Part::Here(run) => return Some(self.annotating.update(queue, run)),
            Part::Paged(paged) => paged,
        };
        let key = paged.page.key;
        let Some(content) = self.pages.get(key) else {
            self.pages.want(key, Some(queue));
            return None;
        };
        let run = paged.read(content).map(|run| self.annotating.update(queue, run));
        let first = paged.first;
        Some(run.unwrap_or_else(|| {
            panic!(
                "queue {queue}: the page at {} of page file {} does not hold message {first}",
                key.offset, key.file
            )
        }))
    }

    /// When the first message of a part was enqueued. If its page is not in memory, this is when the
    /// page's oldest message was.
    pub(crate) fn enqueued_at(&self, part: &Part) -> Time {
        let Part::Paged(paged) = part else { return part.enqueued_from() };
        let run = self.pages.loaded.get(&paged.page.key).and_then(|page| paged.read(&page.content));
        run.map_or_else(|| paged.enqueued_from(), |run| run.enqueued_at)
    }

    /// Whether the next ready message of a queue is in memory; its page is asked for if not.
    pub(crate) fn front_is_here(&mut self, ledger: &Ledger, id: QueueId) -> bool {
        let Some(queue) = self.table.get(&id) else { return false };
        let Some(range) = queue.ready.peek() else { return false };
        let Some(Part::Paged(paged)) = queue.find(ledger, range.first, 1) else { return true };
        let key = paged.page.key;
        let is_here = self.pages.loaded.contains_key(&key);
        if !is_here {
            self.pages.want(key, Some(id));
        }
        is_here
    }

    /// Asks for the pages of the next messages, so that they are in memory when it is their turn.
    pub(crate) fn read_ahead(&mut self, ledger: &Ledger, id: QueueId) {
        let front = self.table.get(&id).and_then(|queue| queue.ready.peek());
        if let Some(range) = front {
            self.read_ahead_from(ledger, id, range.first);
        }
    }

    /// Asks for the pages of the next messages from `at` on.
    pub(crate) fn read_ahead_from(&mut self, ledger: &Ledger, id: QueueId, at: Sequence) {
        let Some(queue) = ledger.queue(id) else { return };
        for part in queue.runs.iter_from(at).take(READ_AHEAD) {
            let Part::Paged(paged) = part else { continue };
            let key = paged.page.key;
            if !self.pages.loaded.contains_key(&key) {
                self.pages.want(key, None);
            }
        }
    }

    /// Whether the pages are in memory that `settlements` need, and asks for them if not: a message is
    /// dead-lettered by its own properties.
    pub(crate) fn need_pages(&mut self, ledger: &Ledger, settlements: &[Settlement]) -> Need {
        let mut needed = IdMap::default();
        for s in settlements {
            let Some(queue) = self.table.get(&s.queue) else { continue };
            let has_target = queue.has_dead_letter_target();
            let needs_pages = match self.effective_outcome(s.queue, s.outcome) {
                // Returns are counted in the message's annotations.
                Outcome::Nack | Outcome::Modify { delivery_failed: false, .. }
                    if queue.follows_4_3() =>
                {
                    true
                }
                Outcome::Reject => has_target,
                Outcome::DeadLetter(_) => true,
                Outcome::Requeue
                | Outcome::Nack
                | Outcome::Fail
                | Outcome::Modify { delivery_failed: true, .. } => {
                    (has_target || queue.retries_poison())
                        && queue.options().delivery_limit.is_some()
                }
                Outcome::Accept | Outcome::Delete | Outcome::Modify { .. } => false,
            };
            if !needs_pages {
                continue;
            }
            let Some(checkouts) = &queue.checkouts else { continue };
            for (first, len) in checkouts.held(s.first, s.len, s.epoch) {
                let (mut at, end) = (first, first + len);
                while at < end {
                    let Some(part) = queue.find(ledger, at, end - at) else { break };
                    at = part.end();
                    if let Part::Paged(paged) = part {
                        needed.insert(paged.page.key, paged.page.bytes());
                    }
                }
            }
        }
        self.pages.hold(&needed)
    }
}
