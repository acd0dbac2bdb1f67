//! The status of a stream, for operators and clients.

use std::sync::Arc;

use isthmus_model::stream::{Offset, StreamDescription, offset_of};
use isthmus_model::timeline::{StreamHistory, Timelines};
use isthmus_model::{QueueId, Sequence, Time};

use super::deliver::Held;
use super::{Reader, Stream};
use crate::Ledger;
use crate::dispatcher::Dispatcher;
use crate::stream::Names;

/// A stream, for operators. Making one costs the same however many names it has.
#[derive(Clone, Debug)]
pub struct StreamStatus {
    /// What it holds.
    pub description: StreamDescription,
    /// The offset that is read next under each name.
    pub offsets: Names,
    /// The highest publishing id of each named publisher.
    pub publisher_ids: Names,
    /// Open publishers of the stream protocol.
    pub publishers: u32,
    /// Messages that retention has removed, since the term began.
    pub trimmed: u64,
    /// Messages that were removed before a consumer got them, counted for each consumer, since the
    /// term began.
    pub missed: u64,
}

/// Where a consumer of a stream is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReaderStatus {
    /// The offset that it gets next.
    pub next: Offset,
    /// Messages in the stream from there on, whether it wants them or not.
    pub lag: u64,
    /// The name under which the broker stores its progress.
    pub name: Option<Arc<str>>,
    /// False while it stands by for another consumer of that name.
    pub is_active: bool,
}

impl Stream {
    /// `assigned` is the next sequence, counting messages that are not committed yet.
    pub(super) fn describe(
        &self,
        ledger: &Ledger,
        id: QueueId,
        assigned: Sequence,
    ) -> StreamDescription {
        let held = Held::of(ledger, id);
        let (first, next) = held.map_or((1, 1), |h| (h.stream.first.sequence, h.queue.next));
        let stream = held.map(|held| held.stream);
        let unix_ms = |ms| ledger.calendar().to_unix(Time::from_millis(ms)).as_millis();
        StreamDescription {
            id,
            first: offset_of(first),
            last_batch: offset_of(stream.map_or(first, |s| s.last_batch.max(first))),
            next: offset_of(next),
            end: self.control.is_closed.then(|| offset_of(assigned)),
            bytes: stream.map_or(0, |stream| stream.bytes - stream.first.bytes),
            times_ms: stream
                .filter(|_| first < next)
                .map(|s| (unix_ms(s.first_ms), unix_ms(s.last_ms))),
            segments: stream.map_or(0, |stream| stream.segments.len() as u64),
            options: self.options,
        }
    }

    /// As [`Stream::describe`], with its timelines.
    pub(super) fn history(
        &self,
        ledger: &Ledger,
        id: QueueId,
        assigned: Sequence,
    ) -> StreamHistory {
        let (held, current) = (self.describe(ledger, id, assigned), ledger.timeline());
        let stored = Held::of(ledger, id).map(|held| held.stream.timelines.clone());
        let mut timelines = stored.unwrap_or_else(|| Timelines::new(current));
        timelines.advance(current, held.first, held.next);
        StreamHistory { held, timelines }
    }

    /// Where one of its consumers is. One that stands by is at the stored offset.
    pub(crate) fn status_of(&self, reader: &Reader) -> ReaderStatus {
        let stored = reader.name.as_ref().and_then(|name| self.offsets.get(name).copied());
        let next = stored.filter(|_| !reader.is_active).unwrap_or(offset_of(reader.next));
        let next = next.clamp(offset_of(self.first), offset_of(self.next));
        let (name, is_active) = (reader.name.clone(), reader.is_active);
        ReaderStatus { next, lag: offset_of(self.next) - next, name, is_active }
    }
}

impl Dispatcher {
    /// The status of a stream; `None` if this queue is none.
    pub fn stream_status(&self, ledger: &Ledger, id: QueueId) -> Option<StreamStatus> {
        let queue = self.queues.get(id)?;
        let stream = queue.stream()?;
        Some(StreamStatus {
            description: stream.describe(ledger, id, queue.next),
            offsets: stream.offsets.clone(),
            publisher_ids: stream.publishers.clone(),
            publishers: stream.open_publishers,
            trimmed: stream.trimmed,
            missed: stream.missed,
        })
    }
}
