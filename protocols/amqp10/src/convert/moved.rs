//! The AMQP 1.0 form of a message that was moved from RabbitMQ and is stored as AMQP 0-9-1 (ADR 34).

use isthmus_model::federation::POSSIBLE_DUPLICATE;
use isthmus_model::jms::USER;
use isthmus_model::{Encoding, EncodingId, Value};

use super::outgoing::write_section;
use crate::codec::{Compound, Described, Encode, Sections, descriptor};

/// The start of the header that has its sections: a `BCC` of bytes, which AMQP 0-9-1 clients can
/// neither publish nor see.
pub const CARRIER: &[u8] = b"\x03BCCx";

/// Whether a stored head may have that header.
pub fn may_carry(id: EncodingId, head: &[u8]) -> bool {
    id == EncodingId::AMQP_0_9_1 && head.windows(CARRIER.len()).any(|bytes| bytes == CARRIER)
}

/// The `converted` head with the sections that the `stored` one carries, if it does.
#[cold]
pub(super) fn restore(encoding: &dyn Encoding, stored: &[u8], converted: &[u8]) -> Option<Vec<u8>> {
    let headers = encoding.headers(stored);
    let Value::Binary(carried) = headers.get("BCC")? else { return None };
    let (carried, converted) = (Sections::read(carried).ok()?, Sections::read(converted).ok()?);
    // A bridge may have made this header of another protocol's, so it is not trusted.
    carried.check().ok()?;
    let user = carried.properties().ok()?.user_id;
    let names_user = carried.application.entries().any(|(key, _)| key.as_str() == Some(USER));
    if names_user || user.is_some() && user != converted.properties().ok()?.user_id {
        return None;
    }
    let mut out = Vec::new();
    converted.header.encode(&mut out);
    write_annotations(&mut out, &carried, &converted);
    write_section(&mut out, descriptor::PROPERTIES, carried.properties);
    write_section(&mut out, descriptor::APPLICATION_PROPERTIES, carried.application);
    out.extend_from_slice(converted.body.0);
    Some(out)
}

/// Writes the `carried` annotations, and the duplicate marker if the `converted` message has it.
pub(super) fn write_annotations(
    out: &mut Vec<u8>,
    carried: &Sections<'_>,
    converted: &Sections<'_>,
) {
    let marker = converted.annotations.entries().filter(|(key, _)| key.is(POSSIBLE_DUPLICATE));
    let others = carried.annotations.entries().filter(|(key, _)| !key.is(POSSIBLE_DUPLICATE));
    Described(descriptor::MESSAGE_ANNOTATIONS, ()).encode(out);
    let mut map = Compound::map(out);
    others.chain(marker).for_each(|(key, value)| map.insert(&key, &value));
    map.end();
}
