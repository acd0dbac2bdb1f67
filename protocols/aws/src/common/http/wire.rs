//! Reads requests and writes responses on one stream, with limits on time and size.
//!
//! A connection has no buffer while it waits: bytes are read onto the stack, and only those that
//! came are kept.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use isthmus_broker::Stream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use super::body::{BadChunk, Body};
use super::request::{Framing, Malformed, Request};
use super::response::EncodedResponse;
use crate::common::budget::STEP_BYTES;
use crate::common::transport::{
    BODY_TIMEOUT, BodyError, DISCARDED_BYTES_MAX, Exchange, Gone, HEAD_BYTES_MAX, HEAD_TIMEOUT,
    IDLE_MAX, LINGER, Payload, RESPONSE_TIMEOUT, Response,
};

/// The most that is read at a time.
const READ_BYTES: usize = 16 * 1024;

impl From<io::Error> for BodyError {
    fn from(error: io::Error) -> BodyError {
        if error.kind() == io::ErrorKind::TimedOut { Self::TimedOut } else { Self::Broken }
    }
}

/// The state of a response whose length is not known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Streaming {
    No,
    Open,
    /// A part is written only partly, so nothing can follow.
    Broken,
}

/// A socket with its read and write buffers.
pub(crate) struct Wire {
    stream: Stream,
    /// Bytes that were read and not taken yet.
    input: BytesMut,
    /// What is left of the current request's body; `None` if reading it has failed.
    body: Option<Body>,
    /// The client waits for `100 Continue`.
    expects_continue: bool,
    /// The client knows no chunks: a stream ends with the connection.
    is_http_10: bool,
    streaming: Streaming,
    /// One for all waits: moving a timer to a later time costs less than making one.
    timer: Pin<Box<Sleep>>,
    /// Bytes received and sent since they were last taken.
    byte_counts: (u64, u64),
}

impl Wire {
    pub(crate) fn new(stream: Stream) -> Wire {
        let (input, timer) = (BytesMut::new(), Box::pin(sleep(HEAD_TIMEOUT)));
        Wire {
            stream,
            input,
            body: Some(Body::Ended),
            expects_continue: false,
            is_http_10: false,
            streaming: Streaming::No,
            timer,
            byte_counts: (0, 0),
        }
    }

    /// Whether the bytes that were not taken as a request begin with `prefix`.
    pub(super) fn input_starts_with(&self, prefix: &[u8]) -> bool {
        self.input.starts_with(prefix)
    }

    /// The stream, with those bytes.
    pub(crate) fn into_stream(self) -> Stream {
        self.stream.preceded_by(self.input.freeze())
    }

    /// Reads the head of the next request. A client that `is_known` may be idle before it.
    ///
    /// # Errors
    /// The outer one if the client has closed the connection, or is too slow.
    pub(super) async fn next(&mut self, is_known: bool) -> io::Result<Result<Request, Malformed>> {
        if self.input.is_empty() {
            // Even an empty part of the last request would keep all of it in memory.
            self.input = BytesMut::new();
            if is_known {
                self.fill(&mut Deadline::after(IDLE_MAX)).await?;
            }
        }
        let (mut deadline, mut seen) = (Deadline::after(HEAD_TIMEOUT), 0);
        loop {
            // A head that comes in pieces is parsed again only when a line has ended.
            let is_worth_a_look = seen == 0
                || self.input.len() >= HEAD_BYTES_MAX
                || self.input[seen..].contains(&b'\n');
            seen = self.input.len();
            if is_worth_a_look && let Some(taken) = Request::take(&mut self.input).transpose() {
                return Ok(taken.inspect(|request| {
                    self.body = Some(Body::new(request.framing));
                    self.expects_continue = request.expects_continue;
                    self.is_http_10 = request.is_http_10;
                }));
            }
            self.fill(&mut deadline).await?;
        }
    }

    /// Reads the rest of the body, unless it exceeds `max` bytes. Returns whether it has ended, so
    /// that another request can follow.
    pub(super) async fn discard_body(&mut self, max: usize) -> bool {
        let (mut bytes, mut deadline) = (0, Deadline::after(BODY_TIMEOUT));
        while bytes <= max
            && let Ok(Some(piece)) = self.next_piece(max - bytes, &mut deadline).await
        {
            bytes += piece.len();
        }
        self.body == Some(Body::Ended)
    }

    /// The next piece of the body; `None` at its end. Does not wait for more than `room` bytes.
    async fn next_piece(
        &mut self,
        room: usize,
        deadline: &mut Deadline,
    ) -> Result<Option<BytesMut>, BodyError> {
        // It is put back only if all goes well.
        let mut body = self.body.take().ok_or(BodyError::Broken)?;
        loop {
            let piece = body.next(&mut self.input).map_err(|BadChunk| BodyError::Broken)?;
            if piece.is_some() || body == Body::Ended {
                self.body = Some(body);
                return Ok(piece);
            }
            if body.announced() > room as u64 {
                self.body = Some(body);
                return Err(BodyError::TooLarge);
            }
            if std::mem::take(&mut self.expects_continue) {
                self.write(b"HTTP/1.1 100 Continue\r\n\r\n", &[]).await?;
            }
            self.fill(deadline).await?;
        }
    }

    /// Reads the rest of a body, of `left` bytes, straight into the room that `all` has for it.
    /// Returns as [`Exchange::read_more`] does.
    async fn read_directly(
        &mut self,
        all: &mut BytesMut,
        mut left: usize,
        enough: usize,
    ) -> Result<bool, BodyError> {
        // It is put back only if all goes well.
        self.body = None;
        let mut deadline = Deadline::after(BODY_TIMEOUT);
        while left > 0 && all.len() <= enough {
            let mut room = (&mut *all).limit(left);
            let reading = self
                .until(&mut deadline, |wire, cx| pin!(wire.stream.read_buf(&mut room)).poll(cx));
            match reading.await? {
                0 => return Err(BodyError::Broken),
                read => {
                    left -= read;
                    self.byte_counts.0 += read as u64;
                }
            }
        }
        self.body = Some(Body::new(Framing::Length(left as u64)));
        Ok(left == 0)
    }

    /// Writes a response.
    pub(super) async fn respond(&mut self, response: EncodedResponse) -> io::Result<()> {
        let (head, body) = response.finish();
        match body.reservation {
            None => self.write(&head, &body.bytes).await,
            Some(_) => Box::pin(self.write_in_steps(&head, &body)).await,
        }
    }

    /// Writes the last part of a streamed response. Returns whether another request can follow.
    pub(super) async fn end_stream(&mut self, last: &Payload) -> io::Result<bool> {
        self.write_chunk(last).await?;
        self.streaming = Streaming::No;
        if !self.is_http_10 {
            self.write(b"0\r\n\r\n", &[]).await?;
        }
        Ok(!self.is_http_10)
    }

    async fn write_chunk(&mut self, part: &Payload) -> io::Result<()> {
        if std::mem::replace(&mut self.streaming, Streaming::Broken) == Streaming::Broken {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        if self.is_http_10 {
            self.write_in_steps(&[], part).await?;
        } else if !part.bytes.is_empty() {
            self.write_in_steps(format!("{:x}\r\n", part.bytes.len()).as_bytes(), part).await?;
            self.write(b"\r\n", &[]).await?;
        }
        self.streaming = Streaming::Open;
        Ok(())
    }

    /// Gives up on a client that keeps others waiting for the memory of `body`.
    async fn write_in_steps(&mut self, mut head: &[u8], body: &Payload) -> io::Result<()> {
        let Some(reservation) = &body.reservation else {
            return self.write(head, &body.bytes).await;
        };
        for piece in body.bytes.chunks(STEP_BYTES) {
            let writing = reservation.step(self.write(std::mem::take(&mut head), piece));
            writing.await.ok_or(io::ErrorKind::TimedOut)??;
        }
        Ok(())
    }

    /// Ends the connection, for TLS with an alert.
    pub(super) async fn close(&mut self) -> io::Result<()> {
        let mut deadline = Deadline::after(HEAD_TIMEOUT);
        self.until(&mut deadline, |wire, cx| Pin::new(&mut wire.stream).poll_shutdown(cx)).await
    }

    /// Ends the connection after a last response, and discards what the client still sends. If a
    /// socket is closed with unread bytes, the system resets the connection, and the client may lose
    /// the response (RFC 9112, section 9.6).
    pub(super) async fn close_after_response(&mut self) -> io::Result<()> {
        self.close().await?;
        self.expects_continue = false;
        self.discard_body(DISCARDED_BYTES_MAX).await;
        let (mut bytes, mut deadline) = (0, Deadline::after(LINGER));
        while bytes <= DISCARDED_BYTES_MAX && self.fill(&mut deadline).await.is_ok() {
            bytes += std::mem::take(&mut self.input).len();
        }
        Ok(())
    }

    async fn write(&mut self, head: &[u8], body: &[u8]) -> io::Result<()> {
        self.byte_counts.1 += (head.len() + body.len()) as u64;
        let mut rest = Buf::chain(head, body);
        while rest.has_remaining() {
            let slices = [IoSlice::new(rest.first_ref()), IoSlice::new(rest.last_ref())];
            let mut deadline = Deadline::after(RESPONSE_TIMEOUT);
            let writing = self.until(&mut deadline, |wire, cx| {
                Pin::new(&mut wire.stream).poll_write_vectored(cx, &slices)
            });
            match writing.await? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                written => rest.advance(written),
            }
        }
        let mut deadline = Deadline::after(RESPONSE_TIMEOUT);
        self.until(&mut deadline, |wire, cx| Pin::new(&mut wire.stream).poll_flush(cx)).await
    }

    /// Reads more bytes. The end of the stream is an error.
    async fn fill(&mut self, deadline: &mut Deadline) -> io::Result<()> {
        self.until(deadline, Wire::poll_fill).await
    }

    /// Not inlined, so that its buffer is on the stack only while it reads.
    #[inline(never)]
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut room = [MaybeUninit::uninit(); READ_BYTES];
        let mut buffer = ReadBuf::uninit(&mut room);
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer))?;
        if buffer.filled().is_empty() {
            return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
        }
        self.byte_counts.0 += buffer.filled().len() as u64;
        self.input.extend_from_slice(buffer.filled());
        Poll::Ready(Ok(()))
    }

    /// Polls an operation until it completes or its time is over.
    fn until<T>(
        &mut self,
        deadline: &mut Deadline,
        mut poll: impl FnMut(&mut Wire, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> impl Future<Output = io::Result<T>> {
        poll_fn(move |cx| {
            if let Poll::Ready(result) = poll(self, cx) {
                return Poll::Ready(result);
            }
            let at = *deadline.at.get_or_insert_with(|| Instant::now() + deadline.length);
            if self.timer.deadline() != at {
                self.timer.as_mut().reset(at);
            }
            self.timer.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
        })
    }
}

impl Exchange for Wire {
    fn remaining(&self) -> Option<u64> {
        match self.body? {
            Body::Rest(left) => Some(left),
            Body::Ended => Some(0),
            _ => None,
        }
    }

    fn announces_more_than(&self, bytes: usize) -> bool {
        self.body.is_some_and(|body| body.announced() > bytes as u64)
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
        if let Some(Body::Rest(left)) = self.body
            && left <= (all.capacity() - all.len()) as u64
            && self.input.is_empty()
        {
            return Box::pin(self.read_directly(all, left as usize, enough)).await;
        }
        let mut deadline = Deadline::after(BODY_TIMEOUT);
        while let Some(piece) = self.next_piece(max - all.len(), &mut deadline).await? {
            if all.len() + piece.len() > max {
                return Err(BodyError::TooLarge);
            }
            // Most bodies come in one piece, which this does not copy.
            all.unsplit(piece);
            if all.len() > enough {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Requests that the client sends meanwhile wait for their turn.
    async fn closed(&mut self) {
        while self.input.len() < HEAD_BYTES_MAX {
            if poll_fn(|cx| self.poll_fill(cx)).await.is_err() {
                return;
            }
        }
        std::future::pending().await
    }

    fn take_byte_counts(&mut self) -> (u64, u64) {
        std::mem::take(&mut self.byte_counts)
    }

    async fn begin_stream(&mut self, head: Response) -> Result<(), Gone> {
        let mut head = EncodedResponse::without_length(head);
        match self.is_http_10 {
            true => head.add("connection", "close"),
            false => head.add("transfer-encoding", "chunked"),
        }
        self.streaming = Streaming::Broken;
        self.respond(head).await.map_err(|_| Gone)?;
        self.streaming = Streaming::Open;
        Ok(())
    }

    fn is_streaming(&self) -> bool {
        self.streaming != Streaming::No
    }

    async fn send(&mut self, part: &Payload) -> Result<(), Gone> {
        self.write_chunk(part).await.map_err(|_| Gone)
    }
}

/// A time limit. It begins with the first wait, so what does not wait reads no clock.
struct Deadline {
    length: Duration,
    at: Option<Instant>,
}

impl Deadline {
    fn after(length: Duration) -> Deadline {
        Deadline { length, at: None }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, DuplexStream};

    use super::*;

    impl Wire {
        async fn read_body(&mut self, max: usize) -> Result<BytesMut, BodyError> {
            let mut body = BytesMut::new();
            self.read_more(&mut body, max, max).await.map(|_| body)
        }
    }

    fn connect(room: usize) -> (DuplexStream, Wire) {
        let (client, stream) = tokio::io::duplex(room);
        (client, Wire::new(Stream::new(stream)))
    }

    /// After how long the wait for a request times out.
    async fn timeout(wire: &mut Wire, is_known: bool) -> Duration {
        let began = Instant::now();
        let error = wire.next(is_known).await.expect_err("no request comes");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn only_known_clients_may_be_idle() {
        let (_client, mut wire) = connect(64);
        assert_eq!(timeout(&mut wire, true).await, IDLE_MAX);
        assert_eq!(timeout(&mut wire, false).await, HEAD_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_head_that_trickles_in_times_out() {
        let (mut client, mut wire) = connect(64);
        tokio::spawn(async move {
            while client.write_all(b"P").await.is_ok() {
                sleep(HEAD_TIMEOUT / 5).await;
            }
        });
        assert_eq!(timeout(&mut wire, true).await, HEAD_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn requests_follow_each_other_in_any_pieces() {
        let text = "POST /1 HTTP/1.1\r\nContent-Length: 3\r\n\r\nabc\
                    POST /2 HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n\
                    1\r\nd\r\n2\r\nef\r\n0\r\n\r\n\
                    POST /3 HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n\
                    4\r\nGET \r\n4\r\n/x H\r\n0\r\n\r\n\
                    POST /4 HTTP/1.1\r\nContent-Length: 4\r\n\r\nGET \
                    GET /5 HTTP/1.1\r\n\r\n";
        for room in 1..=text.len() {
            let (mut client, mut wire) = connect(room);
            tokio::spawn(async move { client.write_all(text.as_bytes()).await });
            let mut read = Vec::new();
            while let Ok(request) = wire.next(true).await {
                let path = request.expect("valid").head().path.to_owned();
                read.push(format!("{path} {:?}", wire.read_body(3).await));
                assert!(wire.discard_body(100).await);
            }
            let expected =
                r#"/1 Ok(b"abc") /2 Ok(b"def") /3 Err(TooLarge) /4 Err(TooLarge) /5 Ok(b"")"#;
            assert_eq!(read.join(" "), expected, "{room}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_is_read_in_steps_ends_where_the_next_request_begins() {
        let (mut client, mut wire) = connect(1_024);
        client.write_all(b"POST / HTTP/1.1\r\nContent-Length: 5\r\n\r\nab").await.expect("written");
        wire.next(false).await.expect("read").expect("valid");
        let mut body = BytesMut::new();
        assert_eq!(wire.read_more(&mut body, 1, 9).await, Ok(false));
        body.reserve(64);
        client.write_all(b"cdeGET /next HTTP/1.1\r\n\r\n").await.expect("written");
        assert_eq!((wire.read_more(&mut body, 9, 9).await, &body[..]), (Ok(true), &b"abcde"[..]));
        assert_eq!(wire.next(true).await.expect("read").expect("valid").head().path, "/next");
    }

    #[tokio::test(start_paused = true)]
    async fn no_request_follows_a_broken_body() {
        for (rest, error) in [
            ("Content-Length: 9\r\n\r\nabc", BodyError::TimedOut),
            ("Transfer-Encoding: chunked\r\n\r\n1\r\nab\r\n0\r\n\r\n", BodyError::Broken),
        ] {
            let (mut client, mut wire) = connect(1_024);
            let text = format!("POST / HTTP/1.1\r\n{rest}");
            client.write_all(text.as_bytes()).await.expect("written");
            wire.next(false).await.expect("read").expect("valid");
            assert_eq!(wire.read_body(100).await, Err(error));
            assert!(!wire.discard_body(100).await);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn clients_are_told_to_continue() {
        let (mut client, mut wire) = connect(1_024);
        let head = b"POST / HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n";
        client.write_all(head).await.expect("written");
        wire.next(false).await.expect("read").expect("valid");
        let sending = async {
            let mut told = [0; 25];
            client.read_exact(&mut told).await.expect("read");
            assert_eq!(&told, b"HTTP/1.1 100 Continue\r\n\r\n");
            client.write_all(b"a").await.expect("written");
        };
        let (body, ()) = tokio::join!(wire.read_body(1), sending);
        assert_eq!(body.expect("read"), "a");
    }

    #[tokio::test(start_paused = true)]
    async fn clients_may_finish_sending_after_the_last_response() {
        for (closes, took) in [(true, LINGER / 2), (false, LINGER)] {
            let (mut client, mut wire) = connect(8);
            let began = Instant::now();
            let sending = async {
                assert_eq!(client.read(&mut [0]).await.expect("the end"), 0);
                sleep(LINGER / 2).await;
                client.write_all(&[b'x'; 100]).await.expect("it is read");
                if closes {
                    client.shutdown().await.expect("closed");
                }
            };
            let (closed, ()) = tokio::join!(wire.close_after_response(), sending);
            closed.expect("closed");
            assert_eq!(began.elapsed(), took);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn clients_must_read_their_responses() {
        let (mut client, mut wire) = connect(1);
        let slow = async {
            for _ in 0..3 {
                sleep(RESPONSE_TIMEOUT / 2).await;
                client.read_u8().await.expect("a byte");
            }
        };
        let (written, ()) = tokio::join!(wire.write(b"a", b"bc"), slow);
        written.expect("it was read all the time");
        let error = wire.write(b"d", b"e").await.expect_err("nobody reads");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
