//! An HTTP/1.1 response.

use std::io::Write;
use std::time::SystemTime;

use bytes::Bytes;
use hyper::StatusCode;

/// A response. The values of its header fields are the broker's own, never a client's.
pub(super) struct Response {
    head: Vec<u8>,
    body: Bytes,
}

impl Response {
    pub(super) fn new(status: u16, content_type: &str, body: Bytes) -> Response {
        let mut head = Vec::with_capacity(256);
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST);
        let reason = status.canonical_reason().unwrap_or_default();
        for part in ["HTTP/1.1 ", status.as_str(), " ", reason, "\r\n"] {
            head.extend_from_slice(part.as_bytes());
        }
        // Clients correct their clocks by it. Writing to a vector does not fail.
        let _ = write!(head, "date: {}\r\n", httpdate::HttpDate::from(SystemTime::now()));
        let len = body.len();
        let mut response = Response { head, body };
        response.add("content-type", content_type);
        response.add("content-length", itoa::Buffer::new().format(len));
        response
    }

    /// Adds a header field.
    #[inline]
    pub(super) fn add(&mut self, name: &str, value: &str) {
        for part in [name, ": ", value, "\r\n"] {
            self.head.extend_from_slice(part.as_bytes());
        }
    }

    /// Leaves the body out, as the method HEAD asks.
    pub(super) fn omit_body(&mut self) {
        self.body = Bytes::new();
    }

    /// The head and the body.
    pub(super) fn finish(mut self) -> (Vec<u8>, Bytes) {
        self.head.extend_from_slice(b"\r\n");
        (self.head, self.body)
    }
}
