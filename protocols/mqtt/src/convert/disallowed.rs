//! Characters for which an MQTT receiver may close the connection (section 1.5.4). Mosquitto and its
//! client library do; most others accept them.

use std::borrow::Cow;

use super::topic::is_topic_name;
use crate::codec::{Properties, PropertiesBuf, Property};

/// Whether `c` is a control character or a Unicode noncharacter.
pub fn is_disallowed(c: char) -> bool {
    c.is_control() || matches!(c, '\u{FDD0}'..='\u{FDEF}') || u32::from(c) & 0xFFFE == 0xFFFE
}

/// A Mosquitto bridge closes the connection for a topic with more separators.
const SEPARATORS_MAX: usize = 200;

/// Whether the topic of `routing_key` has too many levels for a Mosquitto bridge.
fn is_too_deep(routing_key: &str) -> bool {
    routing_key.bytes().filter(|byte| *byte == b'.').count() > SEPARATORS_MAX
}

/// Whether every client accepts the topic of `routing_key` as it is.
#[inline]
pub(crate) fn suits_every_client(routing_key: &str) -> bool {
    // Nearly all topics are short and printable ASCII, which one pass without branches shows.
    let is_plain = |byte: u8| (b' '..=b'~').contains(&byte) & (byte != b'*') & (byte != b'#');
    (1..=SEPARATORS_MAX).contains(&routing_key.len())
        && routing_key.bytes().fold(true, |all, byte| all & is_plain(byte))
        || is_topic_name(routing_key)
            && !routing_key.contains(is_disallowed)
            && !is_too_deep(routing_key)
}

/// Whether every client accepts the properties of a PUBLISH as they are.
#[inline]
pub(crate) fn properties_suit_every_client(properties: Properties<'_>) -> bool {
    let suits = |text: &str| {
        text.bytes().fold(true, |all, byte| all & (b' '..=b'~').contains(&byte))
            || !text.contains(is_disallowed)
    };
    properties.iter().all(|property| match property {
        Property::ContentType(text) | Property::ResponseTopic(text) => suits(text),
        Property::UserProperty(name, text) => suits(name) && suits(text),
        _ => true,
    })
}

/// `text` with a space for each disallowed character.
fn sanitised(text: &str) -> Cow<'_, str> {
    if text.contains(is_disallowed) { text.replace(is_disallowed, " ").into() } else { text.into() }
}

/// `routing_key` with a space for each disallowed character, and for each separator that is too many.
pub(crate) fn sanitised_key(routing_key: &str) -> String {
    let mut separators = 0;
    let replace = |c| {
        separators += usize::from(c == '.');
        if is_disallowed(c) || c == '.' && separators > SEPARATORS_MAX { ' ' } else { c }
    };
    routing_key.chars().map(replace).collect()
}

/// The properties of a PUBLISH with [`sanitised`] strings.
pub(crate) fn sanitised_properties(properties: Properties<'_>) -> PropertiesBuf {
    let mut out = PropertiesBuf::new();
    for property in properties {
        let pushed = match property {
            Property::ContentType(text) => out.push(Property::ContentType(&sanitised(text))),
            Property::ResponseTopic(text) => out.push(Property::ResponseTopic(&sanitised(text))),
            Property::UserProperty(name, text) => {
                out.push(Property::UserProperty(&sanitised(name), &sanitised(text)))
            }
            other => out.push(other),
        };
        debug_assert!(pushed.is_ok(), "a valid property only gets shorter");
    }
    out
}
