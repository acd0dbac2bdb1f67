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
use isthmus_model::{EncodingId, Encodings, Record};

use super::subscribe::{NO_CREDIT, Subscription};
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

fn records_of(delivery: &Delivery) -> &[Record] {
    &delivery.batch.records[delivery.record as usize..][..delivery.len as usize]
}

/// How many deliveries from the front can share a chunk of `bytes_max`, and about its size.
fn joinable(backlog: &VecDeque<Delivery>, bytes_max: usize) -> (usize, usize) {
    let Some(first) = backlog.front() else { return (0, 0) };
    let (mut count, mut bytes, mut next) = (0, 0, first.first);
    for delivery in backlog {
        let is_near = unix_ms(delivery) <= unix_ms(first) + CHUNK_SPAN_MS;
        if delivery.first != next || !is_near {
            break;
        }
        for record in records_of(delivery) {
            bytes += 4 + (record.head.len + record.body.len) as usize;
            if bytes >= bytes_max {
                return (count + 1, bytes_max);
            }
        }
        (count, next) = (count + 1, next + u64::from(delivery.len));
    }
    (count, bytes)
}

/// Adds messages from the front of `delivery` while they fit. Returns how many.
fn add_messages(chunk: &mut Chunk<'_>, delivery: &Delivery, encodings: Encodings) -> u32 {
    let batch = &*delivery.batch;
    if batch.encoding == EncodingId::STREAM {
        let added = records_of(delivery).iter().take_while(|record| {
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
    (0..delivery.len).take_while(add).count() as u32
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
                Some(subscription) => subscription.backlog.extend(run),
                None => run.for_each(drop),
            }
        }
        self.may_deliver = true;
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
        let (deliveries, bytes) = joinable(backlog, bytes_max);
        let committed = subscription.committed_chunk.filter(|_| self.peer.takes_committed_chunk);
        let out = self.outbox.buf();
        out.reserve(bytes + 128);
        let mut chunk = Chunk::new(out, id, committed.map(|known| known.max(offset)), bytes_max);
        for _ in 0..deliveries {
            let delivery = &mut backlog[0];
            let added = add_messages(&mut chunk, delivery, self.config.encodings);
            if added < delivery.len {
                delivery.first += u64::from(added);
                delivery.record += added;
                delivery.len -= added;
                break;
            }
            backlog.pop_front();
        }
        let entries = u64::from(chunk.finish(offset, ms));
        subscription.credit -= 1;
        subscription.consumed += entries;
        subscription.last_offset = Some(offset + entries - 1);
        if committed.is_some() && self.now >= subscription.described_by.1 + DESCRIBE_INTERVAL {
            subscription.describe_stream(&mut self.commands, self.now);
        }
    }
}
