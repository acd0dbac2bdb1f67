//! What clients get (1.2, "MESSAGE").

use std::io::Write;

use isthmus_contract::{Command as BrokerCommand, Delivery, Stencils};
use isthmus_model::stream::Offset;
use isthmus_model::{
    ACQUIRED_COUNT, Annotations, Batch, Candidate, ConsumerId, EncodingId, Encodings,
    FilterContext, Outcome, Properties, Record, Settlement, Time, Token, Value,
};

use super::StompSession;
use super::copied::{self, Layout};
use super::settle::{write_id_of, write_number};
use super::streams::write_with_offset;
use super::subscribe::{AckMode, Subscription};
use crate::codec::{FRAME_END, Headers, Rules, Version, header};
use crate::convert::properties::{DELAY, X_DELAY, from_neutral, is_of_frame};
use crate::convert::stored::read_head;
use crate::destination::written;

impl StompSession {
    pub(super) fn deliver(&mut self, deliveries: &[Delivery]) {
        let mut before = Before::default();
        for delivery in deliveries {
            self.deliver_run(delivery, &mut before);
        }
    }

    fn deliver_run<'a>(&mut self, delivery: &'a Delivery, before: &mut Before<'a>) {
        let consumer = self.subscriptions.first_of(delivery.consumer);
        let Some(subscription) = self.subscriptions.get_mut(consumer) else { return };
        let is_settled = subscription.mode == AckMode::Auto;
        let first = if is_settled {
            subscription.unacked.skip(delivery.len)
        } else {
            subscription.unacked.delivered(delivery)
        };
        let mut unwanted: Vec<Settlement> = Vec::new();
        let shared = Shared {
            version: self.peer.version,
            encodings: self.config.encodings,
            unix_ms: self.config.unix_ms_at_zero.saturating_add_unsigned(self.now.as_millis()),
            has_ack: self.peer.version == Version::V1_2 && !is_settled,
            delivery,
        };
        before.begin(self.config.id_prefix, consumer, &shared);
        let stream_offset = delivery.stream_offset(delivery.first);
        for offset in 0..delivery.len {
            let batch = &delivery.batch;
            let Some(record) = batch.records.get((delivery.record + offset) as usize) else {
                break;
            };
            let tag = first + u64::from(offset);
            if shared.is_wanted(subscription, record) {
                let at = stream_offset.map(|first| first + u64::from(offset));
                shared.write(&mut self.outbox, &subscription.prefix, record, tag, at, before);
            } else if !is_settled {
                // Nobody else gets it: the queue is the subscription's own.
                unwanted.extend(subscription.unacked.settle_one(tag, Outcome::Accept));
            }
        }
        unwanted.into_iter().for_each(|settlement| self.settle_quietly(settlement));
    }
}

impl StompSession {
    /// Tells a client that it has browsed all messages: ActiveMQ's clients wait for a message that
    /// says so. Nothing more comes, and the client may UNSUBSCRIBE.
    pub(super) fn tell_end(&mut self, consumer: ConsumerId) {
        let (rules, id_prefix) = (self.rules(), self.config.id_prefix);
        let Some(subscription) = self.subscriptions.get_mut(consumer) else { return };
        let Some(destination) = &subscription.browses else { return };
        let out = self.outbox.buf();
        out.extend_from_slice(&subscription.prefix);
        header::write(out, rules, "destination", destination);
        out.extend_from_slice(b"message-id:");
        write_id_of(out, id_prefix, consumer);
        write_number(out, subscription.unacked.skip(1));
        out.extend_from_slice(b"\nbrowser:end\ncontent-length:0\n\n");
        out.extend_from_slice(FRAME_END);
        self.commands.push_back(BrokerCommand::Detach { token: Token::SILENT, consumer });
    }
}

/// What all messages of a run have in common.
#[derive(Clone, Copy)]
struct Shared<'a> {
    version: Version,
    encodings: Encodings,
    /// Milliseconds since 1970.
    unix_ms: i64,
    /// Whether they say by what they are acknowledged.
    has_ack: bool,
    delivery: &'a Delivery,
}

/// What was written for the previous message. Consecutive messages mostly differ only in their
/// number and body.
#[derive(Default)]
struct Before<'a> {
    /// What the ids of the run's messages begin with.
    id: Vec<u8>,
    /// What follows the id in all of them: whether and why they were delivered before.
    history: Vec<u8>,
    /// The last exchange and routing key, and the line with the destination.
    place: Option<(&'a [u8], &'a [u8])>,
    destination: Vec<u8>,
    /// The frame up to the message's own headers; empty if one of its parts has changed.
    start: Vec<u8>,
    /// The number in its id, divided by ten: `start` serves all messages that have the same.
    tens: u64,
    /// Where it has the last digit of that number, in `message-id` and in `ack`.
    last_digits: [usize; 2],
    /// The last head that came by STOMP and has no layout, with the length of the body, and its
    /// lines.
    head: Option<(&'a [u8], u32)>,
    lines: Vec<u8>,
    layouts: Stencils<Layout>,
    /// What [`end_lines`] was last given for a head with a layout, and what it wrote.
    ending: Option<(bool, u32)>,
    end: Vec<u8>,
}

impl<'a> Before<'a> {
    /// Begins a run.
    fn begin(&mut self, id_prefix: u64, consumer: ConsumerId, shared: &Shared<'_>) {
        self.id.clear();
        write_id_of(&mut self.id, id_prefix, consumer);
        self.history.clear();
        shared.write_history(&mut self.history);
        self.start.clear();
        self.head = None;
    }

    /// Notes the exchange and key of the next message.
    #[inline]
    fn move_to(&mut self, rules: Rules, exchange: &'a [u8], key: &'a [u8]) {
        // The messages of a STOMP client mostly point to the same bytes.
        let is_same = |a: &[u8], b: &[u8]| std::ptr::eq(a, b) || a == b;
        if !self.place.is_some_and(|last| is_same(last.0, exchange) && is_same(last.1, key)) {
            self.destination.clear();
            // They were checked to be UTF-8 when their batch was made.
            let text = |bytes| std::str::from_utf8(bytes).unwrap_or_default();
            let destination = written(text(exchange), text(key));
            header::write(&mut self.destination, rules, "destination", &destination);
            self.start.clear();
        }
        self.place = Some((exchange, key));
    }

    /// Writes a frame up to the message's own headers.
    #[inline]
    fn write_start(&mut self, out: &mut Vec<u8>, prefix: &[u8], tag: u64, has_ack: bool) {
        if self.start.is_empty() || self.tens != tag / 10 {
            self.make_start(prefix, tag, has_ack);
        }
        let at = out.len();
        out.extend_from_slice(&self.start);
        for last_digit in self.last_digits {
            out[at + last_digit] = b'0' + (tag % 10) as u8;
        }
    }

    fn make_start(&mut self, prefix: &[u8], tag: u64, has_ack: bool) {
        let start = &mut self.start;
        start.clear();
        for part in [prefix, &self.destination, b"message-id:", &self.id] {
            start.extend_from_slice(part);
        }
        write_number(start, tag);
        let in_message_id = start.len() - 1;
        if has_ack {
            start.extend_from_slice(b"\nack:");
            start.extend_from_slice(&self.id);
            write_number(start, tag);
        }
        (self.tens, self.last_digits) = (tag / 10, [in_message_id, start.len() - 1]);
        start.extend_from_slice(&self.history);
    }
}

impl<'a> Shared<'a> {
    fn properties(&self, record: &Record) -> Properties {
        let batch = &self.delivery.batch;
        let encoding = self.encodings.get(batch.encoding);
        encoding.map(|encoding| encoding.properties(batch.head(record))).unwrap_or_default()
    }

    fn is_wanted(&self, subscription: &Subscription, record: &Record) -> bool {
        let Some(selector) = &subscription.selector else { return true };
        let Delivery { batch, redelivered, delivery_count, waited_ms, annotations, .. } =
            self.delivery;
        let arrived_at = Time::from_millis(self.unix_ms.unsigned_abs().saturating_sub(*waited_ms));
        let candidate = Candidate {
            batch,
            record,
            redelivered: *redelivered,
            delivery_count: *delivery_count,
            annotations: annotations.as_deref(),
            context: FilterContext { arrived_at },
        };
        selector.selects(self.encodings, &candidate)
    }

    fn write(
        &self,
        outbox: &mut isthmus_contract::Outbox,
        prefix: &[u8],
        record: &Record,
        tag: u64,
        stream_offset: Option<Offset>,
        before: &mut Before<'a>,
    ) {
        let batch = &*self.delivery.batch;
        let out = outbox.buf();
        let moved = self.delivery.annotations.as_deref();
        let (exchange, key) = address(batch, record, moved);
        before.move_to(Rules::of(self.version), exchange, key);
        before.write_start(out, prefix, tag, self.has_ack);
        let head = (batch.encoding == EncodingId::STOMP).then(|| batch.head(record));
        if let Some(offset) = stream_offset {
            before.lines.clear();
            self.write_lines(&mut before.lines, record);
            write_with_offset(out, &before.lines, offset);
        } else if let Some(head) = head.filter(|_| moved.is_none())
            && let Some(layout) = before.layouts.find(head)
        {
            let content_length = layout.copy(out, head);
            let ending = Some((content_length, record.body.len));
            if before.ending != ending {
                before.ending = ending;
                before.end.clear();
                end_lines(&mut before.end, content_length, record);
            }
            out.extend_from_slice(&before.end);
        } else {
            let sized = head.map(|head| (head, record.body.len));
            if sized.is_none() || before.head != sized {
                before.head = sized;
                before.layouts.missed(|| Layout::of(self.version, head?));
                before.lines.clear();
                self.write_lines(&mut before.lines, record);
            }
            out.extend_from_slice(&before.lines);
        }
        outbox.push_slice(&batch.chunk, record.body);
        outbox.buf().extend_from_slice(FRAME_END);
    }

    /// Ends the line with the id, and writes the lines that tell of earlier deliveries.
    fn write_history(&self, out: &mut Vec<u8>) {
        let delivery = self.delivery;
        out.extend_from_slice(match delivery.redelivered {
            true => &b"\nredelivered:true\n"[..],
            false => b"\nredelivered:false\n",
        });
        if delivery.delivery_count > 0 {
            let count = delivery.delivery_count;
            // A vector takes everything.
            let _ = writeln!(out, "x-delivery-count:{count}");
        }
        if let Some(moved) = delivery.annotations.as_deref() {
            if let Some(count) = moved.headers.get(ACQUIRED_COUNT).and_then(Value::as_i64) {
                let _ = writeln!(out, "{ACQUIRED_COUNT}:{count}");
            }
            write_deaths(out, Rules::of(self.version), moved);
        }
    }

    /// Writes a message's own headers, up to the body.
    fn write_lines(&self, out: &mut Vec<u8>, record: &Record) {
        let Shared { version, delivery, .. } = *self;
        let (batch, rules) = (&*delivery.batch, Rules::of(version));
        let moved = delivery.annotations.as_deref();
        let is_as_sent =
            batch.encoding == EncodingId::STOMP && moved.is_none_or(|m| m.headers.is_empty());
        let head = is_as_sent.then(|| batch.head(record));
        let content_length = if let Some(head) = head.filter(|_| moved.is_none())
            && let Some(content_length) = copied::copy(out, version, head)
        {
            content_length
        } else if let Some(headers) = head.and_then(read_head) {
            write_stored(out, rules, headers, moved)
        } else {
            let mut properties = self.properties(record);
            if let Some(moved) = moved {
                properties.spend(moved);
            }
            let told = from_neutral(&properties, batch.body(record));
            for (name, value) in &told.headers {
                header::write(out, rules, name, value);
            }
            told.content_length
        };
        end_lines(out, content_length, record);
    }
}

/// Writes the length of the body if it is to be told, and the empty line.
#[inline]
fn end_lines(out: &mut Vec<u8>, content_length: bool, record: &Record) {
    if content_length {
        out.extend_from_slice(b"content-length:");
        write_number(out, u64::from(record.body.len));
        out.push(b'\n');
    }
    out.push(b'\n');
}

/// The exchange and key that a message came with last.
fn address<'a>(
    batch: &'a Batch,
    record: &Record,
    moved: Option<&'a Annotations>,
) -> (&'a [u8], &'a [u8]) {
    let exchange = moved.and_then(|moved| moved.exchange.as_deref());
    let key = moved.and_then(|moved| moved.routing_key.as_deref());
    (
        exchange.map_or_else(|| record.exchange.of(&batch.chunk), str::as_bytes),
        key.map_or_else(|| record.routing_key.of(&batch.chunk), str::as_bytes),
    )
}

/// Why a message was dead-lettered first and last, as AMQP 0-9-1's consumers are told.
fn write_deaths(out: &mut Vec<u8>, rules: Rules, moved: &Annotations) {
    let Some(death) = moved.first_death() else { return };
    header::write(out, rules, "x-first-death-queue", &death.queue);
    header::write(out, rules, "x-first-death-reason", death.reason.name());
    header::write(out, rules, "x-first-death-exchange", &death.exchange);
    let last = moved.deaths.first().unwrap_or(death);
    header::write(out, rules, "x-last-death-queue", &last.queue);
    header::write(out, rules, "x-last-death-reason", last.reason.name());
    header::write(out, rules, "x-last-death-exchange", &last.exchange);
}

/// Writes the headers of a message that was published with STOMP; returns whether it had a
/// `content-length`. If the message has been delayed, its delay header says so, and a dead letter
/// has no expiry headers.
fn write_stored(
    out: &mut Vec<u8>,
    rules: Rules,
    headers: Headers<'_>,
    moved: Option<&Annotations>,
) -> bool {
    let delay_spent = moved.is_some_and(|moved| moved.delay_spent);
    let expiry_spent = moved.is_some_and(Annotations::expiry_spent);
    let mut content_length = false;
    let as_they_are = headers.rules() == rules;
    for raw in headers.raw() {
        if is_of_frame(raw.name) {
            content_length |= raw.name == "content-length";
        } else if expiry_spent && matches!(raw.name, "expiration" | "expires") {
            continue;
        } else if delay_spent
            && matches!(raw.name, DELAY | X_DELAY)
            && let Some(ms) = Value::String(raw.value.to_owned()).held_for_ms()
        {
            header::write(out, rules, X_DELAY, &format!("-{ms}"));
        } else if delay_spent
            && raw.name == "expires"
            && let Some(at) = raw.value.parse::<i64>().ok().filter(|at| *at > 0)
            && let Some(ms) = headers.get(DELAY).and_then(|ms| ms.trim().parse::<u32>().ok())
        {
            header::write(out, rules, "expires", &at.saturating_add(ms.into()).to_string());
        } else if as_they_are {
            out.extend_from_slice(raw.name.as_bytes());
            out.push(b':');
            out.extend_from_slice(raw.value.as_bytes());
            out.push(b'\n');
        } else {
            let (name, value) = (headers.unescaped(raw.name), headers.unescaped(raw.value));
            header::write(out, rules, &name, &value);
        }
    }
    content_length
}
