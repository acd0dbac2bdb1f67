//! RabbitMQ's conversions between AMQP 0-9-1 and 1.0 (<https://www.rabbitmq.com/docs/conversions>).

use std::ops::Range;

use bytes::Bytes;
use isthmus_amqp10::codec::{
    Binary, Compound, Described, Encode, Encoded, Item, Properties, Sections, Symbol, code,
    descriptor,
};
use isthmus_amqp10::convert::Foreign;
use isthmus_amqp091::codec::fields::Fields;
use isthmus_amqp091::codec::table::{self, Entries};
use isthmus_amqp091::convert::to_neutral;
use isthmus_model::{EncodingId, Properties as Neutral, Value};
use percent_encoding::percent_decode_str;

use crate::message::{DELIVERY_COUNTS, Message, POSSIBLE_DUPLICATE, text_of};

/// The type of an AMQP 0-9-1 message whose body is encoded AMQP 1.0 sections.
const ENCODED_BODY: &[u8] = b"amqp-1.0";

/// The headers that hold the other sections, in their order. RabbitMQ 3 writes them, and 3 and 4 read
/// them.
pub(super) const SECTION_HEADERS: [&str; 3] =
    ["x-amqp-1.0-message-annotations", "x-amqp-1.0-properties", "x-amqp-1.0-app-properties"];
const FOOTER_HEADER: &str = "x-amqp-1.0-footer";

pub(super) const DEATHS: &str = "x-opt-deaths";

/// Until the year 10000. RabbitMQ's conversion overflows for an AMQP 0-9-1 timestamp in nanoseconds.
pub(super) const TIMES_MS: Range<i64> = 0..253_402_300_800_000;

/// What the AMQP 1.0 form of a message says about its publisher's protocol.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// It has something that AMQP 0-9-1 cannot express.
    Amqp10,
    /// It may be a conversion, so its AMQP 0-9-1 form may have more.
    Either,
}

pub(super) fn sections(message: &Message) -> Option<Sections<'_>> {
    Sections::read(&message.head.as_ref().filter(|(id, _)| *id == EncodingId::AMQP_1_0)?.1).ok()
}

/// Whether the body is one data section, which a stored head only announces.
fn is_plain_data(sections: &Sections<'_>) -> bool {
    let is_empty = || sections.body.plain().is_some();
    matches!(sections.body.kind(), Some((descriptor::DATA, _)))
        && sections.early_footer.is_null()
        && ({ sections.body }.take().is_err() || is_empty())
}

/// Appends a value of an AMQP 0-9-1 table. Returns whether RabbitMQ would convert that back to `item`.
fn write_value(out: &mut Vec<u8>, item: Item<'_>) -> bool {
    let number = item.as_i64().unwrap_or(0);
    let (kind, width, number, is_exact) = match item.code {
        code::TRUE | code::FALSE | code::BOOLEAN => {
            (b't', 1, (item.as_bool() == Some(true)).into(), true)
        }
        code::BYTE => (b'b', 1, number, true),
        code::UBYTE => (b'B', 1, number, true),
        code::SHORT => (b's', 2, number, true),
        code::USHORT => (b'u', 2, number, true),
        code::INT | code::SMALL_INT => (b'I', 4, number, true),
        code::UINT | code::SMALL_UINT | code::UINT0 => (b'i', 4, number, true),
        code::LONG | code::SMALL_LONG => (b'l', 8, number, true),
        code::ULONG | code::SMALL_ULONG | code::ULONG0 => (b'l', 8, number, false),
        code::TIMESTAMP => (b'T', 8, number / 1000, number % 1000 == 0),
        code::FLOAT | code::DOUBLE => {
            out.push(if item.code == code::FLOAT { b'f' } else { b'd' });
            out.extend_from_slice(item.data);
            return true;
        }
        code::BINARY8..=code::SYMBOL32 => {
            out.push(b'S');
            table::with_length(out, |out| out.extend_from_slice(item.data));
            return !matches!(item.code, code::SYMBOL8 | code::SYMBOL32);
        }
        code::LIST0 | code::LIST8..=code::ARRAY32 => return write_compound(out, item),
        _ => (b'V', 0, 0, item.is_null()),
    };
    out.push(kind);
    out.extend_from_slice(&number.to_be_bytes()[8 - width..]);
    is_exact
}

fn write_compound(out: &mut Vec<u8>, item: Item<'_>) -> bool {
    let mut is_exact = !matches!(item.code, code::ARRAY8 | code::ARRAY32);
    out.push(if item.is_map() { b'F' } else { b'A' });
    table::with_length(out, |out| {
        if item.is_map() {
            for (key, value) in item.entries() {
                is_exact &= write_entry(out, key.data, value);
            }
        } else {
            for value in item.items().into_iter().flatten().flatten() {
                is_exact &= write_value(out, value);
            }
        }
    });
    is_exact
}

fn write_entry(out: &mut Vec<u8>, name: &[u8], value: Item<'_>) -> bool {
    table::write_short_string(out, name);
    write_value(out, value) && name.len() < 256
}

fn write_deaths(out: &mut Vec<u8>, deaths: Item<'_>) {
    table::write_short_string(out, b"x-death");
    out.push(b'A');
    table::with_length(out, |out| {
        for death in deaths.items().into_iter().flatten().flatten() {
            out.push(b'F');
            table::with_length(out, |out| {
                for name in ["count", "reason", "queue", "exchange", "routing-keys"] {
                    write_entry(out, name.as_bytes(), death.get(name));
                }
                write_entry(out, b"time", death.get("first-time"));
                if let Some(ms) = death.get("ttl").as_u64() {
                    table::write_entry(out, "original-expiration", &Value::String(ms.to_string()));
                }
            });
        }
    });
}

/// The AMQP 0-9-1 headers, and whether they have all annotations and application properties.
pub(super) fn headers(sections: &Sections<'_>) -> (Vec<u8>, bool) {
    let (mut out, mut is_exact) = (Vec::new(), true);
    for (key, value) in sections.annotations.entries() {
        match key.as_str().unwrap_or_default() {
            "x-exchange" | "x-routing-key" => {}
            name if name.starts_with("x-basic-") || DELIVERY_COUNTS.contains(&name) => {}
            DEATHS => write_deaths(&mut out, value),
            "x-cc" => is_exact &= write_entry(&mut out, b"CC", value),
            "x-opt-rabbitmq-received-time" => {
                let ms = Value::Int(value.as_i64().unwrap_or(0));
                table::write_entry(&mut out, "timestamp_in_ms", &ms);
            }
            name => is_exact &= write_entry(&mut out, key.data, value) && name.starts_with("x-"),
        }
    }
    for (key, value) in sections.application.entries() {
        is_exact &= write_entry(&mut out, key.data, value)
            && !(key.data.starts_with(b"x-") || value.is_map() || value.is_list());
    }
    (out, is_exact)
}

/// Whether AMQP 0-9-1 has a field for each of them.
fn are_basic(all: &Properties<'_>) -> bool {
    let is_basic_id = |id: Item<'_>| {
        id.data.len() < 256
            && matches!(id.code, code::NULL | code::UUID | code::STRING8 | code::STRING32)
    };
    all.to.or(all.subject).or(all.reply_to_group_id).is_none()
        && all.group_sequence.is_none()
        && all.absolute_expiry_time.is_none()
        && all.creation_time.is_none_or(|at| at.0 % 1000 == 0 || !TIMES_MS.contains(&at.0))
        && all.group_id.is_none_or(|id| id.len() < 256)
        // RabbitMQ 4.0 and 4.1 leave the name of a reply queue as it is.
        && all.reply_to.is_none_or(|to| !to.starts_with("/exchanges/"))
        && is_basic_id(all.message_id)
        && is_basic_id(all.correlation_id)
}

/// A message that is invalid as AMQP 1.0 may be valid as AMQP 0-9-1, whose strings are any bytes.
pub(crate) fn origin(message: &Message) -> Origin {
    let is_basic = |it: Sections<'_>| {
        is_plain_data(&it) && it.properties().is_ok_and(|all| are_basic(&all)) && headers(&it).1
    };
    if sections(message).is_none_or(is_basic) { Origin::Either } else { Origin::Amqp10 }
}

/// The AMQP 0-9-1 head that RabbitMQ makes of an AMQP 1.0 message.
fn basic_head(message: &Message) -> Option<Vec<u8>> {
    let sections = sections(message)?;
    let (all, headers) = (sections.properties().ok()?, headers(&sections).0);
    let Neutral { message_id, correlation_id, .. } = &message.properties;
    let ids = [(all.message_id, message_id), (all.correlation_id, correlation_id)].map(
        |(id, neutral)| {
            let uuid = id.fixed().filter(|_| id.code == code::UUID);
            let urn = uuid.map(|id| format!("urn:uuid:{}", isthmus_aws_mapping::text::uuid(&id)));
            urn.or(neutral.as_ref().map(text_of))
        },
    );
    let reply_to: Option<Vec<u8>> = all.reply_to.map(|to| match to.strip_prefix("/queues/") {
        Some(queue) => percent_decode_str(queue).collect(),
        None => to.into(),
    });
    // RabbitMQ 3.12 and earlier store these in annotations.
    let basic = |name: &str| sections.annotations.get(&format!("x-basic-{name}"));
    let is_durable = sections.header.durable || basic("delivery-mode").as_u64() == Some(2);
    let ttl = sections.header.ttl.map(|ms| ms.to_string());
    let fields = Fields {
        content_type: all.content_type.map(|it| it.0.as_bytes()),
        content_encoding: all.content_encoding.map(|it| it.0.as_bytes()),
        headers: (!headers.is_empty()).then_some(&headers),
        delivery_mode: Some(1 + u8::from(is_durable)),
        priority: sections.header.priority.or(basic("priority").as_u64().map(|it| it as u8)),
        correlation_id: ids[1].as_ref().map(String::as_bytes),
        reply_to: reply_to.as_deref(),
        expiration: ttl.as_deref().or(basic("expiration").as_str()).map(str::as_bytes),
        message_id: ids[0].as_ref().map(String::as_bytes),
        timestamp_s: all.creation_time.map(|at| (at.0 / 1000).cast_unsigned()),
        kind: basic("type").as_str().map(str::as_bytes),
        user_id: all.user_id.map(|it| it.0),
        app_id: all.group_id.or(basic("app-id").as_str()).map(str::as_bytes),
        cluster_id: None,
    };
    Some(fields.write())
}

/// Reverses RabbitMQ's conversion of a message of [`Origin::Either`].
pub(crate) fn convert_to_amqp091(message: &mut Message) {
    if let Some(head) = basic_head(message) {
        (message.properties, message.keeps_head) = (to_neutral(&head), true);
        if let Some((_, first)) = message.head.replace((EncodingId::AMQP_0_9_1, head.into())) {
            super::pair::join(message, &Sections::read(&first).unwrap_or_default());
        }
    }
}

/// The sections of [`SECTION_HEADERS`], without delivery counts. A missing one is empty.
fn encoded(sections: &Sections<'_>, is_marked: bool) -> [Vec<u8>; 3] {
    let mut annotations = Encoded::default();
    let mut map = Compound::map(&mut annotations.0);
    for (key, value) in sections.annotations.entries() {
        if !DELIVERY_COUNTS.iter().any(|name| key.is(name)) {
            map.insert(&key, &value);
        }
    }
    if is_marked && sections.annotations.get(POSSIBLE_DUPLICATE).is_null() {
        map.insert(&Symbol(POSSIBLE_DUPLICATE), &true);
    }
    map.end();
    let all = [
        (descriptor::MESSAGE_ANNOTATIONS, annotations.item()),
        (descriptor::PROPERTIES, sections.properties),
        (descriptor::APPLICATION_PROPERTIES, sections.application),
    ];
    all.map(|(descriptor, section)| encoded_section(descriptor, section))
}

pub(super) fn encoded_section(descriptor: u64, section: Item<'_>) -> Vec<u8> {
    if section.is_null() { Vec::new() } else { Encoded::of(&Described(descriptor, section)).0 }
}

/// Has an AMQP 1.0 message stored with its own bytes, even if it needs the marker of a duplicate.
pub(super) fn keep_amqp10(message: &mut Message) {
    let Some(sections) = sections(message).filter(|_| message.rejection.is_none()) else { return };
    let mut head = Encoded::of(&sections.header).0;
    head.extend(encoded(&sections, message.redelivered).concat());
    head.extend(encoded_section(descriptor::FOOTER, sections.early_footer));
    head.extend_from_slice(sections.body.0);
    if message.redelivered {
        message.mark_possible_duplicate();
    }
    (message.head, message.keeps_head) = (Some((EncodingId::AMQP_1_0, head.into())), true);
}

/// The headers, except those that `is_removed` accepts.
fn without(fields: Fields<'_>, is_removed: impl Fn(&[u8]) -> bool) -> Vec<u8> {
    let entries = Entries::new(fields.headers.unwrap_or_default()).map_while(Result::ok);
    entries.filter(|it| !is_removed(it.name)).flat_map(|it| it.raw).copied().collect()
}

/// Removes from an AMQP 0-9-1 head what a quorum queue adds to a second delivery.
pub(super) fn remove_delivery_counts(head: &mut Vec<u8>) {
    let Ok(fields) = Fields::read(head) else { return };
    let kept = without(fields, |name| DELIVERY_COUNTS.iter().any(|it| it.as_bytes() == name));
    if kept.len() < fields.headers.unwrap_or_default().len() {
        *head = Fields { headers: (!kept.is_empty()).then_some(&kept), ..fields }.write();
    }
}

fn has_decimal(value: &Value) -> bool {
    match value {
        Value::List(items) => items.iter().any(has_decimal),
        Value::Map(entries) => entries.0.iter().any(|(_, value)| has_decimal(value)),
        value => matches!(value, Value::Decimal { .. }),
    }
}

/// Whether RabbitMQ fails to convert this header to AMQP 1.0. It skips most tables and arrays.
pub(super) fn is_unconvertible((name, value): &(String, Value)) -> bool {
    matches!(value, Value::Decimal { .. }) || name.starts_with("x-") && has_decimal(value)
}

/// The AMQP 0-9-1 head and body from which RabbitMQ restores an AMQP 1.0 message.
pub(crate) fn wrapped(message: &Message) -> Option<(Vec<u8>, Bytes)> {
    let (sections, head) = (sections(message)?, basic_head(message)?);
    let fields = Fields::read(&head).ok()?;
    // RabbitMQ would route by these.
    let mut headers = without(fields, |name| name == b"CC" || name == b"BCC");
    let marker = message.properties.headers.get(POSSIBLE_DUPLICATE);
    if let Some(marker) = marker.filter(|_| table::find(&headers, POSSIBLE_DUPLICATE).is_none()) {
        table::write_entry(&mut headers, POSSIBLE_DUPLICATE, marker);
    }
    let footer = (FOOTER_HEADER, encoded_section(descriptor::FOOTER, sections.early_footer));
    let all = SECTION_HEADERS.into_iter().zip(encoded(&sections, marker.is_some())).chain([footer]);
    for (name, section) in all.filter(|(_, section)| !section.is_empty()) {
        write_entry(&mut headers, name.as_bytes(), Item { code: code::BINARY32, data: &section });
    }
    let (kind, body) = if is_plain_data(&sections) || sections.body.0.is_empty() {
        (fields.kind, message.body.clone())
    } else {
        let is_whole = { sections.body }.take().is_ok();
        let rest = if is_whole { &[][..] } else { &message.body[..] };
        (Some(ENCODED_BODY), [sections.body.0, rest].concat().into())
    };
    let ttl = message.properties.expiry_ms.map(|ms| ms.min(u32::MAX.into()).to_string());
    let expiration = ttl.as_ref().map(String::as_bytes).filter(|_| fields.expiration.is_some());
    Some((
        Fields { headers: Some(&headers), kind, expiration, user_id: None, ..fields }.write(),
        body,
    ))
}

/// The AMQP 1.0 message that an AMQP 0-9-1 message carries, if it does.
pub(crate) fn unwrapped(head: &[u8], body: &[u8]) -> Option<Vec<u8>> {
    let fields = Fields::read(head).ok()?;
    let section = |name: &str| Some(table::find(fields.headers?, name)?.value);
    let (carried, is_encoded) = (SECTION_HEADERS.map(section), fields.kind == Some(ENCODED_BODY));
    if !is_encoded && carried == [None; 3] {
        return None;
    }
    let mut neutral = Neutral { subject: None, ..to_neutral(head) };
    neutral.headers.0.retain(|(name, _)| !name.starts_with("x-amqp-1.0-"));
    let converted = Foreign::new(&neutral, &[]).head();
    let converted = Sections::read(&converted).ok()?;
    let mut out = Encoded::of(&converted.header).0;
    for (carried, converted) in carried.into_iter().zip(encoded(&converted, false)) {
        out.extend_from_slice(carried.unwrap_or(&converted));
    }
    match is_encoded {
        true => out.extend_from_slice(body),
        false => Described(descriptor::DATA, Binary(body)).encode(&mut out),
    }
    out.extend_from_slice(section(FOOTER_HEADER).unwrap_or_default());
    Some(out)
}

/// Replaces an AMQP 0-9-1 message with the valid AMQP 1.0 message that it carries, if any.
pub(crate) fn unwrap(message: &mut Message, now_ms: u64) {
    let bytes = message.head.as_ref().and_then(|(_, head)| unwrapped(head, &message.body));
    let inner = bytes.map(|bytes| crate::amqp10::source::message(bytes, "", false, now_ms));
    if let Some(Message { properties, head, body, rejection: None, .. }) = inner {
        let offset = message.properties.headers.get(crate::stream::OFFSET).cloned();
        (message.properties, message.head, message.body) = (properties, head, body);
        offset.into_iter().for_each(|offset| message.set_header(crate::stream::OFFSET, offset));
        keep_amqp10(message);
    }
}
