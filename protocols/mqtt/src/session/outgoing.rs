//! What clients get (section 3.3 to 3.7, 4.3, 4.4, 4.9).

use std::borrow::Cow;

use isthmus_contract::{Command, Delivery, Input};
use isthmus_model::mqtt::{Reserved, recalled_for};
use isthmus_model::{
    ClientProblem, ConsumerId, DiscardReason, EncodingId, Outcome, Record, RecordFlags, Settlement,
    Time, Token,
};

use super::MqttSession;
use super::compact_queue::CompactQueue;
use super::filters::{Arrival, Granted, Grants};
use super::gather::Answer;
use super::lanes::Lane;
use super::neighbours::Next;
use super::notes;
use super::packet_ids::{Held, Step, is_borrowed, of_copy};
use super::replays::is_replay_consumer;
use crate::ReasonCode;
use crate::codec::ack::{PUB_ACK_BYTES, pub_acks};
use crate::codec::publish::{Outgoing, TopicName};
use crate::codec::{Ack, AckKind, Properties, PropertiesBuf, Qos, Version};
use crate::convert::disallowed::{
    properties_suit_every_client, sanitised_key, sanitised_properties, suits_every_client,
};
use crate::convert::properties::of_encoding;
use crate::convert::stored::Head;
use crate::convert::topic::is_topic_name;
use crate::fault::{Fault, Problem};

/// QoS and properties of a message.
pub(super) enum Attributes<'d> {
    /// As it was stored from MQTT.
    Stored(Head<'d>),
    /// Of another protocol, converted.
    Converted(Qos, PropertiesBuf),
}

impl Attributes<'_> {
    /// The QoS that it was published with.
    pub(super) fn qos(&self) -> Qos {
        match self {
            Attributes::Stored(head) => head.qos,
            Attributes::Converted(qos, _) => *qos,
        }
    }

    /// The properties that it was published with.
    pub(super) fn properties(&self) -> Properties<'_> {
        match self {
            Attributes::Stored(head) => head.properties,
            Attributes::Converted(_, properties) => properties.as_properties(),
        }
    }
}

/// One message of a delivery, on its way to the client.
pub(super) struct Leaving<'d> {
    delivery: &'d Delivery,
    record: &'d Record,
    pub(super) held: Held,
    /// The routing key of the topic that the client gets.
    key: &'d str,
    /// How long it has waited in the session.
    here_ms: u64,
}

/// Deliveries of one message each that wait for their packet identifier, or for the client's
/// Receive Maximum, and since when they do: in the order in which they came, none before another
/// one of its consumer.
pub(super) type Waiting = CompactQueue<(Time, Delivery)>;

impl MqttSession {
    pub(super) fn deliver(&mut self, deliveries: &[Delivery]) {
        if self.has_suspended() {
            return self.deliver_unsuspended(deliveries);
        }
        self.deliver_runs(deliveries);
    }

    pub(super) fn deliver_runs(&mut self, deliveries: &[Delivery]) {
        for delivery in deliveries {
            if self.copies.is_some() {
                self.forget_vanished_copies(delivery);
            }
            if self.deliver_encoded_once(delivery) {
                continue;
            }
            // QoS 0 waits for nothing, since there is no limit for it.
            let may_wait = Lane::from_number(delivery.consumer.0).is_none_or(Lane::is_acknowledged);
            // Replayed messages are sent one by one: each has its own offset.
            let mut single_until = if is_replay_consumer(delivery.consumer) { u32::MAX } else { 0 };
            let mut offset = 0;
            while offset < delivery.len {
                let is_behind = may_wait
                    && (self.has_claims_to_send()
                        || self.waiting.iter().any(|(_, d)| d.consumer == delivery.consumer));
                if !is_behind && offset >= single_until {
                    match self.deliver_neighbours(delivery, offset) {
                        Next::Delivered(len) => {
                            offset += len;
                            continue;
                        }
                        Next::Single(len) => single_until = offset + len,
                    }
                }
                if is_behind || !self.deliver_one(delivery, offset, 0) {
                    let first = delivery.first + u64::from(offset);
                    let record = delivery.record + offset;
                    let delivery = Delivery { first, len: 1, record, ..delivery.clone() };
                    self.waiting.push_back((self.now, delivery));
                }
                offset += 1;
            }
        }
    }

    /// Delivers what waits, as far as it can.
    pub(super) fn deliver_waiting(&mut self) {
        self.send_claimed_again();
        let mut blocked: Vec<ConsumerId> = Vec::new();
        let mut at = 0;
        while let Some((_, next)) = self.waiting.get(at)
            && self.has_quota()
        {
            if !blocked.contains(&next.consumer)
                && let Some((since, delivery)) = self.waiting.remove(at)
            {
                let here_ms = self.now.since(since).as_millis() as u64;
                if self.deliver_one(&delivery, 0, here_ms) {
                    continue;
                }
                blocked.push(delivery.consumer);
                self.waiting.put_back(at, (since, delivery));
            }
            at += 1;
        }
    }

    /// Delivers one message of `delivery`, which has waited here for `here_ms`; false if it must
    /// wait.
    fn deliver_one(&mut self, delivery: &Delivery, offset: u32, here_ms: u64) -> bool {
        let batch = &delivery.batch;
        let Some(record) = batch.records.get((delivery.record + offset) as usize) else {
            return true;
        };
        let sequence = delivery.first + u64::from(offset);
        let held = Held { queue: delivery.queue, sequence, epoch: delivery.epoch };
        let lane = Lane::from_number(delivery.consumer.0);
        let annotations = delivery.annotations.as_deref();
        let key = delivery.routing_key(offset);
        if is_replay_consumer(delivery.consumer) {
            return self.deliver_replayed(delivery, record, held, key);
        }
        let is_plain = suits_every_client(key);
        let sent_key = if is_plain { Cow::Borrowed(key) } else { self.acceptable(key) };
        let message = Leaving { delivery, record, held, key: &sent_key, here_ms };
        if self.has_unsent_copies(held) {
            return self.send_copies(&message);
        }
        // Other protocols can publish any key to the ordinary exchange, where `#` is bound.
        let is_forged = Reserved::of_key(key).is_some_and(|reserved| {
            key != batch.routing_key(record)
                || *batch.exchange(record) != **self.exchange_for(Some(reserved))
        });
        let grants = if is_forged || !is_plain && !is_topic_name(key) {
            self.report_discard(DiscardReason::InvalidTopic);
            Err(Outcome::Accept)
        } else {
            let recalled = annotations.filter(|a| a.recalled);
            let arrival = recalled.map_or(Arrival::Routed, |a| Arrival::Recalled(recalled_for(a)));
            self.granted(delivery.consumer, key, arrival)
        };
        // A redelivery may have had more copies than it has now.
        let may_be_noted = delivery.redelivered && self.copies.is_some();
        match (grants, lane) {
            (Ok(grants), Some(lane)) if may_be_noted || matches!(grants, Grants::Several(_)) => {
                self.deliver_copies(lane, &message, grants.as_slice())
            }
            (Ok(grants), _) => self.send(&message, grants.as_slice()[0], 0),
            (Err(outcome), _) => {
                if lane.is_none_or(Lane::is_acknowledged) {
                    self.settle(held, 1, outcome);
                }
                true
            }
        }
    }

    /// `key` without anything for which this client might close the connection.
    pub(super) fn acceptable<'k>(&self, key: &'k str) -> Cow<'k, str> {
        if self.subscriptions.accepts_any_character {
            key.into()
        } else {
            sanitised_key(key).into()
        }
    }

    /// Whether every client of this protocol version accepts `properties`. Before 5.0, none are sent.
    #[inline]
    pub(super) fn are_plain(&self, properties: Properties<'_>) -> bool {
        self.peer.version != Version::V5 || properties_suit_every_client(properties)
    }

    /// A message's attributes without anything for which this client might close the connection.
    pub(super) fn acceptable_attributes<'d>(
        &self,
        delivery: &'d Delivery,
        record: &Record,
    ) -> Attributes<'d> {
        let attributes = self.attributes(delivery, record);
        if self.subscriptions.accepts_any_character || self.are_plain(attributes.properties()) {
            return attributes;
        }
        Attributes::Converted(attributes.qos(), sanitised_properties(attributes.properties()))
    }

    /// Sends the copy at `position` of a message; false if it must wait.
    pub(super) fn send(
        &mut self,
        message: &Leaving<'_>,
        granted: Granted,
        position: usize,
    ) -> bool {
        let Leaving { delivery, record, held, key, here_ms } = *message;
        let lane = Lane::from_number(delivery.consumer.0);
        let is_held = lane.is_none_or(Lane::is_acknowledged);
        let annotations = delivery.annotations.as_deref();
        let is_recalled = annotations.is_some_and(|a| a.recalled);
        let attributes = self.acceptable_attributes(delivery, record);
        let properties = attributes.properties();
        let qos = attributes.qos().min(granted.qos);
        let waited_ms = delivery.waited_ms + here_ms;
        let may_expire = annotations.is_none_or(|a| !a.expiry_spent());
        let left_ms = left_ms(record, properties, waited_ms).filter(|_| may_expire);
        // Before 5.0, only the record has the TTL of another protocol's message.
        let has_expired = left_ms == Some(0)
            || may_expire && record.ttl_ms.get().is_some_and(|ttl_ms| ttl_ms <= waited_ms);
        // The queue expires neither what waits here [MQTT-3.3.2-5] nor redeliveries, because one of
        // QoS 2 must be completed [MQTT-4.3.3-7].
        let is_checked = if delivery.redelivered { qos != Qos::ExactlyOnce } else { here_ms > 0 };
        if has_expired && is_checked {
            self.report_discard(DiscardReason::Expired);
            if is_held {
                self.finish(held, Outcome::Accept);
            }
            return true;
        }
        let Some(packet_id) = self.packet_id(lane, qos, held.sequence, position) else {
            return false;
        };
        if qos == Qos::ExactlyOnce {
            self.assign_to_copy(held, packet_id);
        }
        let is_retained = granted.retain_as_published && record.flags.has(RecordFlags::RETAIN);
        let topic = self.assigned_aliases.name(key);
        let outgoing = Outgoing {
            version: self.peer.version,
            dup: delivery.redelivered,
            qos,
            retain: is_recalled || is_retained,
            topic,
            packet_id,
            // A QoS 2 delivery that was begun is completed even if the message expires meanwhile.
            expiry_left_s: left_ms.map(|ms| u32::try_from(ms.div_ceil(1000)).unwrap_or(u32::MAX)),
            subscription_ids: granted.id.as_slice(),
            properties,
            chunk: &delivery.batch.chunk,
            payload: record.body,
        };
        // Only a claim keeps a borrowed identifier for the next connection.
        let is_exactly_once = qos == Qos::ExactlyOnce && is_borrowed(packet_id);
        if is_exactly_once && let Some(is_claimed) = self.claim(held, &outgoing, key) {
            return is_claimed;
        }
        let written = self.write(outgoing, key);
        match qos {
            Qos::AtLeastOnce if written => {
                self.flights.begin(packet_id, Step::Published(held), true);
            }
            // Where the session ends with the connection nobody else gets it after that
            // [MQTT-4.8.2-5].
            Qos::ExactlyOnce if written && is_exactly_once && !self.client.lasts => {
                self.flights.begin(packet_id, Step::Claimed, true);
                self.finish(held, Outcome::Accept);
            }
            Qos::ExactlyOnce if written => self.flights.begin(packet_id, Step::Sent(held), true),
            // Nobody will acknowledge it.
            _ if is_held => self.finish(held, Outcome::Accept),
            _ => {}
        }
        true
    }

    /// What a message with `key` that comes by `consumer` was granted, or what happens to it if it
    /// must not be delivered.
    fn granted(
        &mut self,
        consumer: ConsumerId,
        key: &str,
        arrival: Arrival,
    ) -> Result<Grants, Outcome> {
        let granted = match Lane::from_number(consumer.0) {
            Some(lane) => self.subscriptions.filters.granted(lane, key, arrival),
            // The client has left the group: another member gets the message.
            None => {
                let granted = self.subscriptions.shared.granted(consumer, key);
                granted.map_err(|_| Outcome::Requeue)?.map(Grants::One)
            }
        };
        granted.ok_or(Outcome::Accept)
    }

    /// The packet identifier of the copy at `position` of a message; `None` if it must wait.
    pub(super) fn packet_id(
        &mut self,
        lane: Option<Lane>,
        qos: Qos,
        sequence: u64,
        position: usize,
    ) -> Option<u16> {
        if qos == Qos::AtMostOnce {
            return Some(0);
        }
        if !self.has_quota() {
            return None;
        }
        if let Some(lane) = lane {
            let id = of_copy(lane, sequence, position);
            if self.flights.step(id).is_none() {
                return Some(id);
            }
            // Otherwise the client is only slow, and its queue has dropped the messages in between.
            if position == 0 && self.flights.step(of_copy(lane, sequence + 1, 0)).is_none() {
                self.report(ClientProblem::MissingAck, "");
            }
        }
        self.flights.next_shared()
    }

    /// Has the broker name the client in its findings.
    pub(super) fn report(&mut self, problem: ClientProblem, subject: &str) {
        self.commands.push_back(Command::Report { problem, subject: subject.into() });
    }

    /// Writes a PUBLISH of the message with `key`; returns whether the client takes one that large.
    pub(super) fn write<'a>(&mut self, mut outgoing: Outgoing<'a>, key: &'a str) -> bool {
        let max = self.peer.packet_max;
        if outgoing.write(&mut self.outbox, max) {
            self.assigned_aliases.sent(key, &outgoing.topic);
            return true;
        }
        // An alias may be what is too much.
        if let TopicName::NewAlias(..) = outgoing.topic {
            outgoing.topic = TopicName::RoutingKey(key.as_bytes());
            if outgoing.write(&mut self.outbox, max) {
                return true;
            }
        }
        self.report_discard(DiscardReason::TooLarge);
        false
    }

    /// Has the broker count a message that this session discards.
    pub(super) fn report_discard(&mut self, why: DiscardReason) {
        // A settlement stays last, so that the next one can join it.
        let settle = self.commands.pop_back_if(|last| matches!(last, Command::Settle { .. }));
        match self.commands.back_mut() {
            Some(Command::Discarded { reason, count }) if *reason == why => *count += 1,
            _ => self.commands.push_back(Command::Discarded { reason: why, count: 1 }),
        }
        self.commands.extend(settle);
    }

    /// The attributes with which a message is delivered.
    pub(super) fn attributes<'d>(&self, delivery: &'d Delivery, record: &Record) -> Attributes<'d> {
        let batch = &delivery.batch;
        let bytes = record.head.of(&batch.chunk);
        let annotations = delivery.annotations.as_deref();
        let encoding = self.config.encodings.get(batch.encoding);
        let encoding = encoding.filter(|_| self.peer.version == Version::V5);
        if batch.encoding == EncodingId::MQTT
            && let Some(head) = Head::read(bytes)
        {
            let is_spent = annotations.is_some_and(|a| a.delay_spent);
            let Some(encoding) = encoding.filter(|_| is_spent) else {
                return Attributes::Stored(head);
            };
            return Attributes::Converted(head.qos, of_encoding(encoding, bytes, annotations));
        }
        let qos = if record.flags.is_at_most_once() { Qos::AtMostOnce } else { Qos::AtLeastOnce };
        let properties = encoding.map(|encoding| of_encoding(encoding, bytes, annotations));
        Attributes::Converted(qos, properties.unwrap_or_default())
    }

    /// Takes an acknowledgement of the client.
    pub(super) fn acknowledged(&mut self, kind: AckKind, ack: &Ack<'_>) -> Result<(), Fault> {
        let id = ack.packet_id;
        let step = match kind {
            AckKind::PubRel => {
                self.released(ack);
                return Ok(());
            }
            _ => self.flights.step(id),
        };
        match (kind, step) {
            (AckKind::PubAck, Some(Step::Published(held))) => self.is_over(id, held, ack.reason),
            (AckKind::PubRec, Some(Step::Sent(held))) if ack.reason.is_error() => {
                self.is_over(id, held, ack.reason);
            }
            (AckKind::PubRec, Some(Step::Sent(held))) => self.is_recorded(id, Some(held)),
            (AckKind::PubRec, Some(Step::Claimed)) => {
                self.unclaim(id);
                if ack.reason.is_error() {
                    self.flights.end(id);
                    self.deliver_waiting();
                } else {
                    self.is_recorded(id, None);
                }
            }
            // Its PUBREL comes once the broker knows.
            (AckKind::PubRec, Some(Step::Recording)) => {}
            // The client gives up a delivery that it has taken before: it is complete.
            (AckKind::PubRec, Some(Step::Released)) if ack.reason.is_error() => {
                self.is_complete(id)
            }
            (AckKind::PubRec, Some(Step::Released)) => {
                self.acknowledge(AckKind::PubRel, id, ReasonCode::SUCCESS);
            }
            // Only what was taken is released [MQTT-4.3.3-4].
            (AckKind::PubRec, None) if ack.reason.is_error() => {}
            (AckKind::PubRec, None) => {
                let reason = match self.version() {
                    Version::V5 => ReasonCode::PACKET_IDENTIFIER_NOT_FOUND,
                    _ => ReasonCode::SUCCESS,
                };
                self.acknowledge(AckKind::PubRel, id, reason);
            }
            (AckKind::PubComp, Some(Step::Released)) => self.is_complete(id),
            // It was acknowledged before, or never sent, so there is nothing to do.
            (_, None) => {}
            (_, Some(_)) => {
                let problem = Problem::Value(u64::from(id));
                return Err(Fault::protocol(kind.kind(), "Packet Identifier", problem));
            }
        }
        Ok(())
    }

    /// Takes a run of PUBACKs at the front of `input` that have consecutive identifiers and no
    /// reason code; returns whether there were any. Others are read packet by packet.
    pub(super) fn acknowledged_run(&mut self, input: &mut Input) -> bool {
        // Copies are counted one by one.
        if self.copies.is_some() {
            return false;
        }
        let Some((id, len)) = pub_acks(input.bytes()) else { return false };
        let Some((held, len)) = self.flights.end_all(id, len) else { return false };
        input.skip(usize::from(len) * PUB_ACK_BYTES);
        self.settle(held, len, Outcome::Accept);
        self.count_acknowledged(len);
        self.deliver_waiting();
        true
    }

    /// Nothing is left to do for a delivery of QoS 2.
    fn is_complete(&mut self, id: u16) {
        self.flights.end(id);
        if self.client.lasts {
            self.gathered.get_or_insert_default().notes.push(notes::recorded(id, false));
        }
        // With its own limit, QoS 2 could not use a larger window.
        self.count_acknowledged(u16::from(!self.has_qos2_limit()));
        self.deliver_waiting();
    }

    /// The client has taken a delivery, or will have none of it: it is not sent again either way
    /// [MQTT-4.4.0-2].
    fn is_over(&mut self, id: u16, held: Held, reason: ReasonCode) {
        self.flights.end(id);
        let outcome = if reason.is_error() { Outcome::Reject } else { Outcome::Accept };
        self.finish(held, outcome);
        self.count_acknowledged(1);
        self.deliver_waiting();
    }

    /// The client has recorded a delivery of QoS 2: it leaves its queue, if it has not before, and
    /// a PUBREL is due [MQTT-4.3.3-4], both or neither.
    fn is_recorded(&mut self, id: u16, held: Option<Held>) {
        self.flights.go_on(id, Step::Recording);
        if let Some(held) = held {
            self.finish_exactly_once(held, id);
        }
        if self.client.lasts {
            self.gathered.get_or_insert_default().notes.push(notes::recorded(id, true));
        }
        self.gathered.get_or_insert_default().answers.push(Answer::Release(id));
    }

    /// Settles `len` deliveries from `held` on. They are added to the previous command if that
    /// settles as well.
    pub(super) fn settle(&mut self, held: Held, len: u16, outcome: Outcome) {
        if let Some(Command::Settle { token: Token::SILENT, settlements, transaction: None }) =
            self.commands.back_mut()
        {
            add(settlements, held, len, outcome);
            return;
        }
        let mut settlements = Vec::new();
        add(&mut settlements, held, len, outcome);
        let token = Token::SILENT;
        self.commands.push_back(Command::Settle { token, settlements, transaction: None });
    }

    /// The PUBRELs of an earlier connection are sent again [MQTT-4.4.0-1].
    pub(super) fn release_again(&mut self, id: u16) {
        self.flights.begin(id, Step::Released, false);
        self.acknowledge(AckKind::PubRel, id, ReasonCode::SUCCESS);
    }
}

/// Milliseconds that are left of a message's Message Expiry Interval once it has waited for
/// `waited_ms` [MQTT-3.3.2-6]; `None` if it has none. The record says more exactly how long it
/// was to live, or, of one that was kept, what was left of that when it came into the queue.
pub(super) fn left_ms(record: &Record, properties: Properties<'_>, waited_ms: u64) -> Option<u64> {
    let published_ms = u64::from(properties.message_expiry_s()?) * 1000;
    let ms = record.ttl_ms.get().unwrap_or(published_ms);
    Some(ms.saturating_sub(waited_ms))
}

/// Adds the settlement of `len` deliveries from `held` on to others, and to the last run of them
/// where they touch.
pub(super) fn add(settlements: &mut Vec<Settlement>, held: Held, len: u16, outcome: Outcome) {
    let Held { queue, sequence: first, epoch } = held;
    let len = u32::from(len);
    match settlements.last_mut() {
        Some(last)
            if (last.queue, last.epoch, last.outcome) == (queue, epoch, outcome)
                && last.first + u64::from(last.len) == first =>
        {
            last.len += len;
        }
        _ => settlements.push(Settlement { queue, first, len, epoch, outcome }),
    }
}
