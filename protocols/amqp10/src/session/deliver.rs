//! Transfers to the client, within link credit (2.6.7) and the channel's window (2.5.6).

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use isthmus_contract::jms::Destination;
use isthmus_contract::{Command, Credit, Delivery, Outbox, Session};
use isthmus_model::shards::SHARD_ENDED;
use isthmus_model::{AttachMode, DiscardReason, Outcome, Span};

use super::channel::Channel;
use super::settle::RELEASE;
use super::source::Unsubscribe;
use super::streams::StreamLink;
use super::{Amqp10Session, LinkId, Place};
use crate::codec::Flow;
use crate::codec::frame::{TransferHead, set_size};
use crate::convert::{Audience, Heads};
use crate::fault::{DETACH_FORCED, Fault, MESSAGE_TOO_LARGE};

/// How far a request to drain has come.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Drain {
    No,
    /// The queue has not answered yet.
    Asked,
    /// The queue has sent all that it will, and has so many messages left.
    Done(u32),
}

/// A link on which the client receives.
pub(super) struct Consumer {
    pub(super) place: Place,
    pub(super) audience: Audience,
    /// The queue that a JMS client has named as its source.
    pub(super) jms_queue: Option<Box<Destination>>,
    /// Whether transfers are sent settled.
    is_settled: bool,
    /// How it takes messages from its queue.
    pub(super) mode: AttachMode,
    pub(super) default_outcome: Outcome,
    /// Whether ActiveMQ's rules apply to the messages that it gives up on.
    pub(super) has_jms_dead_letters: bool,
    /// For the answer to its `attach`, if it reads a stream.
    pub(super) stream: Option<Box<StreamLink>>,
    message_bytes_max: u64,
    delivery_count: u32,
    credit: u32,
    drain: Drain,
    /// Messages from the queue that were sent or given back.
    handled: u64,
    /// The credit that the queue was given last.
    granted: Credit,
    /// Messages from the queue that could not be sent yet.
    pub(super) waiting: VecDeque<Delivery>,
    /// Whether it is in [`Channel::stalled`].
    is_stalled: bool,
    /// Whether its shard has no further messages.
    has_ended: bool,
    /// The dynamic node that ends with it.
    pub(super) temporary: Option<Destination>,
    /// The queue of a subscription that ends with it.
    pub(super) own_queue: Option<Arc<str>>,
    pub(super) unsubscribe: Option<Box<Unsubscribe>>,
    /// If it receives management responses and has no queue: the name of its link pair.
    pub(super) responds_to: Option<Box<str>>,
}

/// What is left to send of a message that needs several frames.
pub(super) struct Remainder {
    pub(super) link: LinkId,
    transfer: TransferHead,
    parts: [Bytes; 2],
}

impl Channel {
    /// Sends as much of the remainder as the window allows.
    fn send_remainder(&mut self, outbox: &mut Outbox, frame_bytes_max: usize) {
        while self.window > 0
            && let Some(Remainder { transfer, parts, .. }) = &mut self.remainder
        {
            let left = parts[0].len() + parts[1].len();
            let mut room = left.min(frame_bytes_max - TransferHead::BYTES);
            let more = room < left;
            transfer.write(outbox.buf(), room, more);
            for part in parts {
                let len = room.min(part.len());
                outbox.push_slice(part, Span::new(0, len));
                part.advance(len);
                room -= len;
            }
            self.count_frame();
            if !more {
                self.remainder = None;
            }
        }
    }
}

impl Consumer {
    pub(super) fn new(
        place: Place,
        audience: Audience,
        is_settled: bool,
        message_bytes_max: Option<u64>,
    ) -> Consumer {
        Consumer {
            place,
            audience,
            jms_queue: None,
            is_settled,
            mode: AttachMode::Browse,
            default_outcome: RELEASE,
            has_jms_dead_letters: false,
            stream: None,
            message_bytes_max: message_bytes_max.filter(|max| *max > 0).unwrap_or(u64::MAX),
            delivery_count: 0,
            credit: 0,
            drain: Drain::No,
            handled: 0,
            granted: Credit::UpTo { total: 0, drain: false },
            waiting: VecDeque::new(),
            is_stalled: false,
            has_ended: false,
            temporary: None,
            own_queue: None,
            unsubscribe: None,
            responds_to: None,
        }
    }

    /// Sends messages from the front of `delivery` and removes them from it.
    fn send(
        &mut self,
        delivery: &mut Delivery,
        channel: &mut Channel,
        outbox: &mut Outbox,
        frame_bytes_max: usize,
    ) -> Result<(), Fault> {
        let batch = &*delivery.batch;

        let mut transfer = TransferHead {
            channel: self.place.channel,
            handle: self.place.handle,
            delivery_id: channel.unsettled.next_id(),
            settled: self.is_settled,
        };
        let (mut sent, mut result, mut heads) = (0, Ok(()), Heads::default());
        while sent < delivery.len.min(self.credit) && channel.window > 0 {
            let out = outbox.buf();
            let start = out.len();
            transfer.write(out, 0, false);
            let body = heads.write(out, &self.audience, self.jms_queue.as_deref(), delivery, sent);
            let size = out.len() - start + body.len as usize;
            let (len, max) = ((size - TransferHead::BYTES) as u64, self.message_bytes_max);
            if len > max {
                out.truncate(start);
                let text = format!("the next message has {len} bytes; max-message-size is {max}");
                result = Err(Fault::new(MESSAGE_TOO_LARGE, text));
                break;
            }
            if size <= frame_bytes_max {
                set_size(&mut out[start..], size);
                outbox.push_slice(&batch.chunk, body);
                channel.count_frame();
            } else {
                let head = out.split_off(start + TransferHead::BYTES);
                out.truncate(start);
                let parts = [head.into(), batch.chunk.slice_ref(body.of(&batch.chunk))];
                channel.remainder = Some(Remainder { link: self.place.id, transfer, parts });
                channel.send_remainder(outbox, frame_bytes_max);
            }
            transfer.delivery_id = transfer.delivery_id.wrapping_add(1);
            sent += 1;
        }
        channel.unsettled.add(delivery, sent, self.mode == AttachMode::Consume);
        self.credit -= sent;
        self.delivery_count = self.delivery_count.wrapping_add(sent);
        self.handled += u64::from(sent);
        delivery.first += u64::from(sent);
        delivery.record += sent;
        delivery.len -= sent;
        result
    }

    /// The command that tells the queue of changed credit. A stalled link gets no more messages, so
    /// that a client which never opens its window does not make them pile up here.
    fn credit_change(&mut self) -> Option<Command> {
        let credit = match self.is_stalled {
            true => Credit::UpTo { total: self.handled, drain: false },
            false => Credit::UpTo {
                total: self.handled + u64::from(self.credit),
                drain: self.drain == Drain::Asked,
            },
        };
        let has_changed = std::mem::replace(&mut self.granted, credit) != credit;
        (has_changed && self.responds_to.is_none())
            .then_some(Command::Credit { consumer: self.place.id, credit })
    }

    fn flow(&self) -> Flow {
        Flow {
            handle: Some(self.place.handle),
            delivery_count: Some(self.delivery_count),
            link_credit: Some(self.credit),
            ..Flow::default()
        }
    }
}

impl Amqp10Session {
    pub(super) fn deliver(&mut self, delivery: Delivery) {
        let id = delivery.consumer;
        if let Some(consumer) = self.consumers.get_mut(&id) {
            consumer.waiting.push_back(delivery);
            self.serve(id);
        } else if let Some(&mode) = self.leaving.get(&id) {
            self.drop_unsent(mode, &delivery);
        }
    }

    /// Disposes of messages whose link has ended before they were sent.
    pub(super) fn drop_unsent(&mut self, mode: AttachMode, delivery: &Delivery) {
        match mode {
            AttachMode::Consume => self.release(delivery),
            AttachMode::ConsumeSettled => {
                let (reason, count) = (DiscardReason::ConsumerClosed, delivery.len);
                self.commands.push_back(Command::Discarded { reason, count });
            }
            AttachMode::Browse => {}
        }
    }

    /// Detaches the link of a shard that has ended, once its last messages are sent.
    pub(super) fn end_after_transfers(&mut self, id: LinkId) {
        if let Some(consumer) = self.consumers.get_mut(&id) {
            consumer.has_ended = true;
        }
        self.serve(id);
    }

    /// Sends what a consumer has waiting, completes its drain, and updates its credit at the queue.
    fn serve(&mut self, id: LinkId) {
        if self.is_closed() {
            return;
        }
        let Some(consumer) = self.consumers.get_mut(&id) else { return };
        let (place, frame_bytes_max) = (consumer.place, self.peer.frame_bytes_max);
        let Some(channel) = self.channels.get_mut(&place.channel) else { return };
        channel.send_remainder(&mut self.outbox, frame_bytes_max);
        while consumer.credit > 0
            && channel.window > 0
            && let Some(mut delivery) = consumer.waiting.pop_front()
        {
            let result = consumer.send(&mut delivery, channel, &mut self.outbox, frame_bytes_max);
            if delivery.len > 0 {
                consumer.waiting.push_front(delivery);
            }
            if let Err(fault) = result {
                return self.fail_link(place, &fault);
            }
        }
        // The client has taken credit back while messages were on their way: others may have them.
        // A stream would not deliver them again, so those wait for more credit.
        let mut surplus = VecDeque::new();
        if consumer.credit == 0
            && consumer.mode == AttachMode::Consume
            && consumer.waiting.front().is_some_and(|next| next.appended_at.is_none())
        {
            surplus = std::mem::take(&mut consumer.waiting);
            consumer.handled += surplus.iter().map(|delivery| u64::from(delivery.len)).sum::<u64>();
        }
        let has_more = (consumer.credit > 0 && !consumer.waiting.is_empty())
            || channel.remainder.as_ref().is_some_and(|remainder| remainder.link == id);
        if consumer.has_ended && !has_more && consumer.waiting.is_empty() {
            return self.fail_link(place, &Fault::new(DETACH_FORCED, SHARD_ENDED));
        }
        if has_more && !std::mem::replace(&mut consumer.is_stalled, true) {
            channel.stalled.push_back(id);
        }
        let mut drained = None;
        if let (Drain::Done(ready), false) = (consumer.drain, has_more) {
            consumer.delivery_count = consumer.delivery_count.wrapping_add(consumer.credit);
            (consumer.credit, consumer.drain) = (0, Drain::No);
            drained = Some(Flow { drain: true, available: Some(ready), ..consumer.flow() });
        }
        self.commands.extend(consumer.credit_change());
        surplus.iter().for_each(|delivery| self.release(delivery));
        if let Some(flow) = drained {
            self.send_flow(place.channel, flow);
        }
    }

    /// Serves the consumers that wait for a channel's window, in turn. One whose last frame has just
    /// filled the window waits no longer, so all are looked at.
    pub(super) fn resume_stalled(&mut self, number: u16) {
        let Some(channel) = self.channels.get_mut(&number) else { return };
        let mut stalled = std::mem::take(&mut channel.stalled);
        stalled.rotate_left(stalled.len().min(1));
        for id in stalled {
            if let Some(consumer) = self.consumers.get_mut(&id) {
                consumer.is_stalled = false;
            }
            self.serve(id);
        }
    }

    pub(super) fn consumer_flow(&mut self, id: LinkId, flow: &Flow) {
        let Some(consumer) = self.consumers.get_mut(&id) else { return };
        consumer.credit = flow.credit_left(consumer.delivery_count).unwrap_or(consumer.credit);
        consumer.drain = match flow.drain {
            false => Drain::No,
            true if consumer.responds_to.is_some() => Drain::Done(0),
            true => Drain::Asked,
        };
        // The end of a drain is an answer to `echo` too.
        if flow.echo && !flow.drain {
            let (channel, state) = (consumer.place.channel, consumer.flow());
            self.send_flow(channel, state);
        }
        self.serve(id);
    }

    /// The queue has used up or given up the credit of a drain.
    pub(super) fn drained(&mut self, id: LinkId, ready: u64) {
        if let Some(consumer) = self.consumers.get_mut(&id).filter(|c| c.drain == Drain::Asked) {
            consumer.drain = Drain::Done(u32::try_from(ready).unwrap_or(u32::MAX));
            self.serve(id);
        }
    }
}
