//! A stored message as a receiver gets it. The broker writes the header and adds annotations; it
//! does not change the body, and changes properties only for JMS clients (3.2).

use isthmus_contract::jms::Destination;
use isthmus_model::stream::OFFSET;
use isthmus_model::{ACQUIRED_COUNT, Annotations, Death, Delivery, Encodings, Record, Span};

use super::entry::sections_of;
use super::value::to_value;
use super::{DELAY, EXCHANGE, ROUTING_KEY, foreign};
use crate::codec::{
    Compound, Described, Encode, Encoded, Item, Properties, Sections, Strings, Symbol, Timestamp,
    code, descriptor,
};

const DEATHS: &str = "x-opt-deaths";
const DELIVERY_COUNT: &str = "x-delivery-count";

/// Who receives messages.
#[derive(Clone, Copy, Debug)]
pub struct Audience {
    /// Reads the messages of other protocols.
    pub encodings: Encodings,
    /// Whether it is a JMS client, which needs bare names and their kinds as addresses.
    pub is_jms: bool,
    /// Whether it expects `x-exchange` and `x-routing-key` even from the default exchange.
    pub is_rabbitmq: bool,
}

/// Appends the start of message `n` of `delivery`. Returns the span of the batch's chunk that
/// completes the message.
#[inline]
pub fn write_head(out: &mut Vec<u8>, to: &Audience, delivery: &Delivery, n: u32) -> Span {
    write_head_from(out, to, None, delivery, n)
}

/// The same for a JMS client that may have named a queue as its source.
#[inline]
fn write_head_from(
    out: &mut Vec<u8>,
    to: &Audience,
    jms_queue: Option<&Destination>,
    delivery: &Delivery,
    n: u32,
) -> Span {
    let (batch, added) = (&*delivery.batch, delivery.annotations.as_deref());
    let record = &batch.records[(delivery.record + n) as usize];
    let offset = stream_offset(delivery, n);
    // JMS clients discard what has expired, but the messages of a stream do not expire.
    let never_expires =
        added.is_some_and(Annotations::expiry_spent) || to.is_jms && offset.is_some();
    let converted;
    let head = if let Some(head) = sections_of(batch.encoding, batch.head(record)) {
        head
    } else {
        converted = foreign::head(to, jms_queue, delivery, n);
        &converted
    };
    // It was checked when it was published.
    let sections = Sections::read(head).unwrap_or_default();

    Described(descriptor::HEADER, ()).encode(out);
    let mut header = Compound::list(out);
    header.push(&sections.header.durable);
    header.push(&sections.header.priority);
    header.push(&sections.header.ttl.filter(|_| !never_expires));
    let is_dead_letter = to.is_rabbitmq && added.is_some_and(|added| !added.deaths.is_empty());
    header.push(&!(delivery.redelivered || is_dead_letter));
    // JMS derives JMSRedelivered from the count, which a restart or failover does not raise.
    header.push(&delivery.delivery_count.max(u32::from(to.is_jms && delivery.redelivered)));
    header.end();

    if to.is_rabbitmq || record.exchange.len > 0 || added.is_some() || offset.is_some() {
        let exchange = added.and_then(|added| added.exchange.as_deref());
        let key = added.and_then(|added| added.routing_key.as_deref());
        Described(descriptor::MESSAGE_ANNOTATIONS, ()).encode(out);
        let mut map = Compound::map(out);
        // `Heads` relies on this being the first entry.
        offset.iter().for_each(|offset| map.insert(&Symbol(OFFSET), offset));
        map.insert(&Symbol(EXCHANGE), exchange.unwrap_or_else(|| batch.exchange(record)));
        map.insert(&Symbol(ROUTING_KEY), key.unwrap_or_else(|| batch.routing_key(record)));
        // RabbitMQ 4.2 counts released messages here too, for which the broker has only the flag.
        let has_only_failures = added.is_some_and(|it| it.headers.get(ACQUIRED_COUNT).is_some());
        let is_counted = to.is_rabbitmq
            && delivery.redelivered
            && (delivery.delivery_count > 0 || !has_only_failures);
        if is_counted {
            map.insert(&Symbol(DELIVERY_COUNT), &i64::from(delivery.delivery_count.max(1)));
        }
        let is_written = |name: &str| match name {
            DELIVERY_COUNT => is_counted,
            OFFSET => offset.is_some(),
            _ => matches!(name, EXCHANGE | ROUTING_KEY),
        };
        annotate(&mut map, sections.annotations, added, is_written);
        map.end();
    } else {
        write_section(out, descriptor::MESSAGE_ANNOTATIONS, sections.annotations);
    }
    if to.is_jms && (added.is_some() || offset.is_some()) {
        write_jms_properties(out, &sections, added, offset);
    } else {
        write_section(out, descriptor::PROPERTIES, sections.properties);
        write_section(out, descriptor::APPLICATION_PROPERTIES, sections.application);
    }
    out.extend_from_slice(sections.body.0);
    write_section(out, descriptor::FOOTER, sections.early_footer);
    let has_whole_body = { sections.body }.take().is_ok();
    if has_whole_body { Span::default() } else { record.body }
}

/// The offset of message `n` of `delivery`, if it comes from a stream. RabbitMQ sends it as a long.
#[inline]
fn stream_offset(delivery: &Delivery, n: u32) -> Option<i64> {
    delivery.stream_offset(delivery.first + u64::from(n)).map(u64::cast_signed)
}

/// Writes both property sections for a JMS client, of a message that was delayed or dead-lettered,
/// or comes from a stream.
fn write_jms_properties(
    out: &mut Vec<u8>,
    sections: &Sections<'_>,
    added: Option<&Annotations>,
    offset: Option<i64>,
) {
    // JMS clients discard what has expired: a dead letter, or a delayed message that was released
    // late. Without this field they go by `ttl`.
    let has_ttl = sections.header.ttl.is_some_and(|ms| ms > 0);
    let is_spent = added.is_some_and(|added| added.expiry_spent() || added.delay_spent && has_ttl);
    match sections.properties() {
        Ok(properties) if is_spent || offset.is_some() => {
            Properties { absolute_expiry_time: None, ..properties }.encode(out);
        }
        _ => write_section(out, descriptor::PROPERTIES, sections.properties),
    }
    // Applications cannot read annotations, and look for `originalExpiration` among the properties.
    let headers = added.map_or(&[][..], |added| &added.headers.0[..]);
    let more = || headers.iter().filter(|(name, _)| !name.starts_with("x-"));
    if more().next().is_none() && offset.is_none() {
        return write_section(out, descriptor::APPLICATION_PROPERTIES, sections.application);
    }
    Described(descriptor::APPLICATION_PROPERTIES, ()).encode(out);
    let mut map = Compound::map(out);
    for (key, value) in sections.application.entries() {
        let is_offset = offset.is_some() && key.is(OFFSET);
        if !is_offset && more().all(|(name, _)| name.as_bytes() != key.data) {
            map.insert(&key, &value);
        }
    }
    more().for_each(|(name, value)| map.insert(&name.as_str(), value));
    offset.iter().for_each(|offset| map.insert(OFFSET, offset));
    map.end();
}

/// Writes the heads of one delivery, in order, as [`write_head`] does. It copies the head of a message
/// that is like the one before.
#[derive(Default)]
pub(crate) struct Heads {
    /// The head of the next message; empty if it is not known.
    next: Vec<u8>,
    /// Where `next` has the eight bytes of its stream offset.
    offset_at: Option<usize>,
}

impl Heads {
    #[inline]
    pub(crate) fn write(
        &mut self,
        out: &mut Vec<u8>,
        to: &Audience,
        jms_queue: Option<&Destination>,
        delivery: &Delivery,
        n: u32,
    ) -> Span {
        let (batch, number) = (&*delivery.batch, (delivery.record + n) as usize);
        let (record, start) = (&batch.records[number], out.len());
        let body = if self.next.is_empty() {
            write_head_from(out, to, jms_queue, delivery, n)
        } else {
            out.extend_from_slice(&self.next);
            if let Some(at) = self.offset_at
                && let Some(offset) = stream_offset(delivery, n)
            {
                out[start + at..][..8].copy_from_slice(&offset.to_be_bytes());
            }
            record.body
        };
        let is_alike = |next: &Record| {
            (next.exchange, next.routing_key) == (record.exchange, record.routing_key)
                && batch.head(next) == batch.head(record)
        };
        let is_own =
            sections_of(batch.encoding, batch.head(record)).is_some() && body == record.body;
        let has_offset = delivery.appended_at.is_some();
        // JMS clients get the offset in two places.
        let can_copy = is_own && !(has_offset && to.is_jms);
        if !(can_copy && n + 1 < delivery.len && is_alike(&batch.records[number + 1])) {
            self.next.clear();
        } else if self.next.is_empty() {
            self.next.extend_from_slice(&out[start..]);
            if has_offset {
                let key = self.next.windows(OFFSET.len()).position(|key| key == OFFSET.as_bytes());
                // The format code of the value lies between.
                self.offset_at = key.map(|at| at + OFFSET.len() + 1);
            }
        }
        body
    }
}

/// Writes a section unless it is null.
#[inline]
pub(super) fn write_section(out: &mut Vec<u8>, descriptor: u64, section: Item<'_>) {
    if !section.is_null() {
        Described(descriptor, section).encode(out);
    }
}

/// Adds the publisher's annotations, and those of the broker and of consumers, which replace them.
/// `is_written` tells which names the map has already.
fn annotate(
    map: &mut Compound<'_>,
    own: Item<'_>,
    added: Option<&Annotations>,
    is_written: impl Fn(&str) -> bool,
) {
    let is_dead = added.is_some_and(|added| !added.deaths.is_empty());
    let is_brokers = |name: &str| {
        let of_death = name.starts_with("x-first-death-") || name.starts_with("x-last-death-");
        is_written(name) || is_dead && (of_death || name == DEATHS)
    };
    let was_delayed = added.is_some_and(|added| added.delay_spent);
    for (key, value) in own.entries() {
        match key.as_str().unwrap_or_default() {
            name if is_brokers(name) => {}
            name if added.is_some_and(|added| added.headers.get(name).is_some()) => {}
            // Whoever sends the message on must not have it delayed again.
            DELAY if was_delayed => match to_value(value).held_for_ms() {
                Some(ms) => map.insert(&key, &-i64::from(ms)),
                None => map.insert(&key, &value),
            },
            _ => map.insert(&key, &value),
        }
    }
    let Some(added) = added else { return };
    for (name, value) in added.headers.0.iter().filter(|(name, _)| !is_brokers(name)) {
        map.insert(&Symbol(name), value);
    }
    let (Some(first), Some(last)) = (added.first_death(), added.deaths.first()) else { return };
    for (which, death) in [("first", first), ("last", last)] {
        let mut insert = |what, text: &str| {
            map.insert(&Symbol(&format!("x-{which}-death-{what}")), text);
        };
        insert("queue", &death.queue);
        insert("reason", death.reason.name());
        insert("exchange", &death.exchange);
    }
    let deaths: Vec<Vec<u8>> = added.deaths.iter().map(death_entries).collect();
    let mut array = Encoded::default();
    Compound::array(&mut array.0, code::MAP32, deaths.iter().map(Vec::as_slice));
    map.insert(&Symbol(DEATHS), &array);
}

/// The count and the entries of the map that RabbitMQ has for a death.
fn death_entries(death: &Death) -> Vec<u8> {
    let keys: Vec<&str> = death.routing_keys.iter().map(|key| &**key).collect();
    let (queue, exchange, keys) = (&*death.queue, &*death.exchange, Strings(&keys));
    let reason = Symbol(death.reason.name());
    let time = Timestamp(death.first_at.as_millis().cast_signed());
    let ttl = death.original_ttl_ms.and_then(|ms| u32::try_from(ms).ok());
    let mut entries: Vec<(&str, &dyn Encode)> = vec![
        ("queue", &queue),
        ("reason", &reason),
        ("count", &death.count),
        ("first-time", &time),
        ("exchange", &exchange),
        ("routing-keys", &keys),
    ];
    // Only the time of the first death is stored.
    if death.count == 1 {
        entries.push(("last-time", &time));
    }
    if let Some(ttl) = &ttl {
        entries.push(("ttl", ttl));
    }
    let mut out = (2 * entries.len() as u32).to_be_bytes().to_vec();
    for (name, value) in entries {
        Symbol(name).encode(&mut out);
        value.encode(&mut out);
    }
    out
}
