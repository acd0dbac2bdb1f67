//! The records of one response or event, and how they are written.

use isthmus_aws_mapping::sequence::Series;
use isthmus_broker::Message;
use isthmus_model::shards::shard_id;
use isthmus_model::stream::{Offset, StreamDescription, offset_of};
use isthmus_model::timeline::StreamHistory;
use isthmus_model::{EncodingId, Time};

use super::KEY_CHARS_MAX;
use super::numbers::Numbers;
use super::shard::ShardReader;
use crate::common::answer::Answer;
use crate::common::budget::Reservation;
use crate::common::protocol::Names;
use crate::kinesis::shards::write_children;

/// About what a record has in a response beside its data and its key.
pub(super) const RECORD_OVERHEAD_BYTES: usize = 160;

/// Consecutive records of a shard, and where the reader is after them.
pub(super) struct Page {
    pub(super) messages: Vec<Message>,
    /// Of their data and keys.
    pub(super) bytes: usize,
    pub(super) room: Option<Reservation>,
    pub(super) next: Offset,
    /// 0 only if it reaches the newest record.
    pub(super) ms_behind: u64,
    /// Whether it reaches the end of a closed shard.
    pub(super) is_last: bool,
}

/// What a record counts towards limits and statistics.
#[inline]
pub(super) fn size_of_record(message: &Message) -> usize {
    let (_, record) = message.record();
    record.body.len as usize + record.routing_key.len as usize
}

fn arrival_ms(message: &Message) -> u64 {
    message.delivery().appended_at.map_or(0, Time::as_millis)
}

/// The partition key of a message of any protocol: its routing key, cut to Kinesis's limit. Consumers
/// expect a key unless the producer could omit it, so `fallback` replaces an empty one.
#[inline]
fn partition_key<'m>(message: &'m Message, fallback: &'m str) -> Option<&'m str> {
    let moved = message.delivery().annotations.as_ref().and_then(|a| a.routing_key.as_deref());
    match moved.unwrap_or_else(|| message.routing_key()) {
        "" => (message.record().0.encoding != EncodingId::KINESIS).then_some(fallback),
        key if key.len() <= KEY_CHARS_MAX => Some(key),
        key => Some(key.char_indices().nth(KEY_CHARS_MAX).map_or(key, |(end, _)| &key[..end])),
    }
}

impl Page {
    pub(super) fn empty(next: Offset) -> Page {
        let (messages, room) = (Vec::new(), None);
        Page { messages, bytes: 0, room, next, ms_behind: 0, is_last: false }
    }

    #[inline]
    pub(super) fn push(&mut self, message: Message, size: usize) {
        self.next = offset_of(message.delivery().first) + 1;
        self.bytes += size;
        self.messages.push(message);
    }

    /// Sets the lag, and whether the shard ends here.
    pub(super) fn compare_with(&mut self, held: &StreamDescription, now_ms: u64) {
        self.is_last = held.end.is_some_and(|end| self.next >= end);
        if self.next < held.next {
            let read_ms = self.messages.last().map_or(now_ms, arrival_ms);
            self.ms_behind = now_ms.saturating_sub(read_ms).max(1);
        }
    }

    /// An answer with the members `Records`, `MillisBehindLatest` and `ChildShards`.
    pub(super) fn into_answer(self, reader: &ShardReader<'_>, history: &StreamHistory) -> Answer {
        let (stream, shard) = (&reader.named.stream, reader.shard.number);
        let overhead = (self.messages.len() + 2) * RECORD_OVERHEAD_BYTES;
        let mut answer = reader.call.answer(self.bytes * 4 / 3 + overhead);
        let first = self.messages.first().map_or(0, |first| offset_of(first.delivery().first));
        let series = |offset| Series::new(shard, history.held.id, history.timelines.of(offset));
        let (mut numbers, fallback) = (Numbers::new(series(first), first), shard_id(shard));
        let is_encrypted = reader.call.encrypts(stream.requests_encryption());
        answer.objects(Names::of("Records"), &self.messages, |out, message| {
            let offset = offset_of(message.delivery().first);
            out.plain("SequenceNumber", numbers.of(series(offset), offset));
            out.timestamp("ApproximateArrivalTimestamp", arrival_ms(message));
            out.blob("Data", message.body());
            if let Some(key) = partition_key(message, &fallback) {
                out.text("PartitionKey", key);
            }
            if is_encrypted {
                out.plain("EncryptionType", b"KMS");
            }
        });
        answer.number("MillisBehindLatest", self.ms_behind as i64);
        if self.is_last {
            write_children(&mut answer, &stream.routes.map, shard);
        }
        self.room.into_iter().for_each(|room| answer.hold(room));
        answer
    }
}
