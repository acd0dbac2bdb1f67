//! Requests and responses as the endpoint sees them, whichever HTTP server carries them.

mod headers;

use std::time::Duration;

use bytes::{Bytes, BytesMut};

pub(crate) use self::headers::{Headers, ascii};
use crate::common::budget::Reservation;

/// How long a connection may be idle between requests. Clients keep theirs for the next one.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(120);

/// How long the head of a request may take from its first byte on. Clients that have signed nothing
/// yet must send a whole head within that time: the broker's connections are limited, and anybody
/// can open one.
pub(crate) const HEAD_TIMEOUT: Duration = Duration::from_secs(8);

/// How long the body of a request may take.
pub(crate) const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a client may take to read more of its response, which stays in memory until then.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a client has to close its side after its last response.
pub(crate) const LINGER: Duration = Duration::from_secs(2);

/// The largest head.
pub(crate) const HEAD_BYTES_MAX: usize = 16 * 1024;

/// How much is read of a body that nobody wants, and thrown away. A client that is still sending
/// when its connection is closed may lose the response, which says what is wrong.
pub(crate) const DISCARDED_BYTES_MAX: usize = 32 << 20;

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

/// One request and its response. The body is read on demand, because its limit depends on the head.
pub(crate) trait Exchange: Send {
    /// The bytes of the body that are not read yet, if the client has announced its whole length.
    fn remaining(&self) -> Option<u64>;

    /// Whether the client has announced more than `bytes` that are not read yet.
    fn announces_more_than(&self, bytes: usize) -> bool;

    /// Appends to `body` until that has more than `enough` bytes, within [`BODY_TIMEOUT`]. Returns
    /// whether the body has ended. It may have `max` bytes in all.
    fn read_more(
        &mut self,
        body: &mut BytesMut,
        enough: usize,
        max: usize,
    ) -> impl Future<Output = Result<bool, BodyError>> + Send;

    /// Completes when the client has disconnected or cancelled the request.
    fn closed(&mut self) -> impl Future<Output = ()> + Send;

    /// The bytes received and sent since the last call.
    fn take_byte_counts(&mut self) -> (u64, u64);

    /// Sends the head of a response whose length is not known. Of the [`Response`] that the handler
    /// returns later, only the body is sent, as the last part.
    fn begin_stream(&mut self, head: Response) -> impl Future<Output = Result<(), Gone>> + Send;

    /// Whether [`Exchange::begin_stream`] was called.
    fn is_streaming(&self) -> bool;

    /// Sends a part of such a response.
    fn send(&mut self, part: &Payload) -> impl Future<Output = Result<(), Gone>> + Send;
}

/// Why a body was not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyError {
    TooLarge,
    TimedOut,
    /// The connection has ended, or chunks are malformed.
    Broken,
}

/// The client has left, or reads too slowly.
#[derive(Debug)]
pub(crate) struct Gone;

/// The body of a response, or a part of it.
#[derive(Debug, Default)]
pub(crate) struct Payload {
    pub(crate) bytes: Bytes,
    /// Held until the bytes are written.
    pub(crate) reservation: Option<Reservation>,
}

impl Payload {
    pub(crate) fn new(bytes: Bytes, reservation: Option<Reservation>) -> Payload {
        Payload { reservation: reservation.and_then(|held| held.shrink_to(bytes.len())), bytes }
    }
}

/// A response. The values of its header fields are the broker's own, never a client's.
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) content_type: &'static str,
    /// The fields of errors and of CORS.
    pub(crate) extra_headers: Vec<(&'static str, String)>,
    pub(crate) request_id: Option<String>,
    pub(crate) body: Payload,
    /// The client must open a new connection for its next request.
    pub(crate) must_close: bool,
}

impl Response {
    pub(crate) fn new(status: u16, content_type: &'static str, bytes: Bytes) -> Response {
        let (extra_headers, body) = (Vec::new(), Payload { bytes, reservation: None });
        Response { status, content_type, extra_headers, request_id: None, body, must_close: false }
    }

    /// The header fields beside the content type and those that the HTTP server adds.
    pub(crate) fn headers(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let extra = self.extra_headers.iter().map(|(name, value)| (*name, value.as_str()));
        extra.chain(self.request_id.as_deref().map(|id| ("x-amzn-requestid", id)))
    }
}

/// Answers one request at a time. Tests and the fuzzer have one that needs no broker.
pub(crate) trait Handler: Send + Sync + Sized + 'static {
    /// Another one for the same client.
    fn sibling(&self) -> Self;

    fn handle(
        &self,
        head: &Head<'_>,
        exchange: &mut impl Exchange,
    ) -> impl Future<Output = Response> + Send;

    /// Counts the bytes received and sent for a request.
    fn count_bytes(&self, counts: (u64, u64));

    /// Whether it has seen a valid signature.
    fn has_caller(&self) -> bool;
}
