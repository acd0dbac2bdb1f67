//! Streams in the ledger: their facts, their segments, and catching up by offset.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_model::stream::offset_of;
use isthmus_model::timeline::Timeline;
use isthmus_model::{IdSalt, QueueId, Sequence, Time};

use super::{Ledger, QueueLedger};
use crate::stream::{Segment, StreamChange, StreamLedger, set_name};
use crate::{Fact, MessageRun};

/// For each stream, the sequence at which a node's segments end.
pub type StoredEnds = BTreeMap<QueueId, Sequence>;

/// Entries of earlier formats begin no timeline when they are replayed.
const FIRST_FORMAT_WITH_TIMELINES: u32 = 5;

impl QueueLedger {
    /// Notes messages that are appended, if this is a stream. Within an entry they may be out of
    /// order: a dead letter is logged before the batch that has caused it.
    pub(super) fn note_appended(&mut self, run: &MessageRun, timeline: Timeline) {
        let Some(stream) = &mut self.stream else { return };
        stream.timelines.advance(timeline, offset_of(stream.first.sequence), offset_of(self.next));
        stream.bytes += run.payload_bytes();
        stream.last_batch = stream.last_batch.max(run.first);
        stream.last_ms = run.enqueued_at.as_millis();
        if stream.first.sequence == run.first {
            stream.first_ms = stream.last_ms;
        }
    }

    /// Splits off the first messages of `run` if they have a [`StreamChange::Times`].
    #[inline]
    pub(super) fn take_backdated(&mut self, run: &mut MessageRun) -> Option<MessageRun> {
        let stream = self.stream.as_mut()?;
        let (len, ms) = stream.times.remove(&run.first)?;
        // Seeks need timestamps in order.
        let enqueued_at = Time::from_millis(ms.max(stream.last_ms)).min(run.enqueued_at);
        let part = MessageRun { len: len.min(run.len), enqueued_at, ..run.clone() };
        run.first += u64::from(part.len);
        (run.record, run.len) = (run.record + part.len, run.len - part.len);
        Some(part)
    }

    pub(super) fn change_stream(&mut self, change: &StreamChange) {
        let Some(stream) = &mut self.stream else { return };
        match change {
            StreamChange::Trim { first, first_ms } => {
                (stream.first, stream.first_ms) = (*first, *first_ms);
                let gone = stream.segments.partition_point(|segment| segment.end <= *first);
                if gone > 0 {
                    Arc::make_mut(&mut stream.segments).drain(..gone);
                }
                self.runs.remove(0, first.sequence, drop);
            }
            StreamChange::Offset(name, next) => set_name(&mut stream.offsets, name, *next),
            StreamChange::Publisher(name, id) => set_name(&mut stream.publishers, name, *id),
            StreamChange::Times(first, runs) => {
                let mut sequence = *first;
                for run in runs {
                    stream.times.insert(sequence, *run);
                    sequence = sequence.saturating_add(run.0.into());
                }
            }
            StreamChange::Layout(layout) => stream.layout = *layout,
            StreamChange::Control(control) => stream.control = *control,
            StreamChange::Timelines(timelines) => stream.timelines.clone_from(timelines),
            StreamChange::End { bytes, last_batch, last_ms } => {
                (stream.bytes, stream.last_batch, stream.last_ms) = (*bytes, *last_batch, *last_ms);
            }
            StreamChange::Segment(segment) => {
                Arc::make_mut(&mut stream.segments).push_back(*segment);
            }
        }
    }

    /// How many of its messages are in pages or segments.
    pub fn paged_len(&self) -> u64 {
        let stored = |stream: &StreamLedger| stream.tail().sequence - stream.first.sequence;
        self.stream.as_deref().map_or(self.runs.paged_len(), stored)
    }

    /// Its segments; none unless it is a stream.
    pub fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.stream.iter().flat_map(|stream| stream.segments.iter())
    }

    /// What a checkpoint has of a stream beside its tail.
    pub(super) fn stream_facts(&self, queue: QueueId) -> impl Iterator<Item = Fact> + '_ {
        let changes = self.stream.iter().flat_map(move |stream| {
            let StreamLedger { first, first_ms, bytes, last_batch, last_ms, layout, .. } = **stream;
            let state = [
                StreamChange::Trim { first, first_ms },
                StreamChange::End { bytes, last_batch, last_ms },
                StreamChange::Layout(layout),
                StreamChange::Control(stream.control),
                StreamChange::Timelines(stream.timelines.clone()),
            ];
            let (offsets, publishers) = (stream.offsets.iter(), stream.publishers.iter());
            state
                .into_iter()
                .chain(stream.segments.iter().copied().map(StreamChange::Segment))
                .chain(offsets.map(|(name, n)| StreamChange::Offset(Arc::clone(name), Some(*n))))
                .chain(
                    publishers.map(|(name, n)| StreamChange::Publisher(Arc::clone(name), Some(*n))),
                )
        });
        changes.map(move |change| Fact::Stream { queue, change: Box::new(change) })
    }
}

impl Ledger {
    /// The timeline of messages that are appended now. Logs before format 5 have only one.
    #[inline]
    pub(crate) fn timeline(&self) -> Timeline {
        if self.format() < FIRST_FORMAT_WITH_TIMELINES || self.salt == IdSalt::NONE {
            return Timeline::LEGACY;
        }
        Timeline { term: self.term as u32, salt: self.salt.0 as u32 }
    }

    /// The streams, in no order.
    fn streams(&self) -> impl Iterator<Item = (QueueId, &StreamLedger)> {
        self.queues.iter().filter_map(|(id, queue)| Some((id, queue.stream.as_deref()?)))
    }

    /// Refers to a durable segment, in place of the segments and the part of the tail that it was
    /// written from.
    pub fn add_segment(&mut self, id: QueueId, segment: Segment) {
        self.change(id, |queue| {
            let stream = queue.stream.as_mut().filter(|stream| stream.first < segment.end);
            let Some(stream) = stream else { return };
            let segments = Arc::make_mut(&mut stream.segments);
            let from = segments.partition_point(|other| other.end <= segment.first);
            let to = segments.partition_point(|other| other.end <= segment.end);
            segments.drain(from..to);
            segments.insert(from, segment);
            queue.runs.remove(0, segment.end.sequence, drop);
        });
    }

    /// Where the segments of each stream end, for the sender of a snapshot.
    pub fn stored_ends(&self) -> StoredEnds {
        let end =
            |(id, stream): (_, &StreamLedger)| Some((id, stream.segments.back()?.end.sequence));
        self.streams().filter_map(end).collect()
    }

    /// Leaves out the segments whose messages the receiver of a snapshot has. Committed messages
    /// are the same on all nodes, however each has stored them.
    pub fn omit_stored(&mut self, ends: &StoredEnds) {
        for (id, end) in ends {
            self.change(*id, |queue| {
                let Some(stream) = &mut queue.stream else { return };
                Arc::make_mut(&mut stream.segments).retain(|segment| segment.end.sequence > *end);
            });
        }
    }

    /// Puts the receiver's `own` segments in front of those of a snapshot that is not older.
    pub fn restore_stored(&mut self, own: &Ledger) {
        for (id, own) in own.streams() {
            self.change(id, |queue| {
                let end = own.segments.back().map(|segment| segment.end);
                let Some((sent, end)) = queue.stream.as_mut().zip(end) else { return };
                let kept = own.segments.iter().filter(|segment| segment.end > sent.first).copied();
                let later = sent.segments.iter().filter(|segment| segment.end > end);
                let later = later.map(|later| Segment { first: later.first.max(end), ..*later });
                sent.segments = Arc::new(kept.chain(later).collect());
                queue.runs.remove(0, end.sequence, drop);
            });
        }
    }

    /// Checks that segments and tail hold every message of each stream.
    ///
    /// # Errors
    /// The first gap.
    pub fn check_streams(&self) -> Result<(), String> {
        let gaps = self.queues.iter().filter_map(|(id, queue)| {
            let stream = queue.stream.as_deref()?;
            let segments = queue.segments().map(|s| (s.first.sequence, s.end.sequence));
            let tail = queue.runs.iter().map(|part| (part.first(), part.end()));
            let mut at = stream.first.sequence;
            for (first, end) in segments.chain(tail).chain([(queue.next, queue.next)]) {
                if first > at {
                    return Some((id, at));
                }
                at = end;
            }
            None
        });
        gaps.min().map_or(Ok(()), |(id, at)| Err(format!("stream {id} lacks message {at}")))
    }
}
