//! Joins the two forms of a message that either version of AMQP may have published.

use isthmus_amqp10::codec::{Compound, Encoded, Item, Sections, code, descriptor};
use isthmus_amqp10::convert::Foreign;
use isthmus_amqp10::convert::moved::CARRIER;
use isthmus_amqp091::codec::fields::Fields;
use isthmus_amqp091::codec::table::{self, Entries, Entry};
use isthmus_model::{EncodingId, Value};

use super::forms::{self, SECTION_HEADERS, encoded_section};
use crate::amqp091::head::with_headers;
use crate::message::{DELIVERY_COUNTS, Message};

fn entries(headers: &[u8]) -> impl Iterator<Item = Entry<'_>> {
    Entries::new(headers).map_while(Result::ok)
}

/// Whether `head` can be the AMQP 0-9-1 form of `first`, by what every RabbitMQ 4 converts exactly.
pub(super) fn is_match(first: &Message, head: &[u8]) -> bool {
    let Some((sections, fields)) = forms::sections(first).zip(Fields::read(head).ok()) else {
        return true;
    };
    let (all, actual) = (sections.properties().unwrap_or_default(), fields.headers.unwrap_or(&[]));
    let has = |name: &str| table::find(actual, name).is_some();
    if SECTION_HEADERS.into_iter().any(has) {
        return true;
    }
    let is_same_id = |id: Item<'_>, text: Option<&[u8]>| match id.fixed() {
        Some(uuid) if id.code == code::UUID => {
            let urn = format!("urn:uuid:{}", isthmus_aws_mapping::text::uuid(&uuid));
            text.is_some_and(|text| text.eq_ignore_ascii_case(urn.as_bytes()))
        }
        _ => id.data == text.unwrap_or_default(),
    };
    let created_s = all.creation_time.map(|at| at.0).filter(|ms| forms::TIMES_MS.contains(ms));
    let created_s = created_s.map(|ms| ms.cast_unsigned() / 1000);
    let stamped_s = fields.timestamp_s.filter(|s| *s < forms::TIMES_MS.end.cast_unsigned() / 1000);
    let expected = forms::headers(&sections).0;
    // Of several headers with one name, RabbitMQ delivers only one.
    let is_expected = |entry: Entry<'_>| {
        let mut named = entries(&expected).filter(|it| it.name == entry.name).peekable();
        named.peek().is_none() || named.any(|it| it.value == entry.value)
    };
    is_same_id(all.message_id, fields.message_id)
        && is_same_id(all.correlation_id, fields.correlation_id)
        && all.group_id.map(str::as_bytes) == fields.app_id
        // RabbitMQ's interceptor stamps only one of the forms.
        && (stamped_s.is_none() || created_s == stamped_s || has("timestamp_in_ms"))
        && entries(actual).filter(|it| b"SxlIis".contains(&it.kind)).all(is_expected)
}

/// The annotations that the broker does not write at each delivery.
fn own_annotations<'a>(sections: &Sections<'a>) -> Vec<(Item<'a>, Item<'a>)> {
    let written = ["x-exchange", "x-routing-key", crate::stream::OFFSET];
    let is_written = |key: Item<'_>| written.iter().chain(&DELIVERY_COUNTS).any(|it| key.is(it));
    sections.annotations.entries().filter(|(key, _)| !is_written(*key)).collect()
}

/// Adds to an AMQP 0-9-1 message its AMQP 1.0 form, unless this broker's conversion gives the same.
pub(super) fn join(message: &mut Message, first: &Sections<'_>) {
    let Some((EncodingId::AMQP_0_9_1, head)) = &mut message.head else { return };
    let verified_user = message.properties.user_id.clone();
    let converted = Foreign { verified_user, ..Foreign::new(&message.properties, &[]) }.head();
    let (converted, own) = (Sections::read(&converted).unwrap_or_default(), own_annotations(first));
    if converted.properties().ok() == first.properties().ok()
        && converted.application.entries().eq(first.application.entries())
        && own_annotations(&converted) == own
    {
        return;
    }
    let mut annotations = Encoded::default();
    let mut map = Compound::map(&mut annotations.0);
    own.iter().for_each(|(key, value)| map.insert(key, value));
    map.end();
    let mut added = CARRIER.to_vec();
    table::with_length(&mut added, |out| {
        out.extend(encoded_section(descriptor::MESSAGE_ANNOTATIONS, annotations.item()));
        out.extend(encoded_section(descriptor::PROPERTIES, first.properties));
        out.extend(encoded_section(descriptor::APPLICATION_PROPERTIES, first.application));
    });
    // Consumers get no table at all if it has only the carrier.
    if Fields::read(head).is_ok_and(|fields| fields.headers.is_some_and(<[u8]>::is_empty)) {
        table::write_entry(&mut added, "BCC", &Value::List(Vec::new()));
    }
    if let Some(joined) = with_headers(head, &added) {
        *head = joined.into();
    }
}

/// The `head` of a joined message that goes back, if RabbitMQ would otherwise turn its binary
/// application properties into strings.
pub(crate) fn with_binary_properties(message: &Message, head: &[u8]) -> Option<Vec<u8>> {
    let Some((EncodingId::AMQP_0_9_1, stored)) = &message.head else { return None };
    let headers = Fields::read(stored).ok()?.headers?;
    let carrier = entries(headers).find(|it| it.raw.starts_with(CARRIER))?;
    let application = Sections::read(carrier.value).ok()?.application;
    // RabbitMQ itself makes binary values of other strings.
    let is_text = |it: &[u8]| it.len() <= 4096 && !it.contains(&0) && str::from_utf8(it).is_ok();
    application.entries().find(|(key, value)| {
        matches!(value.code, code::BINARY8 | code::BINARY32)
            && is_text(value.data)
            && entries(headers).any(|it| it.name == key.data && it.kind == b'S')
    })?;
    let section = encoded_section(descriptor::APPLICATION_PROPERTIES, application);
    let mut added = Vec::new();
    table::write_entry(&mut added, SECTION_HEADERS[2], &Value::Binary(section));
    with_headers(head, &added)
}
