//! What consumers get.

use std::hash::BuildHasher;

use isthmus_contract::Outbox;
use isthmus_contract::jms::Destination;
use isthmus_model::internal::Internal;
use isthmus_model::jms::REDELIVERY_DELAY;
use isthmus_model::{Annotations, Batch, Delivery, EncodingId, Record, Settlement, Span, Typed};
use rustc_hash::FxBuildHasher;

use super::OpenWireSession;
use super::advisory::data_structure;
use super::consumer::{BROWSER_BIT, Consumer, Entry, returned};
use super::destinations::Named;
use crate::codec::values::edited_map;
use crate::codec::{Fields, Message, MessageId, Put, Request, Text, WireDestination, types};
use crate::convert::foreign::{annotated, converted, expiration};
use crate::convert::replayed::replayed;
use crate::convert::stored::{Content, Head};

/// The most groups that a consumer remembers. After that, each is its first again.
const GROUPS_MAX: usize = 4096;

/// Writes a `MessageDispatch`. Its content is `body` if that is given, and the message's otherwise.
#[inline]
pub(super) fn write_dispatch(
    outbox: &mut Outbox,
    version: u8,
    consumer: &[u8],
    kind: u8,
    message: &Message<'_>,
    body: Option<(&Batch, Span)>,
) {
    let out = outbox.buf();
    let start = out.len();
    // A large body is not copied: where it belongs, and its bytes.
    let mut shared = None;
    out.put_command(types::MESSAGE_DISPATCH, |out| {
        out.extend_from_slice(consumer);
        WireDestination::write(message.destination, out);
        out.put_object(kind);
        out.put_unset(5); // commandId, responseRequired
        message.write_before_content(out, version);
        match body {
            None => out.put_bytes(message.content),
            Some((batch, span)) => {
                out.push(1);
                if kind == types::TEXT_MESSAGE {
                    out.put_i32(span.len.cast_signed() + 4);
                }
                out.put_i32(span.len.cast_signed());
                match (span.len as usize) < Outbox::COPY_MAX_BYTES {
                    true => out.extend_from_slice(span.of(&batch.chunk)),
                    false => shared = Some((out.len(), batch, span)),
                }
            }
        }
        message.write_after_content(out, version);
        out.put_i32(message.redeliveries);
    });
    if let Some((at, batch, span)) = shared {
        let len = (out.len() - start - 4) as u32 + span.len;
        out[start..start + 4].copy_from_slice(&len.to_be_bytes());
        let rest = out.split_off(at);
        outbox.push_slice(&batch.chunk, span);
        outbox.buf().extend_from_slice(&rest);
    }
}

impl Consumer {
    /// Whether a message is the first of its group for this consumer.
    #[inline]
    fn is_first_of_group(&mut self, fields: &Fields<'_>) -> bool {
        let Some(group) = fields.group.map(|group| FxBuildHasher.hash_one(group)) else {
            return false;
        };
        if self.groups.len() >= GROUPS_MAX {
            self.groups.clear();
        }
        if fields.group_sequence < 0 {
            !self.groups.remove(&group)
        } else {
            self.groups.insert(group)
        }
    }
}

fn read_made(head: &[u8]) -> Head<'_> {
    Head::read(head).expect("a head that was just written can be read")
}

/// The exchange and key of the queue or subscribed topic in which a dead letter failed. A retry to the
/// publisher's destination would also reach the other targets of a virtual destination.
fn failed_destination(annotations: &Annotations) -> Option<(&str, &str)> {
    let death = annotations.first_death()?;
    match Internal::of_name(&death.queue) {
        None => Some(("", &*death.queue)),
        Some(class) if class.is_subscription() => {
            Some((&*death.exchange, &**death.routing_keys.first()?))
        }
        Some(_) => None,
    }
}

/// The properties of a message that only may have been delivered, such as a backlog after a restart.
/// Without `redeliveryDelay`, a transacted client that allows no redeliveries dead-letters it unseen.
#[cold]
fn exempt_from_redelivery_limit(head: &Head<'_>) -> Vec<u8> {
    let added = [(REDELIVERY_DELAY.to_owned(), Typed::Long(0))];
    edited_map(head.properties.unwrap_or_default(), |name| name != REDELIVERY_DELAY, &added)
}

/// Where a message of a run goes.
struct Target<'a> {
    consumer: usize,
    /// The queue that it is consumed from, unless that holds a subscription.
    queue: Option<&'a Named>,
    /// What it was sent to.
    sent_to: &'a Named,
}

impl OpenWireSession {
    pub(super) fn deliver(&mut self, delivery: &Delivery) {
        let Some(source) = self.consumers.sources.get(&delivery.consumer) else {
            // Its consumer was closed while they were on their way. A browser has nothing to return,
            // and another consumer may have the same messages under the same epoch.
            if delivery.consumer.0 & BROWSER_BIT != 0 {
                return;
            }
            let Delivery { queue, first, len, epoch, .. } = *delivery;
            let settlement = Settlement { queue, first, len, epoch, outcome: returned(false) };
            return self.settle(Request::default(), vec![settlement]);
        };
        let (consumer, queue, batch) = (source.consumer, source.name.clone(), &*delivery.batch);
        // A subscriber sees the topic that a message went to last.
        let moved = delivery.annotations.as_deref().filter(|_| queue.is_none());
        let failed_in = delivery.annotations.as_deref().and_then(failed_destination);
        let failed_in = failed_in.filter(|_| queue.is_some());
        let address = |record: &Record| {
            (record.exchange.of(&batch.chunk), record.routing_key.of(&batch.chunk))
        };
        let records = &batch.records[delivery.record as usize..][..delivery.len as usize];
        let mut sequences = delivery.first..;
        for same in records.chunk_by(|a, b| address(a) == address(b)) {
            let exchange =
                moved.and_then(|m| m.exchange.as_deref()).unwrap_or(batch.exchange(&same[0]));
            let key =
                moved.and_then(|m| m.routing_key.as_deref()).unwrap_or(batch.routing_key(&same[0]));
            let (exchange, key) = failed_in.unwrap_or((exchange, key));
            let other;
            let sent_to = match queue.as_deref() {
                Some(queue) if exchange.is_empty() && queue.wire().name.0 == key.as_bytes() => {
                    queue
                }
                _ => {
                    other = self.destinations.name(&Destination::new(exchange, key));
                    &other
                }
            };
            let target = Target { consumer, queue: queue.as_deref(), sent_to };
            for (record, sequence) in same.iter().zip(&mut sequences) {
                self.deliver_one(delivery, record, sequence, &target);
            }
        }
        self.end_pull(consumer, delivery.redelivered && self.failover.reconnects);
    }

    #[inline]
    fn deliver_one(
        &mut self,
        delivery: &Delivery,
        record: &Record,
        sequence: u64,
        target: &Target<'_>,
    ) {
        let batch = &*delivery.batch;
        let own =
            (batch.encoding == EncodingId::OPENWIRE).then(|| Head::read(batch.head(record)).ok());
        let made;
        let head = match (own.flatten(), &delivery.annotations) {
            (Some(head), None) => head,
            (Some(head), Some(annotations)) => {
                made = annotated(head, annotations, expiration(delivery, record, self.unix_ms()));
                read_made(&made)
            }
            (None, _) => {
                made = converted(self.config.encodings, delivery, record, sequence, self.unix_ms());
                read_made(&made)
            }
        };
        if delivery.appended_at.is_none() {
            return self.dispatch(delivery, record, sequence, target, &head);
        }
        let head = replayed(&head, delivery, sequence, self.peer.version);
        self.dispatch(delivery, record, sequence, target, &read_made(&head));
    }

    fn dispatch(
        &mut self,
        delivery: &Delivery,
        record: &Record,
        sequence: u64,
        target: &Target<'_>,
        head: &Head<'_>,
    ) {
        let reply_to = head.fields.reply_to.filter(|to| to.kind.is_temporary());
        let reply_to = reply_to.and_then(|to| self.introduce(to));
        let now_ms = self.unix_ms();
        let (tag, fingerprint) = (self.consumers.make_tag(), head.id.fingerprint());
        let consumer = &mut self.consumers.all[target.consumer];
        let Delivery { consumer: source, queue, epoch, .. } = *delivery;
        let expires = head.fields.expiration > 0;
        consumer.unacked.push_back(Entry {
            tag,
            fingerprint,
            source,
            queue,
            sequence,
            epoch,
            expires,
        });
        let (batch, mut text) = (&*delivery.batch, Vec::new());
        let advisory = data_structure(delivery, head, self.peer.version)
            .filter(|_| !self.config.is_translated);
        let kind = if advisory.is_some() { types::MESSAGE } else { head.kind };
        let compressed = head.extras.compressed.filter(|_| !self.config.is_translated);
        let (content, body) = match head.content {
            _ if compressed.is_some() => (compressed, None),
            _ if advisory.is_some() => (None, None),
            Content::Null => (None, None),
            Content::Original(bytes, _) => (Some(bytes), None),
            Content::Body
                if head.kind == types::TEXT_MESSAGE && !Text::is_plain(batch.body(record)) =>
            {
                text.put_sized(&Text::encode(&String::from_utf8_lossy(batch.body(record))));
                (Some(&text[..]), None)
            }
            Content::Body => (None, Some((batch, record.body))),
        };
        let destination = target.queue.unwrap_or(target.sent_to);
        // JMS has no flag beside the count, so a possible duplicate counts as delivered once.
        let redeliveries = delivery.delivery_count.max(delivery.redelivered.into());
        let exempt =
            (redeliveries > delivery.delivery_count).then(|| exempt_from_redelivery_limit(head));
        let message = Message {
            destination: Some(destination.wire()),
            original_destination: (destination != target.sent_to).then(|| target.sent_to.wire()),
            id: MessageId { tag, ..head.id },
            fields: Fields {
                reply_to: reply_to.as_ref().map(Named::wire).or(head.fields.reply_to),
                ..head.fields
            },
            content,
            compressed: compressed.is_some(),
            transaction_id: head.extras.transaction_id,
            broker_times: (now_ms.saturating_sub_unsigned(delivery.waited_ms), now_ms),
            properties: exempt.as_deref().or(head.properties),
            redeliveries: i32::try_from(redeliveries).unwrap_or(i32::MAX),
            user: head.user,
            advisory: advisory.as_deref(),
            first_of_group: consumer.is_first_of_group(&head.fields),
            ..Message::default()
        };
        write_dispatch(
            &mut self.outbox,
            self.peer.version,
            &consumer.wire_id,
            kind,
            &message,
            body,
        );
    }

    /// Lets the client send to a temporary reply address, and returns its name for it.
    fn introduce(&mut self, reply_to: WireDestination<'_>) -> Option<Named> {
        let destination = self.destinations.resolve_one(reply_to).ok()?;
        self.post(&destination);
        self.advise(&destination);
        Some(self.destinations.name(&destination))
    }
}
