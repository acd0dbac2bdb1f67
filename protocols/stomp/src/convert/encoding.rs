//! The heads of STOMP messages, for whoever must see a property of one.

use isthmus_model::jobs::JobCopy;
use isthmus_model::{Encoding, Properties, Table};

use super::properties::{DELAY, GROUP_ID, header_of, timestamp_ms, to_neutral, user_headers};
use super::stored::read_head;
use crate::codec::frame::are_valid;
use crate::codec::truth;
use crate::destination::address_of;

/// Reads heads of stored STOMP messages
/// ([`EncodingId::STOMP`](isthmus_model::EncodingId::STOMP)).
#[derive(Clone, Copy, Debug, Default)]
pub struct StompEncoding;

impl Encoding for StompEncoding {
    fn headers(&self, head: &[u8]) -> Table {
        user_headers(head)
    }

    fn more_routing_keys(&self, _head: &[u8]) -> Vec<String> {
        Vec::new()
    }

    fn property(&self, head: &[u8], name: &str) -> Option<String> {
        let headers = read_head(head)?;
        match name {
            "delivery_mode" => {
                let durable =
                    headers.get("persistent").and_then(|value| truth(&value)) == Some(true);
                Some(if durable { "2" } else { "1" }.to_owned())
            }
            "timestamp" => {
                let ms = timestamp_ms(&headers.get("timestamp")?)?;
                Some(ms.div_euclid(1000).to_string())
            }
            "reply_to" => Some(address_of(&headers.get("reply-to")?).into_owned()),
            name => Some(headers.get(header_of(name)?)?.into_owned()),
        }
    }

    fn is_well_formed(&self, head: &[u8], body: &[u8]) -> bool {
        read_head(head).is_some_and(|headers| {
            // Without a length, a NUL in the body would end the subscriber's frame.
            are_valid(headers)
                && (headers.get("content-length").is_some() || memchr::memchr(0, body).is_none())
        })
    }

    fn job_head(&self, head: &[u8], copy: &JobCopy) -> Option<Vec<u8>> {
        super::job::job_head(head, copy)
    }

    fn is_jms(&self, head: &[u8]) -> bool {
        // RabbitMQ's clients use neither header.
        read_head(head)
            .is_some_and(|headers| headers.get("expires").or(headers.get(DELAY)).is_some())
    }

    fn may_have_group(&self, head: &[u8]) -> bool {
        memchr::memchr_iter(b'J', head).any(|at| head[at..].starts_with(GROUP_ID.as_bytes()))
    }

    fn properties(&self, head: &[u8]) -> Properties {
        to_neutral(head).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_that_would_break_a_frame_is_not_well_formed() {
        let is_fine = |head: &[u8], body: &[u8]| StompEncoding.is_well_formed(head, body);
        assert!(is_fine(b"\x02a:b\n", b"c") && is_fine(b"\x02content-length:1\n", b"\0"));
        assert!(!is_fine(b"\x02a:b\n", b"\0"));
        for head in ["", "\x03a:b\n", "\x02a:b", "\x02a:\0\n", "\x02a:b\n\nc:d\n", "\x02a:\\x\n"] {
            assert!(!is_fine(head.as_bytes(), b""), "{head:?}");
        }
    }
}
