//! Characters for which an MQTT receiver may close the connection (section 1.5.4). Mosquitto and its
//! client library do; most others accept them.

use std::borrow::Cow;

use crate::codec::{Properties, PropertiesBuf, Property};

/// Whether `c` is a control character or a Unicode noncharacter.
pub fn is_disallowed(c: char) -> bool {
    c.is_control() || matches!(c, '\u{FDD0}'..='\u{FDEF}') || u32::from(c) & 0xFFFE == 0xFFFE
}

/// `text` with a space for each disallowed character.
pub(crate) fn sanitised(text: &str) -> Cow<'_, str> {
    if text.contains(is_disallowed) { text.replace(is_disallowed, " ").into() } else { text.into() }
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
