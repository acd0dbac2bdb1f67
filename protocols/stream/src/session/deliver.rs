//! Chunks and credit.
//!
//! The client's credit counts chunks, and the broker's counts messages. So the broker gets unlimited
//! credit while a subscription has credit and no backlog, and none otherwise. The outbox limit bounds
//! what is on its way meanwhile.

use std::collections::VecDeque;
use std::time::Duration;

use isthmus_amqp10::convert::entry::EntryHead;
use isthmus_amqp10::convert::{Audience, write_head};
use isthmus_contract::{Command, Credit, Delivery};
use isthmus_model::stream::offset_of;
use isthmus_model::{ConsumerId, EncodingId, Encodings, Record};

use super::subscribe::{NO_CREDIT, ShardState, Subscription};
use super::{Commands, Phase, StreamSession};
use crate::codec::{Chunk, Code, Writer, key};

/// A chunk of this size is still in the CPU's cache when its checksum is computed.
const CHUNK_BYTES_MAX: usize = 256 << 10;

/// A chunk has the timestamp of its first message. The others are at most so much younger.
const CHUNK_SPAN_MS: u64 = 10;

/// No chunk is added to an outbox of this size, which leaves room for responses.
const OUTBOX_BYTES_ENOUGH: usize = 2 << 20;

/// How often the committed chunk id of Deliver version 2 is refreshed, at most.
const DESCRIBE_INTERVAL: Duration = Duration::from_secs(1);

fn unix_ms(delivery: &Delivery) -> u64 {
    delivery.appended_at.unwrap_or_default().as_millis()
}

pub(super) fn records_of(delivery: &Delivery) -> &[Record] {
    &delivery.batch.records[delivery.record as usize..][..delivery.len as usize]
}

/// Removes messages from the front of a delivery.
pub(super) fn advance(delivery: &mut Delivery, len: u32) {
    delivery.first += u64::from(len);
    delivery.record += len;
    delivery.len -= len;
}

/// How many messages from the front can share a chunk of `bytes_max`, and about its size.
fn joinable(backlog: &VecDeque<Delivery>, bytes_max: usize) -> (u32, usize) {
    let Some(first) = backlog.front() else { return (0, 0) };
    let (mut count, mut bytes) = (0_u32, 0);
    for delivery in backlog {
        let is_near = unix_ms(delivery) <= unix_ms(first) + CHUNK_SPAN_MS;
        if delivery.first != first.first + u64::from(count) || !is_near {
            break;
        }
        for record in records_of(delivery) {
            bytes += 4 + (record.head.len + record.body.len) as usize;
            count += 1;
            if bytes >= bytes_max {
                return (count, bytes_max);
            }
        }
    }
    (count, bytes)
}

/// Adds up to `max` messages from the front of `delivery` while they fit. Returns how many.
fn add_messages(chunk: &mut Chunk<'_>, delivery: &Delivery, max: u32, encodings: Encodings) -> u32 {
    let batch = &*delivery.batch;
    if batch.encoding == EncodingId::STREAM {
        let added = records_of(delivery).iter().take(max as usize).take_while(|record| {
            let head = EntryHead::read(batch.head(record));
            chunk.add(|out| {
                out.extend_from_slice(head.sections);
                if head.is_whole { &[] } else { batch.body(record) }
            })
        });
        return added.count() as u32;
    }
    let to = Audience { encodings, is_jms: false, is_rabbitmq: true };
    // The chunk has the offsets, so the messages need no annotation for them.
    let delivery = Delivery { appended_at: None, ..delivery.clone() };
    let add = |n: &u32| chunk.add(|out| write_head(out, &to, &delivery, *n).of(&batch.chunk));
    (0..delivery.len.min(max)).take_while(add).count() as u32
}

impl Subscription {
    /// Tells the broker if it should start or stop delivering.
    pub(super) fn update_flow(&mut self, commands: &mut Commands) {
        let is_ready = self.is_active() && self.committed_chunk.is_some();
        let is_flowing = is_ready && self.credit > 0 && self.backlog.is_empty();
        if std::mem::replace(&mut self.is_flowing, is_flowing) != is_flowing {
            let credit = if is_flowing { Credit::Unlimited } else { NO_CREDIT };
            commands.queue.push_back(Command::Credit { consumer: self.consumer, credit });
        }
    }

    /// Keeps a match at the front of the backlog, so that no credit is spent without one.
    fn skip_to_match(&mut self) {
        if let Some(filter) = &self.filter {
            filter.skip_to_match(&mut self.backlog);
        }
    }

    /// Whether it was sent all of a closed shard.
    fn has_finished(&self) -> bool {
        self.shard == ShardState::Ended && self.backlog.is_empty()
    }

    fn can_deliver(&self) -> bool {
        self.credit > 0 && !self.backlog.is_empty()
    }
}

impl StreamSession {
    pub(super) fn credit(&mut self, id: u8, chunks: u16) {
        let code = match self.subscriptions.get_mut(&id) {
            None => Code::SubscriptionIdDoesNotExist,
            Some(subscription) => {
                subscription.credit = subscription.credit.saturating_add(chunks.into());
                self.may_deliver = true;
                if subscription.is_active() {
                    return;
                }
                // As in RabbitMQ, the credit still counts when the consumer is activated.
                Code::PreconditionFailed
            }
        };
        Writer::new(self.outbox.buf(), key::CREDIT | key::RESPONSE).code(code).u8(id);
    }

    pub(super) fn enqueue(&mut self, deliveries: Vec<Delivery>) {
        let mut deliveries = deliveries.into_iter().peekable();
        while let Some(consumer) = deliveries.peek().map(|delivery| delivery.consumer) {
            let run = std::iter::from_fn(|| deliveries.next_if(|next| next.consumer == consumer));
            match self.subscriptions.values_mut().find(|s| s.consumer == consumer) {
                Some(subscription) => {
                    subscription.backlog.extend(run);
                    subscription.skip_to_match();
                }
                None => run.for_each(drop),
            }
        }
        self.may_deliver = true;
    }

    pub(super) fn shard_ended(&mut self, consumer: ConsumerId) {
        if let Some(ended) = self.subscriptions.values_mut().find(|s| s.consumer == consumer) {
            ended.shard = ShardState::Ended;
            self.may_deliver = true;
        }
    }

    /// A consumer whose client can be told that its shard has ended. That ends all subscriptions of
    /// the connection to the shard, so it waits for the slowest.
    fn finished_consumer(&self) -> Option<ConsumerId> {
        let is_reading = |s: &Subscription| {
            s.is_active() && s.shard != ShardState::ClosedBefore && !s.has_finished()
        };
        let all = || self.subscriptions.values();
        let mut finished = all().filter(|s| s.has_finished());
        let last =
            finished.find(|s| !all().any(|other| other.stream == s.stream && is_reading(other)));
        last.map(|subscription| subscription.consumer)
    }

    /// Writes chunks, one of each subscription in turn. Returns whether there were any.
    pub(super) fn deliver(&mut self) -> bool {
        if !self.may_deliver || self.phase != Phase::Running {
            return false;
        }
        let before = self.outbox.len();
        loop {
            let later = self.subscriptions.range(self.first_served..);
            let mut all = later.chain(self.subscriptions.range(..self.first_served));
            let next = all.find(|(_, subscription)| subscription.can_deliver()).map(|(id, _)| *id);
            self.may_deliver = next.is_some();
            let Some(id) = next.filter(|_| self.outbox.len() < OUTBOX_BYTES_ENOUGH) else { break };
            self.send_chunk(id);
            self.first_served = id.wrapping_add(1);
        }
        while let Some(consumer) = self.finished_consumer() {
            self.stream_lost(consumer);
        }
        self.subscriptions.values_mut().for_each(|s| s.update_flow(&mut self.commands));
        self.outbox.len() > before
    }

    fn send_chunk(&mut self, id: u8) {
        let Some(subscription) = self.subscriptions.get_mut(&id) else { return };
        let backlog = &mut subscription.backlog;
        let Some((offset, ms)) = backlog.front().map(|d| (offset_of(d.first), unix_ms(d))) else {
            return;
        };
        let bytes_max = CHUNK_BYTES_MAX.min(self.peer.frame_bytes_max as usize);
        let (len, bytes) = joinable(backlog, bytes_max);
        let mut left = subscription.filter.as_ref().map_or(len, |filter| filter.trim(backlog, len));
        let committed = subscription.committed_chunk.filter(|_| self.peer.takes_committed_chunk);
        let out = self.outbox.buf();
        out.reserve(bytes + 128);
        let mut chunk = Chunk::new(out, id, committed.map(|known| known.max(offset)), bytes_max);
        while left > 0 {
            let delivery = &mut backlog[0];
            let added = add_messages(&mut chunk, delivery, left, self.config.encodings);
            left -= added;
            if added < delivery.len {
                advance(delivery, added);
                break;
            }
            backlog.pop_front();
        }
        let entries = u64::from(chunk.finish(offset, ms));
        subscription.skip_to_match();
        subscription.credit -= 1;
        subscription.consumed += entries;
        subscription.last_offset = Some(offset + entries - 1);
        if committed.is_some() && self.now >= subscription.described_by.1 + DESCRIBE_INTERVAL {
            subscription.describe_stream(&mut self.commands, self.now);
        }
    }
}
