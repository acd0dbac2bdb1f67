//! The heads of copies of scheduled messages.

use isthmus_model::jobs::{CopyKind, JOB_ID, JobCopy};

use super::properties::MESSAGE_ID;
use super::stored::read_head;
use crate::codec::header;

/// See [`Encoding::job_head`](isthmus_model::Encoding::job_head).
pub(super) fn job_head(head: &[u8], copy: &JobCopy) -> Option<Vec<u8>> {
    let headers = read_head(head)?;
    let (rules, is_browsed) = (headers.rules(), copy.kind == CopyKind::Browsed);
    let message_id = copy.message_id_text();
    let mut out = Vec::with_capacity(head.len() + 80);
    out.push(head[0]);
    for raw in headers.raw() {
        match (raw.name, &message_id) {
            (name, _) if !copy.keeps(name) => {}
            ("persistent" | "expiration" | "expires" | "type", _) if is_browsed => {}
            (MESSAGE_ID, Some(id)) => header::write(&mut out, rules, MESSAGE_ID, id),
            ("expires", _) => {
                let at = copy.expiration(raw.value.trim().parse().unwrap_or(0));
                header::write(&mut out, rules, raw.name, &at.to_string());
            }
            _ => out.extend([raw.name, ":", raw.value, "\n"].concat().as_bytes()),
        }
    }
    if is_browsed {
        header::write(&mut out, rules, "type", JobCopy::BROWSED_TYPE);
    }
    header::write(&mut out, rules, JOB_ID, &copy.job_id);
    Some(out)
}
