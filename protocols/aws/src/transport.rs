//! Requests and responses as the endpoint sees them, whichever HTTP server carries them.

mod headers;

use std::time::Duration;

use bytes::{Bytes, BytesMut};

pub(crate) use self::headers::{Headers, ascii};

/// How long the body of a request may take.
pub(crate) const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// A request without its body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head<'r> {
    pub(crate) method: &'r str,
    /// As it came, with its percent signs.
    pub(crate) path: &'r str,
    /// As it came; empty if there is none.
    pub(crate) query: &'r str,
    pub(crate) headers: &'r Headers,
}

/// The body of a request. It is read on demand, because its limit depends on the head.
pub(crate) trait RequestBody: Send {
    /// Whether it may have more than `bytes`.
    fn may_exceed(&self, bytes: usize) -> bool;

    /// Whether the client has announced more than `bytes` that are not read yet.
    fn announces_more_than(&self, bytes: usize) -> bool;

    /// Reads at most `max` bytes, within [`BODY_TIMEOUT`]. Memory is allocated for what has
    /// arrived, not for what was announced.
    fn read_body(&mut self, max: usize)
    -> impl Future<Output = Result<BytesMut, BodyError>> + Send;

    /// Completes when the client has disconnected.
    fn closed(&mut self) -> impl Future<Output = ()> + Send;
}

/// Why a body was not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyError {
    TooLarge,
    TimedOut,
    /// The connection has ended, or chunks are malformed.
    Broken,
}

/// A response. The values of its header fields are the broker's own, never a client's.
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) content_type: &'static str,
    /// The fields that only errors have.
    pub(crate) error_headers: Vec<(&'static str, String)>,
    pub(crate) request_id: Option<String>,
    pub(crate) body: Bytes,
    /// The client must open a new connection for its next request.
    pub(crate) must_close: bool,
}

impl Response {
    pub(crate) fn new(status: u16, content_type: &'static str, body: Bytes) -> Response {
        let error_headers = Vec::new();
        Response { status, content_type, error_headers, request_id: None, body, must_close: false }
    }

    /// The header fields beside the content type and those that the HTTP server adds.
    pub(crate) fn headers(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let of_error = self.error_headers.iter().map(|(name, value)| (*name, value.as_str()));
        of_error.chain(self.request_id.as_deref().map(|id| ("x-amzn-requestid", id)))
    }
}
