//! An HTTP/1.1 response.

use std::cell::RefCell;
use std::time::{SystemTime, UNIX_EPOCH};

use hyper::StatusCode;

use crate::common::transport::{Payload, Response};

/// A response in its wire format. The values of its header fields are not escaped.
pub(super) struct EncodedResponse {
    head: Vec<u8>,
    body: Payload,
}

impl EncodedResponse {
    pub(super) fn new(response: Response) -> EncodedResponse {
        let mut encoded = EncodedResponse::without_length(response);
        encoded.add("content-length", itoa::Buffer::new().format(encoded.body.bytes.len()));
        encoded
    }

    #[inline]
    pub(super) fn without_length(mut response: Response) -> EncodedResponse {
        let status = response.status;
        let mut head = Vec::with_capacity(256);
        if status == 200 {
            head.extend_from_slice(b"HTTP/1.1 200 OK\r\n");
        } else {
            let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST);
            let reason = status.canonical_reason().unwrap_or_default();
            head.extend_from_slice(format!("HTTP/1.1 {} {reason}\r\n", status.as_str()).as_bytes());
        }
        write_date(&mut head, SystemTime::now());
        let mut encoded = EncodedResponse { head, body: std::mem::take(&mut response.body) };
        encoded.add("content-type", response.content_type);
        response.headers().for_each(|(name, value)| encoded.add(name, value));
        encoded
    }

    /// Adds a header field.
    #[inline(always)]
    pub(super) fn add(&mut self, name: &str, value: &str) {
        self.head.extend_from_slice(name.as_bytes());
        self.head.extend_from_slice(b": ");
        self.head.extend_from_slice(value.as_bytes());
        self.head.extend_from_slice(b"\r\n");
    }

    /// Leaves the body out, as the method HEAD asks.
    pub(super) fn omit_body(&mut self) {
        self.body = Payload::default();
    }

    /// The head and the body.
    pub(super) fn finish(mut self) -> (Vec<u8>, Payload) {
        self.head.extend_from_slice(b"\r\n");
        (self.head, self.body)
    }
}

/// Writes the field `date`, by which clients correct their clocks.
fn write_date(head: &mut Vec<u8>, now: SystemTime) {
    thread_local! {
        /// The last field that this thread has written, and its second.
        static LAST: RefCell<(Option<u64>, String)> = const { RefCell::new((None, String::new())) };
    }
    let now_s = Some(now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs());
    LAST.with_borrow_mut(|(second, field)| {
        if *second != now_s {
            (*second, *field) = (now_s, format!("date: {}\r\n", httpdate::HttpDate::from(now)));
        }
        head.extend_from_slice(field.as_bytes());
    });
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_date_follows_the_clock_in_both_directions() {
        for (ms, time) in [(0, "00:00"), (999, "00:00"), (61_000, "01:01"), (2_000, "00:02")] {
            let mut head = Vec::new();
            write_date(&mut head, UNIX_EPOCH + Duration::from_millis(ms));
            assert_eq!(head, format!("date: Thu, 01 Jan 1970 00:{time} GMT\r\n").as_bytes());
        }
    }
}
