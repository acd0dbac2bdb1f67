//! The heads of copies of scheduled messages.

use isthmus_model::SCHEDULED_DELAY;
use isthmus_model::jobs::{CopyKind, JOB_ID, JobCopy};

use super::outgoing::write_section;
use crate::codec::{
    Compound, Described, Encode, Encoded, Item, Properties, Sections, Timestamp, descriptor,
};

/// See [`Encoding::job_head`](isthmus_model::Encoding::job_head).
pub(super) fn job_head(head: &[u8], copy: &JobCopy) -> Option<Vec<u8>> {
    let mut sections = Sections::read(head).ok()?;
    let mut out = Vec::with_capacity(head.len() + 160);
    let is_browsed = copy.kind == CopyKind::Browsed;
    if is_browsed {
        (sections.header.durable, sections.header.ttl) = (false, None);
    }
    sections.header.encode(&mut out);
    // The delay is the only one, and other protocols are told that it is spent.
    if !matches!(copy.kind, CopyKind::Firing { .. }) {
        write_section(&mut out, descriptor::DELIVERY_ANNOTATIONS, sections.delivery_annotations);
    }
    let keeps = |key: &Item<'_>| {
        key.as_str().is_none_or(|name| copy.keeps(name) && (is_browsed || name != SCHEDULED_DELAY))
    };
    if !sections.annotations.is_null() {
        Described(descriptor::MESSAGE_ANNOTATIONS, ()).encode(&mut out);
        let mut map = Compound::map(&mut out);
        let kept = sections.annotations.entries().filter(|(key, _)| keeps(key));
        kept.for_each(|(key, value)| map.insert(&key, &value));
        map.end();
    }
    match copy.kind {
        CopyKind::Delayed => write_section(&mut out, descriptor::PROPERTIES, sections.properties),
        _ => write_properties(&mut out, sections.properties().ok()?, copy),
    }
    Described(descriptor::APPLICATION_PROPERTIES, ()).encode(&mut out);
    let mut map = Compound::map(&mut out);
    let kept = sections.application.entries().filter(|(key, _)| keeps(key));
    kept.for_each(|(key, value)| map.insert(&key, &value));
    map.insert(JOB_ID, copy.job_id.as_str());
    map.end();
    write_section(&mut out, descriptor::FOOTER, sections.early_footer);
    out.extend_from_slice(sections.body.0);
    Some(out)
}

fn write_properties(out: &mut Vec<u8>, sent: Properties<'_>, copy: &JobCopy) {
    let id = copy.message_id_text().map(|id| Encoded::of(&id.as_str()));
    let expiry = sent.absolute_expiry_time.map(|at| copy.expiration(at.0)).filter(|at| *at > 0);
    Properties {
        message_id: id.as_ref().map_or(sent.message_id, Encoded::item),
        absolute_expiry_time: expiry.map(Timestamp),
        subject: match copy.kind {
            CopyKind::Browsed => Some(JobCopy::BROWSED_TYPE),
            _ => sent.subject,
        },
        ..sent
    }
    .encode(out);
}
