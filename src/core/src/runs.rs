//! The messages of one queue by sequence, in runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_model::{
    ACQUIRED_COUNT, Annotations, Batch, Encodings, RecordFlags, Sequence, Time, Value,
};

use crate::paging::{Moved, Page, PagedRun, WrittenRun};

/// About how many bytes a run takes in memory beside its messages.
const RUN_BYTES: u64 = 160;

/// About how many bytes a message takes in memory beside its head and body.
const RECORD_BYTES: u64 = 72;

/// Messages with consecutive sequences that are consecutive records of one batch, and of which the
/// broker knows the same.
#[derive(Clone, Debug, PartialEq)]
pub struct MessageRun {
    /// The first sequence.
    pub first: Sequence,
    /// How many messages, at least one.
    pub len: u32,
    /// Where they are.
    pub batch: Arc<Batch>,
    /// The first message's record in the batch.
    pub record: u32,
    /// When they were enqueued, in log time.
    pub enqueued_at: Time,
    /// Deliveries known to have failed.
    pub delivery_count: u32,
    /// What the broker wrote beside them.
    pub annotations: Option<Arc<Annotations>>,
    /// The index of the log entry that enqueued them in this queue, from which their bodies can be
    /// read; 0 if there is none.
    pub logged_at: u64,
}

impl MessageRun {
    /// How often its messages have been returned without a failure; see [`ACQUIRED_COUNT`].
    #[inline]
    pub(crate) fn returns(&self) -> i64 {
        let stored = self.annotations.as_ref().and_then(|it| it.headers.get(ACQUIRED_COUNT));
        stored.and_then(Value::as_i64).unwrap_or(0)
    }

    /// Its annotations for another queue, which counts deliveries from 0.
    pub(crate) fn annotations_to_move(&self) -> Annotations {
        let mut annotations = self.annotations.as_deref().cloned().unwrap_or_default();
        annotations.headers.0.retain(|(name, _)| name != ACQUIRED_COUNT);
        annotations
    }

    /// How often its messages are known to have come back to their queue.
    #[inline]
    pub(crate) fn acquired_count(&self) -> i64 {
        self.returns().saturating_add(self.delivery_count.into())
    }

    /// The priority of the message at `offset`. Without `encodings`, 0 counts as none.
    #[inline]
    pub(crate) fn priority(&self, offset: u32, encodings: Option<Encodings>) -> Option<u8> {
        let record = &self.batch.records[(self.record + offset) as usize];
        let is_stated = record.priority > 0
            || encodings
                .and_then(|all| all.get(self.batch.encoding))
                .is_some_and(|encoding| encoding.has_priority(self.batch.head(record)));
        is_stated.then_some(record.priority)
    }

    /// The sequence just past the last.
    pub fn end(&self) -> Sequence {
        self.first + u64::from(self.len)
    }

    /// The part of the run within `first..first + len`, which must not be empty.
    pub(crate) fn part(&self, first: Sequence, len: u64) -> MessageRun {
        let from = self.first.max(first);
        let to = self.end().min(first.saturating_add(len));
        debug_assert!(from < to, "an empty part of a run");
        MessageRun {
            first: from,
            len: (to - from) as u32,
            record: self.record + (from - self.first) as u32,
            batch: Arc::clone(&self.batch),
            annotations: self.annotations.clone(),
            ..*self
        }
    }

    /// Whether `next` follows on this run in every respect, so that both may be one.
    fn goes_on_in(&self, next: &MessageRun) -> bool {
        self.end() == next.first
            && self.record + self.len == next.record
            && self.delivery_count == next.delivery_count
            && self.enqueued_at == next.enqueued_at
            && self.logged_at == next.logged_at
            && Arc::ptr_eq(&self.batch, &next.batch)
            && match (&self.annotations, &next.annotations) {
                (None, None) => true,
                (Some(own), Some(others)) => Arc::ptr_eq(own, others),
                _ => false,
            }
    }

    /// Bytes of heads and bodies.
    pub fn payload_bytes(&self) -> u64 {
        self.batch.payload_bytes(self.record, self.len)
    }

    /// About what it takes in memory, in bytes.
    pub fn footprint(&self) -> u64 {
        self.payload_bytes() + u64::from(self.len) * RECORD_BYTES + RUN_BYTES + self.mark_bytes()
    }

    /// The part of its footprint that its copies in other queues share.
    pub(crate) fn shared_bytes(&self) -> u64 {
        self.footprint() - RUN_BYTES
    }

    /// The footprint of its copies in so many queues.
    pub(crate) fn footprint_in(&self, queues: usize) -> u64 {
        self.shared_bytes() + queues as u64 * RUN_BYTES
    }

    /// Bytes of heads, bodies and marks, given its `footprint`. This saves a pass over its records.
    fn stored_bytes(&self, footprint: u64) -> u64 {
        footprint - RUN_BYTES - u64::from(self.len) * RECORD_BYTES
    }

    /// A mark can hold an SNS envelope. It counts per message, so that splitting a run changes nothing.
    fn mark_bytes(&self) -> u64 {
        let mark = self.annotations.as_ref().and_then(|annotations| annotations.mark.as_ref());
        mark.map_or(0, |mark| u64::from(self.len) * mark.len() as u64)
    }

    /// Bytes of bodies alone, which is what the limits of queues count.
    pub fn body_bytes(&self) -> u64 {
        self.batch.body_bytes(self.record, self.len)
    }

    /// When the message at `offset` expires, given the time to live of its queue.
    pub fn expires_at(&self, offset: u32, queue_ttl_ms: Option<u64>) -> Time {
        let record = &self.batch.records[(self.record + offset) as usize];
        let is_spent = || {
            record.flags.has(RecordFlags::TTL_SPENT)
                || self.annotations.as_ref().is_some_and(|a| a.expiry_spent())
        };
        let own = record.ttl_ms.get().filter(|_| !is_spent());
        let ttl_ms = match (own, queue_ttl_ms) {
            (Some(a), Some(b)) => a.min(b),
            (Some(ms), None) | (None, Some(ms)) => ms,
            (None, None) => return Time::NEVER,
        };
        Time(self.enqueued_at.0.saturating_add(ttl_ms.saturating_mul(1_000_000)))
    }
}

/// Messages of a queue, in memory or in a page.
#[derive(Clone, Debug, PartialEq)]
pub enum Part {
    /// In memory.
    Here(MessageRun),
    /// In a page, which may have to be read.
    Paged(PagedRun),
}

impl Part {
    /// Its annotations, as far as they are in memory.
    fn annotations(&self) -> Option<&Arc<Annotations>> {
        match self {
            Part::Here(run) => run.annotations.as_ref(),
            Part::Paged(run) => Some(&run.over.as_ref()?.moved.as_ref()?.annotations),
        }
    }

    /// The first sequence.
    pub fn first(&self) -> Sequence {
        match self {
            Part::Here(run) => run.first,
            Part::Paged(run) => run.first,
        }
    }

    /// The sequence just past the last.
    pub fn end(&self) -> Sequence {
        match self {
            Part::Here(run) => run.end(),
            Part::Paged(run) => run.end(),
        }
    }

    /// Up to `len` messages from `first` on, as far as they have no gap; `None` if `first` is not among
    /// them.
    pub(crate) fn part(&self, first: Sequence, len: u64) -> Option<Part> {
        match self {
            Part::Here(run) => {
                let is_here = (run.first..run.end()).contains(&first) && len > 0;
                is_here.then(|| Part::Here(run.part(first, len)))
            }
            Part::Paged(run) => run.part(first, len).map(Part::Paged),
        }
    }

    /// How many messages.
    pub fn len(&self) -> u64 {
        match self {
            Part::Here(run) => u64::from(run.len),
            Part::Paged(run) => u64::from(run.left()),
        }
    }

    /// Never: a part has a message.
    pub fn is_empty(&self) -> bool {
        false
    }

    /// When the first of them came into the queue, or a time before, in log time.
    pub(crate) fn enqueued_from(&self) -> Time {
        match self {
            Part::Here(run) => run.enqueued_at,
            Part::Paged(run) => run.enqueued_from(),
        }
    }

    /// Bytes of their bodies.
    pub fn body_bytes(&self) -> u64 {
        match self {
            Part::Here(run) => run.body_bytes(),
            Part::Paged(run) => run.body_bytes(),
        }
    }

    /// The priority of the message at `offset`.
    pub(crate) fn priority(&self, offset: u32, encodings: Option<Encodings>) -> Option<u8> {
        match self {
            Part::Here(run) => run.priority(offset, encodings),
            Part::Paged(run) => run.priority(offset),
        }
    }

    /// How many messages from `offset` on have priorities of the same `level`.
    pub(crate) fn alike_in_priority(
        &self,
        offset: u32,
        encodings: Option<Encodings>,
        level: impl Fn(Option<u8>) -> u8,
    ) -> u32 {
        let first = level(self.priority(offset, encodings));
        match self {
            Part::Here(run) => {
                let alike = |at: &u32| level(run.priority(*at, encodings)) == first;
                (offset..run.len).take_while(alike).count() as u32
            }
            Part::Paged(run) if run.page.priorities.is_uniform() => run.len - offset,
            Part::Paged(run) => {
                let alike = |at: &u32| level(run.priority(*at)) == first;
                (offset..run.len).take_while(alike).count() as u32
            }
        }
    }

    /// Failed deliveries of the message at `offset`.
    pub fn delivery_count(&self, offset: u32) -> u32 {
        match self {
            Part::Here(run) => run.delivery_count,
            Part::Paged(run) => run.delivery_count(offset),
        }
    }

    /// Bytes in memory that a page could take over.
    fn footprint(&self) -> u64 {
        match self {
            Part::Here(run) => run.footprint(),
            Part::Paged(run) => paged_footprint(run),
        }
    }

    /// Its footprint, and about how much disk space its messages take.
    fn sizes(&self) -> (u64, u64) {
        let footprint = self.footprint();
        match self {
            Part::Here(run) => (footprint, run.stored_bytes(footprint)),
            Part::Paged(run) => (footprint, run.stored_bytes()),
        }
    }

    /// Whether its page has all there is to know.
    pub(crate) fn is_paged(&self) -> bool {
        matches!(self, Part::Paged(run) if run.over.is_none())
    }
}

fn paged_len(part: &Part) -> u64 {
    if matches!(part, Part::Paged(_)) { part.len() } else { 0 }
}

/// Messages that have changed since their page was written are to be written to another one day.
fn paged_footprint(run: &PagedRun) -> u64 {
    if run.over.is_some() { RUN_BYTES + u64::from(run.len) } else { 0 }
}

/// The messages of a queue. Costs depend on the number of runs touched; removing from the front costs the
/// same however many messages follow.
#[derive(Clone, Debug, Default)]
pub struct RunMap {
    /// By their first sequence; none reaches into another.
    runs: BTreeMap<Sequence, Part>,
    len: u64,
    /// How many of them are in pages.
    paged_len: u64,
    unpaged_bytes: u64,
    stored_bytes: u64,
    /// Runs below this sequence have been checked for sparse batches.
    swept: Sequence,
}

impl RunMap {
    /// No messages.
    pub(crate) const EMPTY: RunMap = RunMap {
        runs: BTreeMap::new(),
        len: 0,
        paged_len: 0,
        unpaged_bytes: 0,
        stored_bytes: 0,
        swept: 0,
    };

    /// How many messages.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// How many runs.
    pub(crate) fn count(&self) -> usize {
        self.runs.len()
    }

    /// How many messages are in pages.
    pub fn paged_len(&self) -> u64 {
        self.paged_len
    }

    /// About how many bytes are in memory and in no page.
    pub fn unpaged_bytes(&self) -> u64 {
        self.unpaged_bytes
    }

    /// About how much disk space the messages take, or would take.
    pub fn stored_bytes(&self) -> u64 {
        self.stored_bytes
    }

    /// Adds a run that overlaps no other.
    pub fn insert(&mut self, run: MessageRun) {
        debug_assert!(run.len > 0);
        self.insert_part(Part::Here(run));
    }

    /// Adds messages that overlap no others.
    pub(crate) fn insert_part(&mut self, part: Part) {
        let (footprint, stored_bytes) = part.sizes();
        self.stored_bytes += stored_bytes;
        self.put(part, footprint);
    }

    /// The same for messages whose stored bytes are already counted.
    fn put(&mut self, part: Part, footprint: u64) {
        self.len += part.len();
        self.paged_len += paged_len(&part);
        self.unpaged_bytes += footprint;
        let key = part.first();
        debug_assert!(
            self.next_from(key).is_none_or(|next| next >= part.end()),
            "the run from sequence {key} on overlaps another"
        );
        let old = self.runs.insert(key, part);
        assert!(old.is_none(), "sequence {key} is in the queue already");
    }

    fn put_paged(&mut self, run: PagedRun) {
        let footprint = paged_footprint(&run);
        self.put(Part::Paged(run), footprint);
    }

    /// Takes out a run to change it. Its stored bytes stay counted: adding them up again would cost a
    /// pass over its page for each acknowledgement.
    fn take(&mut self, key: Sequence) -> Option<Part> {
        let part = self.runs.remove(&key)?;
        self.len -= part.len();
        self.paged_len -= paged_len(&part);
        self.unpaged_bytes -= part.footprint();
        Some(part)
    }

    /// The key of the first run that ends past `at`: the one that holds it, or the next.
    fn next_from(&self, at: Sequence) -> Option<Sequence> {
        let before = self.runs.range(..=at).next_back().filter(|(_, r)| r.end() > at);
        before.or_else(|| self.runs.range(at..).next()).map(|(key, _)| *key)
    }

    /// The first sequence from `at` on that is here.
    pub fn first_from(&self, at: Sequence) -> Option<Sequence> {
        // A run ends with a message, so that one that ends past `at` has one from `at` on.
        let key = self.next_from(at)?;
        match &self.runs[&key] {
            Part::Here(_) => Some(key.max(at)),
            Part::Paged(run) => run.first_from(key.max(at)),
        }
    }

    /// The messages from `first` on, `len` at the most, as far as they lie in one run. `None` if
    /// `first` is not here.
    pub fn find(&self, first: Sequence, len: u64) -> Option<Part> {
        match self.runs.range(..=first).next_back()?.1 {
            Part::Here(run) => (run.end() > first).then(|| Part::Here(run.part(first, len))),
            Part::Paged(run) => run.part(first, len).map(Part::Paged),
        }
    }

    /// The messages from `first` on, `len` at the most, as far as they lie in one run in memory.
    /// `None` if `first` is not here.
    pub fn slice(&self, first: Sequence, len: u64) -> Option<MessageRun> {
        self.run(first).map(|run| run.part(first, len))
    }

    /// The run in memory that holds `sequence`.
    pub fn run(&self, sequence: Sequence) -> Option<&MessageRun> {
        match self.runs.range(..=sequence).next_back()?.1 {
            Part::Here(run) => Some(run).filter(|run| run.end() > sequence),
            Part::Paged(_) => None,
        }
    }

    /// Every run, in order.
    pub fn iter(&self) -> impl Iterator<Item = &Part> {
        self.runs.values()
    }

    /// Every run that ends past `at`, in order.
    pub fn iter_from(&self, at: Sequence) -> impl Iterator<Item = &Part> {
        let from = self.next_from(at).unwrap_or(Sequence::MAX);
        self.runs.range(from..).map(|(_, part)| part)
    }

    /// No run below this sequence needs paging out. The search begins at the end, so that it skips
    /// a paged backlog.
    pub(crate) fn unpaged_from(&self) -> Sequence {
        let mut left = self.unpaged_bytes;
        let mut runs = self.runs.iter().rev();
        let first = runs.find(|(_, part)| {
            left = left.saturating_sub(part.footprint());
            left == 0
        });
        first.map_or(0, |(first, _)| *first)
    }

    /// Forgets which log entries hold the bodies, because the log is replaced.
    pub(crate) fn detach_from_log(&mut self) {
        for part in self.runs.values_mut() {
            if let Part::Here(run) = part {
                run.logged_at = 0;
            }
        }
    }

    /// Removes the messages in `first..first + len`, and passes them to `gone` in order.
    pub fn remove(&mut self, first: Sequence, len: u64, mut gone: impl FnMut(Part)) {
        let end = first.saturating_add(len);
        let mut at = first;
        while at < end {
            let Some(key) = self.next_from(at).filter(|key| *key < end) else { break };
            at = self.remove_from(key, at, end, &mut gone);
        }
        self.sweep(first);
    }

    /// Removes `from..end` from one run; returns where the next may begin. The rest of the run is not
    /// counted again, because a long run may lose its messages one by one.
    fn remove_from(
        &mut self,
        key: Sequence,
        from: Sequence,
        end: Sequence,
        gone: &mut impl FnMut(Part),
    ) -> Sequence {
        if let Some(Part::Paged(_)) = self.runs.get(&key) {
            return self.remove_paged(key, from, end, gone);
        }
        let Some(Part::Here(run)) = self.runs.get_mut(&key) else { return end };
        let from = from.max(key);
        let next = run.end().min(end);
        let part = run.part(from, next - from);
        let tail = (next < run.end()).then(|| run.part(next, u64::MAX));
        let keeps_front = key < from;
        if keeps_front {
            run.len = (from - key) as u32;
        } else {
            self.runs.remove(&key);
        }
        let pieces = u64::from(keeps_front) + u64::from(tail.is_some());
        if let Some(tail) = tail {
            self.runs.insert(tail.first, Part::Here(tail));
        }
        self.len -= u64::from(part.len);
        // As many runs as there are pieces in the place of one.
        let footprint = part.footprint();
        self.unpaged_bytes = self.unpaged_bytes + RUN_BYTES * pieces - footprint;
        self.stored_bytes -= part.stored_bytes(footprint);
        gone(Part::Here(part));
        next
    }

    fn remove_paged(
        &mut self,
        key: Sequence,
        from: Sequence,
        end: Sequence,
        gone: &mut impl FnMut(Part),
    ) -> Sequence {
        let Some(Part::Paged(mut run)) = self.take(key) else { return end };
        let next = run.end().min(end);
        let left = run.remove(from, end, |part| {
            self.stored_bytes -= part.stored_bytes();
            gone(Part::Paged(part));
        });
        if left > 0 {
            self.put_paged(run);
        }
        next
    }

    /// Forgets the first `runs` runs, whatever is in them; returns whether there are more. For a queue
    /// that is gone: the counts are not kept.
    pub(crate) fn forget_first(&mut self, runs: usize) -> bool {
        for _ in 0..runs {
            self.runs.pop_first();
        }
        !self.runs.is_empty()
    }

    /// Splits the run that reaches over `at`, if any does.
    pub(crate) fn split_at(&mut self, at: Sequence) {
        let reaches_over = self.runs.range(..at).next_back().filter(|(_, part)| part.end() > at);
        let Some(key) = reaches_over.map(|(key, _)| *key) else { return };
        match self.runs.remove(&key) {
            Some(Part::Here(run)) => {
                self.runs.insert(at, Part::Here(run.part(at, u64::MAX)));
                self.runs.insert(key, Part::Here(run.part(key, at - key)));
                self.unpaged_bytes += RUN_BYTES;
            }
            Some(Part::Paged(run)) => {
                self.unpaged_bytes -= paged_footprint(&run);
                self.len -= u64::from(run.left());
                self.paged_len -= u64::from(run.left());
                let (head, tail) = run.split(at);
                let halves = [head, tail].into_iter().flatten();
                halves.for_each(|run| self.put_paged(run));
            }
            None => {}
        }
    }

    /// Counts a failed delivery of the messages in `first..first + len`.
    pub fn count_failed(&mut self, first: Sequence, len: u64) {
        let end = first.saturating_add(len);
        self.split_at(first);
        self.split_at(end);
        let mut keys: Vec<Sequence> = self.runs.range(first..end).map(|(key, _)| *key).collect();
        for key in &keys {
            let key = *key;
            match self.runs.get_mut(&key) {
                Some(Part::Here(run)) => run.delivery_count += 1,
                Some(Part::Paged(_)) => {
                    if let Some(Part::Paged(run)) = self.take(key) {
                        self.count_paged(&run);
                    }
                }
                None => {}
            }
        }
        // Messages may fail one by one, in any order: a run for each of a million takes more memory than
        // the messages. A page's run may have been put back in several pieces.
        keys.push(end);
        for key in keys {
            self.join_at(key);
        }
    }

    /// Replaces the annotations of the messages in `first..first + len`. Those in a page need to be told
    /// when they came, unless they were just moved.
    pub(crate) fn annotate(
        &mut self,
        first: Sequence,
        len: u64,
        annotations: &Arc<Annotations>,
        enqueued_at: Option<Time>,
    ) {
        let end = first.saturating_add(len);
        self.split_at(first);
        self.split_at(end);
        let mut paged = Vec::new();
        for (key, part) in self.runs.range_mut(first..end) {
            match part {
                Part::Here(run) => {
                    let before = run.mark_bytes();
                    run.annotations = Some(Arc::clone(annotations));
                    self.unpaged_bytes = self.unpaged_bytes - before + run.mark_bytes();
                    self.stored_bytes = self.stored_bytes - before + run.mark_bytes();
                }
                Part::Paged(_) => paged.push(*key),
            }
        }
        for key in paged {
            let Some(Part::Paged(run)) = self.take(key) else { continue };
            let enqueued_at = enqueued_at.unwrap_or_else(|| run.enqueued_from());
            let moved = Moved { enqueued_at, annotations: Arc::clone(annotations) };
            // The leader had them in one run, so they have one count.
            let count = run.delivery_count(0);
            self.put_paged(run.moved(key, moved).with_count(count));
        }
    }

    /// Joins the run that begins at `at` to the one before it, if nothing tells them apart.
    fn join_at(&mut self, at: Sequence) {
        let Some((key, before)) = self.runs.range(..at).next_back() else { return };
        let joins = match (before, self.runs.get(&at)) {
            (Part::Here(run), Some(Part::Here(next))) => run.goes_on_in(next),
            (Part::Paged(run), Some(Part::Paged(next))) => run.goes_on_in(next),
            _ => false,
        };
        let key = *key;
        let Some(next) = joins.then(|| self.runs.remove(&at)).flatten() else { return };
        // Not counted anew, because the run may be long.
        match (self.runs.get_mut(&key), next) {
            (Some(Part::Here(run)), Part::Here(next)) => {
                run.len += next.len;
                self.unpaged_bytes -= RUN_BYTES;
            }
            (Some(Part::Paged(run)), Part::Paged(next)) => {
                run.extend(&next);
                self.unpaged_bytes -= if run.over.is_some() { RUN_BYTES } else { 0 };
            }
            _ => unreachable!("runs of two kinds are never joined"),
        }
    }

    /// Puts a run back with one more failed delivery, split where the counts differ.
    fn count_paged(&mut self, run: &PagedRun) {
        for part in run.parts() {
            let mut at = part.first;
            while let Some(rest) = part.part(at, u64::MAX) {
                let count = rest.delivery_count(0);
                let alike = (1..rest.len).take_while(|i| rest.delivery_count(*i) == count).count();
                let Some(alike) = rest.part(at, alike as u64 + 1) else { break };
                at = alike.end();
                self.put_paged(alike.with_count(count + 1));
            }
        }
    }

    /// Refers to a page for the messages that were written to it, as far as they are still here.
    ///
    /// `written` are the runs as they were when the page was written, in order. Changes since then are
    /// kept beside the page.
    pub(crate) fn page_out(&mut self, page: &Arc<Page>, written: &[WrittenRun]) {
        // They may have joined their neighbours in an older page meanwhile. That run must not reach
        // over the new one, or the messages behind it would not be found.
        self.split_at(page.first);
        // Position, how many, and the delivery count if it differs from the page.
        let mut found: Vec<(u32, u32, Option<u32>)> = Vec::new();
        // Messages that were annotated while the page was written.
        let mut annotated = Vec::new();
        for run in written {
            self.remove(run.first, u64::from(run.len), |part| {
                let position = (part.first() - page.first) as u32;
                let len = (part.end() - part.first()) as u32;
                let count = Some(part.delivery_count(0)).filter(|c| *c != run.delivery_count);
                found.push((position, len, count));
                if let Some(own) =
                    part.annotations().filter(|own| Some(*own) != run.annotations.as_ref())
                {
                    annotated.push((part.first(), len, Arc::clone(own), part.enqueued_from()));
                }
            });
        }
        // Messages with another count get a run of their own; the others share one, with a bit for each
        // removed message.
        let groups = found.chunk_by(|a, b| {
            // Transient messages may have been promoted into the gap meanwhile.
            let gap = page.first + u64::from(a.0 + a.1)..page.first + u64::from(b.0);
            a.2.is_none()
                && b.2.is_none()
                && (gap.is_empty() || self.runs.range(gap).next().is_none())
        });
        for group in Vec::from_iter(groups) {
            let ranges: Vec<(u32, u32)> = group.iter().map(|(at, len, _)| (*at, *len)).collect();
            let run = PagedRun::whole(Arc::clone(page), &ranges);
            let run = match group[0].2 {
                Some(count) => run.with_count(count),
                None => run,
            };
            self.insert_part(Part::Paged(run));
        }
        for (first, len, annotations, enqueued_at) in annotated {
            self.annotate(first, len.into(), &annotations, Some(enqueued_at));
        }
    }

    /// Copies the last messages out of large batches, so that a few bytes do not keep a large chunk in
    /// memory.
    ///
    /// Consumers mostly go from front to back. Each removal checks two of the runs that they have left
    /// behind, so its cost stays constant.
    fn sweep(&mut self, reached: Sequence) {
        for _ in 0..2 {
            if self.swept >= reached {
                return;
            }
            let Some((_, part)) = self.runs.range_mut(self.swept..reached).next() else { return };
            let next = part.end();
            if next > reached {
                return;
            }
            if let Part::Here(run) = part
                && is_sparse(run)
            {
                run.batch = Arc::new(run.batch.compacted(run.record, run.len));
                run.record = 0;
            }
            self.swept = next;
        }
    }
}

/// Whether a run keeps a large batch alive of which it uses little.
pub(crate) fn is_sparse(run: &MessageRun) -> bool {
    const CHUNK_MIN_BYTES: usize = 4 * 1024;
    let chunk = run.batch.chunk.len();
    chunk >= CHUNK_MIN_BYTES && run.payload_bytes() * 4 < chunk as u64
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // a failed test may panic
mod tests;
