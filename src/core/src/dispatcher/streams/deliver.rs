//! Delivering the messages of a stream, and settling them.

use std::ops::Range;
use std::sync::Arc;

use isthmus_model::stream::offset_of;
use isthmus_model::{
    AttachMode, Delivery, DetachReason, Outcome, QueueId, Sequence, Settlement, Time,
};

use super::reader::BUFFERS_MAX;
use super::{Reader, StreamManager, log_change};
use crate::dispatcher::consumers::Consumer;
use crate::dispatcher::delivery::fits;
use crate::dispatcher::queues::QueueEffect;
use crate::dispatcher::stats::count_delivery;
use crate::stream::{
    Found, Layout, Requester, StreamChange, StreamLedger, StreamRead, StreamReadResult, Target,
    Task,
};
use crate::{Ledger, MessageRun, Part, QueueLedger};

/// The most that one read asks for. Consumers with a small outbox get one chunk at a time.
const READ_BYTES_MAX: u64 = 512 << 10;

/// The most messages of the tail that one read filters.
const SELECTED_MAX: u64 = 8192;

/// Messages that count as one step of a turn's budget when they are delivered.
const MESSAGES_PER_STEP: u32 = 256;

/// A stream in the ledger.
#[derive(Clone, Copy)]
pub(super) struct Held<'l> {
    pub(super) id: QueueId,
    pub(super) queue: &'l QueueLedger,
    pub(super) stream: &'l StreamLedger,
}

impl<'l> Held<'l> {
    /// `None` until its declaration is committed.
    pub(super) fn of(ledger: &'l Ledger, id: QueueId) -> Option<Held<'l>> {
        let queue = ledger.queue(id)?;
        Some(Held { id, queue, stream: queue.stream.as_deref()? })
    }

    /// The runs of the tail that end after `sequence`.
    fn tail(self, sequence: Sequence) -> impl Iterator<Item = &'l MessageRun> {
        self.queue.runs.iter_from(sequence).filter_map(|part| match part {
            Part::Here(run) => Some(run),
            Part::Paged(_) => None,
        })
    }

    /// The position of a target in the tail, or the task that finds it in a segment.
    pub(super) fn seek(self, target: Target) -> Result<Found, Task> {
        let segments = &self.stream.segments;
        let at = segments.partition_point(|s| !target.is_within(s.end, s.last_ms));
        if let Some(segment) = segments.get(at) {
            return Err(Task::Seek { segment: *segment, target });
        }
        let (position, ms) = target.find(self.stream.tail(), self.tail(0));
        Ok(Found::Position(position, ms))
    }

    /// The task that gets a reader the first messages of `range`; `None` if it needs none.
    fn task(self, reader: &Reader, range: Range<Sequence>, room: u64) -> Option<Task> {
        let (from, selection) = (range.start, reader.selection.clone());
        if let Some(segment) = self.stream.segment_of(from) {
            let bytes = room.min(READ_BYTES_MAX);
            return Some(Task::Read { segment: *segment, range, bytes, selection });
        }
        let selection = selection.filter(|selection| !selection.skips_only_chunks)?;
        let runs = self.tail(from).take_while(|run| run.first < from + SELECTED_MAX);
        let runs: Vec<_> = runs.map(|run| run.part(from, SELECTED_MAX)).collect();
        (!runs.is_empty()).then_some(Task::Select { runs, selection })
    }
}

/// Moves a consumer past trimmed messages. Returns how many it has missed; a browser misses none.
fn skip_trimmed(consumer: &mut Consumer, first: Sequence) -> u64 {
    let skipped = consumer.reader.as_mut().map_or(0, |reader| reader.skip_to(first));
    if consumer.mode == AttachMode::Browse { 0 } else { skipped }
}

impl StreamManager<'_> {
    /// Delivers to the consumers of a stream, and enforces its retention.
    pub(crate) fn serve(&mut self, ledger: &Ledger, id: QueueId) {
        self.follow_ledger(ledger, id);
        let Some(held) = Held::of(ledger, id) else {
            // It is served again once its declaration is committed.
            let number = self.turn.proposals.newest_number();
            return drop(
                self.turn
                    .proposals
                    .after(number, QueueEffect::Ready { queue: id, first: 1, len: 0 }),
            );
        };
        if let Some(stream) = self.queues.stream_mut(id) {
            let layout = Layout::of(&stream.options);
            if std::mem::replace(&mut stream.layout, layout) != layout {
                log_change(self.turn, id, StreamChange::Layout(layout));
            }
        }
        if self.queues.get(id).is_some_and(|queue| !queue.is_trash()) {
            self.enforce_retention(ledger, held);
        }
        while let Some(key) = self.queues.get_mut(id).and_then(|queue| queue.turns.pop()) {
            self.consumers[key].has_turn = false;
            while !self.turn.is_budget_spent() && self.step(ledger, held, key) {}
            self.store_progress(id, key);
            if held.stream.control.is_closed
                && !self.turn.is_budget_spent()
                && self.consumers[key]
                    .reader
                    .as_ref()
                    .is_some_and(|r| r.has_finished(held.queue.next))
            {
                self.consumer_manager().cancel_consumer(key, DetachReason::ShardEnded);
            } else if self.turn.is_budget_spent() {
                self.consumer_manager().queue_for_turn(key);
                self.queues.postpone_queue(id);
                break;
            }
        }
        self.consumer_manager().report_credit(id);
    }

    /// Takes note of what was committed, and wakes the consumers that wait for new messages.
    pub(super) fn follow_ledger(&mut self, ledger: &Ledger, id: QueueId) {
        let Some((stream, held)) = self.queues.stream_mut(id).zip(Held::of(ledger, id)) else {
            return;
        };
        let has_grown = stream.next < held.queue.next;
        let trimmed = held.stream.first.sequence - stream.first;
        stream.follow(held.queue, held.stream);
        if trimmed > 0 {
            let mut missed = 0;
            for key in stream.readers.values() {
                missed += skip_trimmed(&mut self.consumers[*key], stream.first);
            }
            (stream.trimmed, stream.missed) = (stream.trimmed + trimmed, stream.missed + missed);
            self.stats.counters.stream_trimmed += trimmed;
            self.stats.counters.stream_missed += missed;
        }
        if !has_grown && !held.stream.control.is_closed {
            return;
        }
        let waiting = stream.waiting.drain(..);
        let keys: Vec<_> =
            waiting.filter_map(|epoch| stream.readers.get(&epoch).copied()).collect();
        for key in keys {
            let consumer = &mut self.consumers[key];
            consumer.has_seen_all = false;
            consumer.reader.iter_mut().for_each(|reader| reader.is_waiting = false);
            self.consumer_manager().queue_for_turn(key);
        }
    }

    /// Delivers one run to a consumer, or skips unwanted messages. Returns false if it has to wait.
    fn step(&mut self, ledger: &Ledger, held: Held<'_>, key: usize) -> bool {
        self.turn.budget.add_steps(1);
        let Some(wanted) = self.wanted(held, key) else { return false };
        let (credit, room) = self.consumer_manager().credit_of(key);
        let (consumer, reads) = self.consumers.with_reads(key);
        let Some(reader) = consumer.reader.as_deref_mut().filter(|_| credit > 0 && room > 0) else {
            return false;
        };
        reader.free_buffers(reads, wanted.start);
        let len = wanted.end - wanted.start;
        // A browser usually leaves when its credit is spent, as each GetRecords of Kinesis does.
        let until = match consumer.mode == AttachMode::Browse && reader.selection.is_none() {
            true => wanted.start + u64::from(credit),
            false => Sequence::MAX,
        };
        let (run, ahead) = if let Some(buffer) = reader.buffer(reads, wanted.start) {
            let run = buffer.runs.get(buffer.runs.partition_point(|r| r.end() <= wanted.start));
            let Some(run) = run.filter(|run| run.first < wanted.end) else {
                reader.pass(buffer.end.min(wanted.end));
                return true;
            };
            (run.part(wanted.start, len), Some(buffer.end))
        } else if reader.is_reading {
            return false;
        } else if let Some(task) = held.task(reader, wanted.start..until, room) {
            self.request(held.id, key, task);
            return false;
        } else {
            let run = held.queue.runs.slice(wanted.start, len);
            (run.expect("a stream's segments and tail have no gaps"), None)
        };
        let reads_ahead = !reader.is_reading
            && !consumer.look
            && reader.buffers.len() < BUFFERS_MAX
            && reads.bytes() < self.turn.options.page_bytes_max / 2;
        let ahead = ahead.filter(|from| reads_ahead && *from < wanted.end.min(until));
        if let Some(task) = ahead.and_then(|from| held.task(reader, from..until, room)) {
            self.request(held.id, key, task);
        }
        self.deliver(ledger, held, key, run, (credit, room));
        true
    }

    /// The sequences that a consumer gets next; `None` if there are none, or they are not known yet.
    fn wanted(&mut self, held: Held<'_>, key: usize) -> Option<Range<Sequence>> {
        let consumer = &mut self.consumers[key];
        let reader = consumer.reader.as_deref_mut()?;
        consumer.has_seen_all = !reader.is_active;
        if !reader.is_active || reader.seeks_ms.is_some() && reader.is_reading {
            return None;
        }
        if let Some(ms) = reader.seeks_ms {
            match held.seek(Target { ms, bytes: 0, sequence: 0, limit: Sequence::MAX }) {
                Ok(found) => self.take_found(held.id, key, found),
                Err(task) => {
                    self.request(held.id, key, task);
                    return None;
                }
            }
        }
        let stream = self.queues.stream_mut(held.id)?;
        let (consumer, reads) = self.consumers.with_reads(key);
        // A stored offset, or a requeued message, may lie before the oldest.
        let missed = skip_trimmed(consumer, stream.first);
        let reader = consumer.reader.as_deref_mut()?;
        stream.missed += missed;
        self.stats.counters.stream_missed += missed;
        let wanted = reader.wanted(stream.next);
        consumer.has_seen_all = wanted.is_empty();
        if !wanted.is_empty() {
            return Some(wanted);
        }
        reader.free_buffers(reads, Sequence::MAX);
        if !std::mem::replace(&mut reader.is_waiting, true) {
            stream.waiting.push(reader.epoch);
        }
        None
    }

    fn request(&mut self, queue: QueueId, key: usize, task: Task) {
        let (consumer, reads) = self.consumers.with_reads(key);
        let Some(reader) = consumer.reader.as_deref_mut() else { return };
        reader.is_reading = true;
        reads.wanted.push(StreamRead { queue, requester: Requester::Consumer(reader.epoch), task });
    }

    /// Takes the result of a read. Its requester may be gone.
    pub(crate) fn take_result(&mut self, ledger: &Ledger, result: StreamReadResult) {
        let StreamReadResult { queue, requester, found } = result;
        match requester {
            Requester::Consumer(epoch) => {
                let key =
                    self.queues.stream_mut(queue).and_then(|s| s.readers.get(&epoch).copied());
                let Some(key) = key else { return };
                self.take_found(queue, key, found);
                self.consumer_manager().queue_for_turn(key);
            }
            Requester::Retention(term) if term == self.turn.term => {
                Held::of(ledger, queue).into_iter().for_each(|held| self.trim(held, &found));
            }
            Requester::Retention(_) => {}
        }
        self.queues.mark_dirty(queue);
    }

    fn take_found(&mut self, id: QueueId, key: usize, found: Found) {
        let first = self.queues.stream_mut(id).map_or(0, |stream| stream.first);
        let (consumer, reads) = self.consumers.with_reads(key);
        let Some(reader) = consumer.reader.as_deref_mut() else { return };
        reader.is_reading = false;
        match found {
            Found::Messages(buffer) => reader.add_buffer(reads, buffer),
            Found::Position(position, _) => {
                (reader.next, reader.seeks_ms) = (position.sequence.max(first), None);
            }
            Found::Nothing => {}
        }
    }

    /// Sends as much of `run` as credit and outbox allow.
    fn deliver(
        &mut self,
        ledger: &Ledger,
        held: Held<'_>,
        key: usize,
        run: MessageRun,
        (credit, room): (u32, u64),
    ) {
        // A chunk may join messages of two terms, but a delivery has one salt.
        let of_salt = held.queue.earlier_salt(run.first).map_or(run.end(), |(end, _)| end);
        let len = (of_salt.min(run.end()) - run.first) as u32;
        let (len, cost) = fits(&run, len.min(credit), room);
        let run = MessageRun { len, ..run };
        self.turn.budget.add_steps((len / MESSAGES_PER_STEP).into());
        self.consumer_manager().spend_credit(key, len, cost);
        let consumer = &mut self.consumers[key];
        let Some(reader) = consumer.reader.as_deref_mut() else { return };
        let (epoch, redelivered, count) = (reader.epoch, run.first < reader.next, u64::from(len));
        reader.pass(run.end());
        if consumer.mode == AttachMode::Consume {
            reader.unsettled.add(run.first, count);
        }
        if consumer.mode != AttachMode::Browse
            && let Some(queue) = self.queues.get_mut(held.id)
        {
            let counters = &mut self.stats.counters;
            counters.delivered += count;
            counters.delivered_bytes += run.body_bytes();
            counters.redelivered += if redelivered { count } else { 0 };
            count_delivery(counters, queue, consumer, count, redelivered);
            self.stats.traffic.count_delivered(self.sessions, held.id, consumer.session, count);
        }
        let delivery = Delivery {
            consumer: consumer.id,
            queue: held.id,
            salt: ledger.salt_of(held.id, run.first),
            first: run.first,
            len,
            epoch,
            deadline: Time::NEVER,
            batch: run.batch,
            record: run.record,
            redelivered,
            delivery_count: 0,
            // Messages of a stream do not expire.
            waited_ms: 0,
            appended_at: Some(self.turn.calendar.to_unix(run.enqueued_at)),
            annotations: run.annotations,
        };
        self.sessions.deliver(consumer.session, delivery, cost);
    }

    /// Returns the credit of settled deliveries. The messages stay in the stream.
    pub(crate) fn settle(&mut self, settlement: &Settlement) {
        let Settlement { queue: id, first, len, epoch, outcome } = *settlement;
        let key = self.queues.stream_mut(id).and_then(|s| s.readers.get(&epoch).copied());
        let Some(key) = key else { return };
        let Some(reader) = self.consumers[key].reader.as_deref_mut() else { return };
        let is_requeued = matches!(
            outcome,
            Outcome::Requeue | Outcome::Nack | Outcome::Fail | Outcome::Modify { .. }
        );
        if is_requeued && reader.name.is_some() {
            let (mut at, end) = (first, first.saturating_add(len.into()));
            while let Some((from, len)) = reader.unsettled.next_from(at).filter(|r| r.0 < end) {
                at = end.min(from + len);
                reader.returned.add(from, at - from);
            }
        }
        let settled = reader.unsettled.cut(first, len.into());
        if let Some(queue) = self.queues.get_mut(id).filter(|_| outcome == Outcome::Accept) {
            queue.counters_mut().acknowledged += settled;
            self.stats.counters.acknowledged += settled;
        }
        self.consumer_manager().refund_to(key, settled as u32);
        self.store_progress(id, key);
    }

    /// Stores the offset of a named consumer: never beyond a message that it has not settled.
    fn store_progress(&mut self, id: QueueId, key: usize) {
        if let Some(reader) = self.consumers[key].reader.as_deref()
            && let Some(name) = reader.name.as_ref().map(Arc::clone)
            && reader.is_active
            && reader.seeks_ms.is_none()
            && let Some(stream) = self.queues.stream_mut(id)
        {
            stream.set_offset(self.turn, id, &name, Some(offset_of(reader.progress())));
        }
    }
}
