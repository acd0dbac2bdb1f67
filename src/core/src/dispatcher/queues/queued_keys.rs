//! Deduplication as in RabbitMQ's plugin: a key is held while its message is in the queue.
//!
//! Only the leader has the index, and nothing of it is logged. A new leader, or a new policy, reads
//! the keys of the backlog. In doubt a key is free, because a stale one would drop new work.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use isthmus_model::{Batch, QueueId, Record, Sequence, Time};

use super::{Queue, QueueEffect, Queues, Ranges};
use crate::dedup::{DedupKey, DedupOptions, HEADER_DEFAULT};
use crate::dispatcher::routing::headers_of;
use crate::dispatcher::turn::Turn;
use crate::{Ledger, MessageRun};

/// Messages whose keys are read between two checks of the turn's budget.
const SLICE: u64 = 256;

/// The keys of a queue's messages, whether they are ready, hidden, unacknowledged or uncommitted.
#[derive(Debug)]
pub(crate) struct QueuedKeys {
    header: Arc<str>,
    /// The message that holds each key: when it expires, and its sequence.
    holders: HashMap<DedupKey, (Time, Sequence)>,
    by_sequence: BTreeMap<Sequence, DedupKey>,
    /// Sequences of the backlog that are neither read nor removed.
    unread: Ranges,
    /// Reading waits for this entry. Until then, the ledger may have messages that are already removed.
    read_after: Option<u64>,
}

impl QueuedKeys {
    /// An index for a queue whose next sequence is `next`.
    fn new(header: Arc<str>, next: Sequence) -> QueuedKeys {
        let mut unread = Ranges::default();
        if next > 1 {
            unread.add(1, next - 1);
        }
        let (holders, by_sequence) = (HashMap::new(), BTreeMap::new());
        QueuedKeys { header, holders, by_sequence, unread, read_after: None }
    }

    pub(crate) fn key_of(&self, turn: &Turn, batch: &Batch, record: &Record) -> Option<DedupKey> {
        headers_of(turn.options.encodings, batch, record).get(&self.header).map(DedupKey::of_value)
    }

    /// An expired message holds no key, although it may stay until it reaches the head.
    pub(crate) fn is_held(&self, key: &DedupKey, now: Time) -> bool {
        self.holders.get(key).is_some_and(|(until, _)| *until > now)
    }

    /// Dead letters and backlogs can repeat a key. The message that is likely to stay longest holds it.
    fn hold(&mut self, key: DedupKey, until: Time, sequence: Sequence) {
        let is_outlasted = self.holders.get(&key).is_some_and(|other| *other >= (until, sequence));
        if is_outlasted || self.by_sequence.contains_key(&sequence) {
            return;
        }
        if let Some((_, other)) = self.holders.insert(key, (until, sequence)) {
            self.by_sequence.remove(&other);
        }
        self.by_sequence.insert(sequence, key);
    }

    fn release(&mut self, first: Sequence, len: u64) {
        self.unread.cut(first, len);
        while let Some((&sequence, key)) = self.by_sequence.range(first..first + len).next() {
            self.holders.remove(key);
            self.by_sequence.remove(&sequence);
        }
    }
}

impl Queue {
    #[inline]
    pub(crate) fn queued_keys(&self) -> Option<&QueuedKeys> {
        self.rare()?.queued_keys.as_deref()
    }

    /// Lets message `offset` of a run hold its key.
    pub(crate) fn hold_key(&mut self, key: DedupKey, run: &MessageRun, offset: u32) {
        let until = run.expires_at(offset, self.ttl_ms_at(run.enqueued_at));
        if let Some(keys) = self.queued_keys_mut() {
            keys.hold(key, until, run.first + u64::from(offset));
        }
    }

    /// Frees the keys of messages that leave.
    #[inline]
    pub(crate) fn release_keys(&mut self, first: Sequence, len: u64) {
        if let Some(keys) = self.queued_keys_mut() {
            keys.release(first, len);
        }
    }

    /// The first sequence from `at` on that belongs to a message.
    pub(crate) fn first_from(&self, ledger: &Ledger, at: Sequence) -> Option<Sequence> {
        let stored = ledger.queue(self.id).and_then(|queue| queue.runs.first_from(at));
        stored.into_iter().chain(self.volatile().first_from(at)).min()
    }
}

impl Queues {
    /// Selects how a queue deduplicates. As in the plugin, its policy overrides its arguments.
    pub(crate) fn configure_deduplication(&mut self, turn: &Turn, id: QueueId) {
        let Some(queue) = self.table.get_mut(&id) else { return };
        // Invalid arguments are refused earlier, but an older log may hold some.
        let declared = DedupOptions::of(&queue.def.arguments).ok().flatten();
        let policy = queue.policies().dedup();
        let by_argument = declared.is_some()
            && (turn.options.deduplicates_while_queued
                || queue.policies().deduplicates_by_default(&queue.def));
        let holds_keys = policy.is_enabled.unwrap_or(by_argument) && queue.stream().is_none();
        if !holds_keys && queue.queued_keys().is_some() {
            queue.rare_mut().queued_keys = None;
            self.reading_keys.remove(&id);
        } else if holds_keys && queue.queued_keys().is_none() {
            let header = declared.as_ref().map_or(HEADER_DEFAULT, |options| &options.header);
            let keys = QueuedKeys::new(header.into(), queue.next);
            self.reading_keys.extend((!keys.unread.is_empty()).then_some(id));
            queue.rare_mut().queued_keys = Some(Box::new(keys));
        }
        let cache = declared.filter(|_| !holds_keys && policy.is_enabled.is_none());
        queue.dedup = cache.map(|options| Arc::new(options.with(policy)));
    }

    /// Whether any queue has not read all keys of its backlog.
    #[inline]
    pub(crate) fn are_reading_keys(&self) -> bool {
        !self.reading_keys.is_empty()
    }

    #[inline]
    pub(crate) fn is_reading_keys(&self, id: QueueId) -> bool {
        self.reading_keys.contains(&id)
    }

    /// Reads keys of a queue's backlog. If some are left, the queue is served again.
    #[cold]
    pub(crate) fn read_keys(&mut self, turn: &mut Turn, ledger: &Ledger, id: QueueId) {
        let Some(keys) = self.keys_of(id) else { return };
        let entry = *keys.read_after.get_or_insert_with(|| {
            let entry = turn.proposals.newest_number();
            // The effect is not needed if the entry is committed.
            let _ = turn.proposals.after(entry, QueueEffect::Serve { queue: id });
            entry
        });
        if !turn.proposals.is_committed(entry) {
            return;
        }
        while let Some((from, len)) = self.keys_of(id).and_then(|keys| keys.unread.first()) {
            if turn.is_budget_spent() {
                return self.postpone_queue(id);
            }
            let Some(end) = self.read_some_keys(turn, ledger, id, from, from + len) else { return };
            if let Some(keys) = self.keys_of(id) {
                keys.unread.cut(from, end - from);
            }
        }
        self.reading_keys.remove(&id);
    }

    /// Reads the first keys in `from..end`. Returns how far it got, or `None` if it waits for a page.
    fn read_some_keys(
        &mut self,
        turn: &mut Turn,
        ledger: &Ledger,
        id: QueueId,
        from: Sequence,
        end: Sequence,
    ) -> Option<Sequence> {
        turn.budget.add_steps(1);
        let queue = self.get(id)?;
        let Some(first) = queue.first_from(ledger, from).filter(|first| *first < end) else {
            return Some(end);
        };
        let Some(part) = queue.find(ledger, first, SLICE.min(end - first)) else {
            return Some(first + 1);
        };
        let Some(run) = self.fetch(id, part) else {
            self.read_ahead_from(ledger, id, first);
            return None;
        };
        turn.budget.add_steps(run.len.into());
        let queue = self.get_mut(id)?;
        for (offset, record) in (0..run.len).zip(&run.batch.records[run.record as usize..]) {
            if let Some(key) = queue.queued_keys()?.key_of(turn, &run.batch, record) {
                queue.hold_key(key, &run, offset);
            }
        }
        Some(run.end())
    }

    fn keys_of(&mut self, id: QueueId) -> Option<&mut QueuedKeys> {
        self.get_mut(id)?.queued_keys_mut()
    }
}
