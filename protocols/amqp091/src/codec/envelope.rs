//! The head of a message between two members of a mesh.
//!
//! Converting to AMQP 0-9-1 would lose the types and fields of other protocols. So a mesh link gets a
//! head with one header, which holds the stored head and what the broker keeps beside it.

use std::sync::Arc;

use isthmus_model::{
    Annotations, Death, DeathReason, EncodingId, IdSalt, NO_TTL, RecordFlags, RecordOptions, Stamp,
    TTL_MS_MAX, Time, TtlMs,
};

use super::table::{self, with_length};
use super::{Malformed, Reader};

/// The property flags of a head that has only headers.
const ONLY_HEADERS: u16 = 0x2000;

const HEADER: &str = "x-isthmus-envelope";

/// Changes with the layout. Members negotiate it by the capability and the consumer argument.
const VERSION: u8 = 1;

/// How [`RecordFlags::CONFIRMED`] is sent. A member with release 0.5 would refuse that flag, whereas
/// every member ignores these.
const CONFIRMED_BITS: u8 =
    RecordFlags::RETAIN.bits() | RecordFlags::DELAYED.bits() | RecordFlags::MANDATORY.bits();

const REASONS: [DeathReason; 4] = [
    DeathReason::Rejected,
    DeathReason::Expired,
    DeathReason::MaxLength,
    DeathReason::DeliveryLimit,
];

/// Identifies a message in its upstream queue, also when it is delivered again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MessageId {
    /// [`IdSalt::NONE`] if the other fields may repeat.
    pub salt: u64,
    /// The queue's id.
    pub queue: u64,
    /// The message's sequence.
    pub sequence: u64,
}

/// A stored message without its body.
#[derive(Clone, Debug, PartialEq)]
pub struct Envelope<'a> {
    /// Its id upstream.
    pub id: MessageId,
    /// How `head` is encoded.
    pub encoding: EncodingId,
    /// Its flags, its priority, and the time to live that is left.
    pub options: RecordOptions,
    /// The exchange that it was published to.
    pub exchange: &'a str,
    /// Its routing key, which may be longer than AMQP 0-9-1 allows.
    pub routing_key: &'a str,
    /// What the broker has added to it.
    pub annotations: Option<Arc<Annotations>>,
    /// Its properties as the publisher encoded them.
    pub head: &'a [u8],
}

impl<'a> Envelope<'a> {
    /// Appends it as the property flags and the property list of a content header.
    pub fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&ONLY_HEADERS.to_be_bytes());
        with_length(out, |out| {
            table::write_short_string(out, HEADER.as_bytes());
            out.push(b'x');
            with_length(out, |out| self.write_fields(out));
        });
    }

    fn write_fields(&self, out: &mut Vec<u8>) {
        let RecordOptions { ttl_ms, priority, flags } = self.options;
        let confirmed = if flags.has(RecordFlags::CONFIRMED) { CONFIRMED_BITS } else { 0 };
        let bits = flags.without(RecordFlags::CONFIRMED).bits() | confirmed;
        out.extend([VERSION, self.encoding.0, bits, priority]);
        let MessageId { salt, queue, sequence } = self.id;
        for number in [ttl_ms.get().unwrap_or(u64::MAX), salt, queue, sequence] {
            out.extend_from_slice(&number.to_be_bytes());
        }
        put_text(out, self.exchange);
        put_text(out, self.routing_key);
        with_length(out, |out| self.annotations.iter().for_each(|a| put_annotations(out, a)));
        out.extend_from_slice(self.head);
    }

    /// Reads what [`Envelope::write`] wrote. The stored head is not checked.
    ///
    /// # Errors
    /// If it is anything else.
    pub fn read(head: &'a [u8]) -> Result<Envelope<'a>, Malformed> {
        let mut outer = Reader::new(head);
        let headers = if outer.u16()? == ONLY_HEADERS { outer.long_string()? } else { &[] };
        let entry = table::find(headers, HEADER).filter(|entry| entry.kind == b'x');
        let r = &mut Reader::new(entry.ok_or(Malformed("message without a mesh envelope"))?.value);
        if r.u8()? != VERSION {
            return Err(Malformed("mesh envelope of an unknown version"));
        }
        let encoding = EncodingId(r.u8()?);
        let bits = match r.u8()? {
            bits if bits & CONFIRMED_BITS != CONFIRMED_BITS => bits,
            bits => bits & !CONFIRMED_BITS | RecordFlags::CONFIRMED.bits(),
        };
        let flags = RecordFlags::from_bits(bits).ok_or(Malformed("set of message flags"))?;
        let priority = r.u8()?;
        let ttl_ms = match r.u64()? {
            u64::MAX => NO_TTL,
            ms => TtlMs::new(ms.min(TTL_MS_MAX)),
        };
        Ok(Envelope {
            id: MessageId { salt: r.u64()?, queue: r.u64()?, sequence: r.u64()? },
            encoding,
            options: RecordOptions { ttl_ms, priority, flags },
            exchange: text(r)?,
            routing_key: text(r)?,
            annotations: match r.long_string()? {
                [] => None,
                bytes => Some(Arc::new(annotations(&mut Reader::new(bytes))?)),
            },
            head: r.rest(),
        })
    }
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    with_length(out, |out| out.extend_from_slice(text.as_bytes()));
}

/// No name is longer than MQTT's topics.
fn text<'a>(r: &mut Reader<'a>) -> Result<&'a str, Malformed> {
    let text = std::str::from_utf8(r.long_string()?).ok();
    text.filter(|text| text.len() <= usize::from(u16::MAX)).ok_or(Malformed("name"))
}

fn put_optional<T>(out: &mut Vec<u8>, value: Option<T>, put: impl FnOnce(&mut Vec<u8>, T)) {
    out.push(u8::from(value.is_some()));
    if let Some(value) = value {
        put(out, value);
    }
}

fn optional<'a, T>(
    r: &mut Reader<'a>,
    read: impl FnOnce(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<Option<T>, Malformed> {
    if r.u8()? == 0 { Ok(None) } else { read(r).map(Some) }
}

fn list<'a, T>(
    r: &mut Reader<'a>,
    read: impl Fn(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    let (mut items, mut r) = (Vec::new(), Reader::new(r.long_string()?));
    while !r.is_empty() {
        items.push(read(&mut r)?);
    }
    Ok(items)
}

fn name(r: &mut Reader<'_>) -> Result<Arc<str>, Malformed> {
    text(r).map(Arc::from)
}

fn put_number(out: &mut Vec<u8>, number: u64) {
    out.extend_from_slice(&number.to_be_bytes());
}

fn put_annotations(out: &mut Vec<u8>, annotations: &Annotations) {
    let Annotations {
        exchange,
        routing_key,
        deaths,
        delay_spent,
        recalled,
        mark,
        marked_for,
        stamp,
        headers,
        // The envelope has no field for it.
        redriven_at: _,
    } = annotations;
    for text in [exchange, routing_key, mark, marked_for] {
        put_optional(out, text.as_deref(), put_text);
    }
    out.extend([u8::from(*delay_spent), u8::from(*recalled)]);
    put_optional(out, *stamp, |out, stamp| {
        put_number(out, stamp.salt.0);
        put_number(out, stamp.at.0);
    });
    with_length(out, |out| deaths.iter().for_each(|death| put_death(out, death)));
    table::write(out, headers);
}

fn annotations(r: &mut Reader<'_>) -> Result<Annotations, Malformed> {
    Ok(Annotations {
        exchange: optional(r, name)?,
        routing_key: optional(r, name)?,
        mark: optional(r, name)?,
        marked_for: optional(r, name)?,
        delay_spent: r.u8()? != 0,
        recalled: r.u8()? != 0,
        stamp: optional(r, |r| Ok(Stamp { salt: IdSalt(r.u64()?), at: Time(r.u64()?) }))?,
        deaths: list(r, death)?,
        // Its limit on nesting is above that of consumers' headers (64), and below the log's (256).
        headers: table::read(r.long_string()?)?,
        redriven_at: None,
    })
}

fn put_death(out: &mut Vec<u8>, death: &Death) {
    put_text(out, &death.queue);
    out.extend(REASONS.iter().position(|reason| *reason == death.reason).map(|at| at as u8));
    put_number(out, death.count);
    put_number(out, death.first_at.0);
    put_text(out, &death.exchange);
    with_length(out, |out| death.routing_keys.iter().for_each(|key| put_text(out, key)));
    put_optional(out, death.original_ttl_ms, put_number);
}

fn death(r: &mut Reader<'_>) -> Result<Death, Malformed> {
    Ok(Death {
        queue: name(r)?,
        reason: *REASONS.get(usize::from(r.u8()?)).ok_or(Malformed("reason of a death"))?,
        count: r.u64()?.min(u32::MAX.into()),
        first_at: Time(r.u64()?),
        exchange: name(r)?,
        routing_keys: list(r, name)?,
        original_ttl_ms: optional(r, Reader::u64)?.map(|ms| ms.min(TTL_MS_MAX)),
    })
}

#[cfg(test)]
mod tests {
    use isthmus_model::{Table, Value};

    use super::*;

    #[test]
    fn an_envelope_survives_a_round_trip_and_no_truncation() {
        let death = Death {
            queue: "jobs".into(),
            reason: DeathReason::MaxLength,
            count: 3,
            first_at: Time(7),
            exchange: "x".into(),
            routing_keys: vec!["a".into(), "b".into()],
            original_ttl_ms: Some(9),
        };
        let nested = (0..64).fold(Value::Int(4), |inner, _| Value::List(vec![inner]));
        let annotations = Annotations {
            routing_key: Some("dead".into()),
            deaths: vec![death],
            delay_spent: true,
            mark: Some("mark".into()),
            stamp: Some(Stamp { salt: IdSalt(1), at: Time(2) }),
            headers: Table(vec![("reason".into(), nested)]),
            ..Annotations::default()
        };
        let envelope = Envelope {
            id: MessageId { salt: 1, queue: 2, sequence: 3 },
            encoding: EncodingId::MQTT,
            options: RecordOptions {
                ttl_ms: TtlMs::new(5),
                priority: 4,
                flags: RecordFlags::DURABLE.with(RecordFlags::CONFIRMED),
            },
            exchange: "amq.topic",
            routing_key: &"k".repeat(300),
            annotations: Some(Arc::new(annotations)),
            head: b"head",
        };
        let mut bytes = Vec::new();
        envelope.write(&mut bytes);
        assert_eq!(Envelope::read(&bytes), Ok(envelope));
        assert!((0..bytes.len()).all(|len| Envelope::read(&bytes[..len]).is_err()));
    }
}
