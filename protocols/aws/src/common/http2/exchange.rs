//! One request and its response, on a stream of an HTTP/2 connection.

use std::future::poll_fn;
use std::time::SystemTime;

use bytes::{Bytes, BytesMut};
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, DATE, HOST};
use hyper::http::request::Parts;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use crate::common::budget::STEP_BYTES;
use crate::common::transport::{
    BODY_TIMEOUT, BodyError, DISCARDED_BYTES_MAX, Exchange, Gone, HEAD_TIMEOUT, Handler, Head,
    Headers, Payload, RESPONSE_TIMEOUT, Response,
};

/// Answers a request. `permit` is held until its body is read. Returns whether the connection must
/// close.
pub(super) async fn serve(
    handler: &impl Handler,
    request: hyper::Request<RecvStream>,
    respond: SendResponse<Bytes>,
    permit: Option<OwnedSemaphorePermit>,
) -> bool {
    let (parts, body) = request.into_parts();
    let remaining =
        parts.headers.get(CONTENT_LENGTH).and_then(|len| len.to_str().ok()?.parse().ok());
    let mut stream = RequestStream { body, remaining, permit, respond, out: None, counts: (0, 0) };
    let mut response = match headers_of(&parts) {
        Some(headers) => {
            let (path, query) = (parts.uri.path(), parts.uri.query().unwrap_or_default());
            let head = Head { method: parts.method.as_str(), path, query, headers: &headers };
            handler.handle(&head, &mut stream).await
        }
        None => Response::new(400, "text/plain", "Host must be the same as :authority.".into()),
    };
    if parts.method == hyper::Method::HEAD {
        response.body = Payload::default();
    }
    // Unlike in HTTP/1.1, a body that is too large ends only its own stream.
    let must_close = response.must_close && response.status != 413;
    match stream.finish(response).await {
        Ok(()) => drop(timeout(HEAD_TIMEOUT, stream.discard_body()).await),
        Err(Gone) => stream.respond.send_reset(Reason::CANCEL),
    }
    handler.count_bytes(stream.counts);
    must_close
}

/// The header fields, with `:authority` as `host`. `None` if these two differ.
fn headers_of(parts: &Parts) -> Option<Headers> {
    let authority = parts.uri.authority().map(|authority| authority.as_str().as_bytes());
    let hosts = parts.headers.get_all(HOST);
    if authority
        .is_some_and(|own| hosts.iter().any(|host| !host.as_bytes().eq_ignore_ascii_case(own)))
    {
        return None;
    }
    let host = authority.filter(|_| !parts.headers.contains_key(HOST)).map(|own| ("host", own));
    let fields = parts.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
    Some(Headers::copy_of(fields.chain(host)))
}

struct RequestStream {
    body: RecvStream,
    /// What is left of `content-length`, which `h2` enforces.
    remaining: Option<u64>,
    permit: Option<OwnedSemaphorePermit>,
    respond: SendResponse<Bytes>,
    /// Once the head of the response is sent.
    out: Option<SendStream<Bytes>>,
    /// The bytes of bodies received and sent.
    counts: (u64, u64),
}

impl RequestStream {
    /// The next piece of the body; `None` at its end.
    async fn next_piece(&mut self) -> Result<Option<Bytes>, h2::Error> {
        let Some(piece) = self.body.data().await.transpose()? else {
            self.permit = None;
            return Ok(None);
        };
        self.body.flow_control().release_capacity(piece.len())?;
        self.remaining = self.remaining.map(|left| left.saturating_sub(piece.len() as u64));
        self.counts.0 += piece.len() as u64;
        Ok(Some(piece))
    }

    /// Some clients lose the response if its stream is reset while they are still sending.
    async fn discard_body(&mut self) {
        while self.counts.0 <= DISCARDED_BYTES_MAX as u64
            && let Ok(Some(_)) = self.next_piece().await
        {}
    }

    fn send_head(&mut self, response: &Response, len: Option<usize>) -> Result<(), Gone> {
        let head = hyper::Response::builder()
            .status(response.status)
            .header(DATE, httpdate::fmt_http_date(SystemTime::now()))
            .header(CONTENT_TYPE, response.content_type);
        let head = len.into_iter().fold(head, |head, len| head.header(CONTENT_LENGTH, len));
        let head = response.headers().fold(head, |head, (name, value)| head.header(name, value));
        let head = head.body(()).map_err(|_| Gone)?;
        self.out = Some(self.respond.send_response(head, false).map_err(|_| Gone)?);
        Ok(())
    }

    /// Sends the response, or the last part of a streamed one.
    async fn finish(&mut self, response: Response) -> Result<(), Gone> {
        if !self.is_streaming() {
            self.send_head(&response, Some(response.body.bytes.len()))?;
        }
        self.write(&response.body, true).await
    }

    async fn write(&mut self, payload: &Payload, is_last: bool) -> Result<(), Gone> {
        let out = self.out.as_mut().ok_or(Gone)?;
        self.counts.1 += payload.bytes.len() as u64;
        let Some(reservation) = &payload.reservation else {
            return write_all(out, payload.bytes.clone(), is_last).await;
        };
        let mut pieces = payload.bytes.chunks(STEP_BYTES);
        while let Some(piece) = pieces.next() {
            // A slice in `h2`'s buffer would keep the whole body in memory after its reservation.
            let piece = Bytes::copy_from_slice(piece);
            let writing = write_all(out, piece, is_last && pieces.len() == 0);
            reservation.step(writing).await.ok_or(Gone)??;
        }
        Ok(())
    }
}

/// Passes bytes to `h2` only as the client's window has room: it would buffer any amount.
async fn write_all(
    out: &mut SendStream<Bytes>,
    mut bytes: Bytes,
    is_last: bool,
) -> Result<(), Gone> {
    loop {
        out.reserve_capacity(bytes.len());
        if !bytes.is_empty() && out.capacity() == 0 {
            let room = timeout(RESPONSE_TIMEOUT, poll_fn(|cx| out.poll_capacity(cx))).await;
            room.ok().flatten().and_then(Result::ok).ok_or(Gone)?;
        }
        let piece = bytes.split_to(out.capacity().min(bytes.len()));
        out.send_data(piece, is_last && bytes.is_empty()).map_err(|_| Gone)?;
        if bytes.is_empty() {
            return Ok(());
        }
    }
}

impl Exchange for RequestStream {
    fn remaining(&self) -> Option<u64> {
        self.remaining
    }

    fn announces_more_than(&self, bytes: usize) -> bool {
        self.remaining.is_some_and(|left| left > bytes as u64)
    }

    async fn read_more(
        &mut self,
        all: &mut BytesMut,
        enough: usize,
        max: usize,
    ) -> Result<bool, BodyError> {
        if self.announces_more_than(max - all.len()) {
            return Err(BodyError::TooLarge);
        }
        let reading = async {
            while let Some(piece) = self.next_piece().await.map_err(|_| BodyError::Broken)? {
                if all.len() + piece.len() > max {
                    return Err(BodyError::TooLarge);
                }
                all.extend_from_slice(&piece);
                if all.len() > enough {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        timeout(BODY_TIMEOUT, reading).await.map_err(|_| BodyError::TimedOut)?
    }

    async fn closed(&mut self) {
        let _ = poll_fn(|cx| match &mut self.out {
            Some(out) => out.poll_reset(cx),
            None => self.respond.poll_reset(cx),
        })
        .await;
    }

    fn take_byte_counts(&mut self) -> (u64, u64) {
        std::mem::take(&mut self.counts)
    }

    async fn begin_stream(&mut self, head: Response) -> Result<(), Gone> {
        self.send_head(&head, None)
    }

    fn is_streaming(&self) -> bool {
        self.out.is_some()
    }

    async fn send(&mut self, part: &Payload) -> Result<(), Gone> {
        let written = self.write(part, false).await;
        // Nothing may follow a part that is incomplete.
        written.inspect_err(|_| self.respond.send_reset(Reason::CANCEL))
    }
}
