//! The heads of copies of scheduled messages.

use isthmus_model::Typed;
use isthmus_model::jobs::{CopyKind, JOB_ID, JobCopy};

use super::MESSAGE_ID;
use super::stored::Head;
use crate::codec::{EndpointId, MessageId, Text, values};

/// See [`Encoding::job_head`](isthmus_model::Encoding::job_head).
pub(super) fn job_head(head: &[u8], copy: &JobCopy) -> Option<Vec<u8>> {
    let mut head = Head::read(head).ok()?;
    let fields = &mut head.fields;
    match copy.kind {
        // As in ActiveMQ, the timestamp moves only with an expiration.
        CopyKind::Firing { waited_ms } if fields.expiration > 0 && fields.timestamp > 0 => {
            fields.timestamp = fields.timestamp.saturating_add(waited_ms);
        }
        CopyKind::Browsed => {
            fields.persistent = false;
            fields.subject = Some(Text(JobCopy::BROWSED_TYPE.as_bytes()));
        }
        _ => {}
    }
    fields.expiration = copy.expiration(fields.expiration);
    if let Some((producer, sequence)) = &copy.message_id {
        let producer = EndpointId { connection: Text(producer.as_bytes()), session: 1, value: 1 };
        head.id = MessageId { text: None, producer, sequence: *sequence, tag: 0 };
    }
    let keeps = |name: &str| copy.keeps(name) && (name != MESSAGE_ID || copy.message_id.is_none());
    let added = [(JOB_ID.to_owned(), Typed::String(copy.job_id.clone()))];
    let properties = values::edited_map(head.properties.unwrap_or_default(), keeps, &added);
    let mut out = Vec::with_capacity(256 + properties.len());
    Head { properties: Some(&properties), ..head }.write(&mut out);
    Some(out)
}
