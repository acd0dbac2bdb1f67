//! A `user-id` that nobody has verified. Receivers trust that field, so the name moves to an
//! application property.

use isthmus_model::jms::USER;

use super::USER_ID;
use super::outgoing::write_section;
use crate::codec::{Compound, Described, Encode, Properties, Sections, descriptor};

/// Writes both property sections. Without `keeps_jms_user`, `JMSXUserID` counts as a claim too.
pub(super) fn write_properties(out: &mut Vec<u8>, sections: &Sections<'_>, keeps_jms_user: bool) {
    let properties = sections.properties().unwrap_or_default();
    let in_field = properties.user_id.map(|user| user.0).filter(|user| !user.is_empty());
    let jms_user = || sections.application.entries().find(|(key, _)| key.as_str() == Some(USER));
    let in_property = || jms_user().filter(|_| !keeps_jms_user).map(|(_, user)| user.data);
    let Some(claimed) = in_field.or_else(in_property) else {
        write_section(out, descriptor::PROPERTIES, sections.properties);
        return write_section(out, descriptor::APPLICATION_PROPERTIES, sections.application);
    };
    Properties { user_id: None, ..properties }.encode(out);
    Described(descriptor::APPLICATION_PROPERTIES, ()).encode(out);
    let mut map = Compound::map(out);
    for (key, value) in sections.application.entries() {
        let name = key.as_str();
        if name != Some(USER_ID) && (keeps_jms_user || name != Some(USER)) {
            map.insert(&key, &value);
        }
    }
    map.insert(USER_ID, &*String::from_utf8_lossy(claimed));
    map.end();
}

/// `message` with its `user-id` moved, if it is valid and names somebody other than `login`.
pub fn without_claimed_user(message: &[u8], login: &str) -> Option<Vec<u8>> {
    let sections = Sections::read(message).ok()?;
    let user = sections.properties().ok()?.user_id?.0;
    if user.is_empty() || user == login.as_bytes() || sections.check().is_err() {
        return None;
    }
    let mut out = Vec::with_capacity(message.len() + 64);
    sections.header.encode(&mut out);
    write_section(&mut out, descriptor::DELIVERY_ANNOTATIONS, sections.delivery_annotations);
    write_section(&mut out, descriptor::MESSAGE_ANNOTATIONS, sections.annotations);
    write_properties(&mut out, &sections, true);
    write_section(&mut out, descriptor::FOOTER, sections.early_footer);
    out.extend_from_slice(sections.body.0);
    Some(out)
}
