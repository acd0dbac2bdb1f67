//! A connection that carries frames.

use std::{
    future::poll_fn,
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    io::{AsyncWrite, AsyncWriteExt},
    time::{Instant, timeout},
};
use tokio_util::io::poll_read_buf;

use super::{
    dial::BoxedStream,
    frame::{Frame, Inbox, Kind, Outbox, REASON_MAX},
    prefixed_stream::PrefixedStream,
    wire::cut,
};

/// How many pieces one write may combine.
const SLICES: usize = 64;

/// How long to try to send the reason for closing a connection.
const FAREWELL: Duration = Duration::from_secs(5);

/// A connection after its handshake. It never blocks: outgoing frames wait in `out` until
/// [`Conn::poll_flush`], which every other poll calls too.
pub(super) struct Conn {
    stream: BoxedStream,
    inbox: Inbox,
    /// Outgoing frames.
    pub(super) out: Outbox,
    /// Whether the stream may still buffer written data, as TLS does.
    unflushed: bool,
    /// How many bytes were read or written so far. While it does not change, the connection is
    /// stalled.
    pub(super) moved: u64,
    /// The id of the last request.
    pub(super) request: u64,
    /// When it last became idle.
    pub(super) since: Instant,
}

impl Conn {
    pub(super) fn new(stream: BoxedStream) -> Self {
        Self {
            stream,
            inbox: Inbox::default(),
            out: Outbox::default(),
            unflushed: false,
            moved: 0,
            request: 0,
            since: Instant::now(),
        }
    }

    /// Writes outgoing frames.
    pub(super) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.out.len() > 0 {
            let mut slices = [IoSlice::new(&[]); SLICES];
            let filled = self.out.slices(&mut slices);
            let stream = Pin::new(&mut self.stream);
            let sent = ready!(stream.poll_write_vectored(cx, &slices[..filled]))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.out.advance(sent);
            self.moved += sent as u64;
            self.unflushed = true;
        }
        if self.unflushed {
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            self.unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Reads a frame and writes outgoing ones meanwhile. The end of the stream is an error.
    pub(super) fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Frame>> {
        if let Poll::Ready(Err(e)) = self.poll_flush(cx) {
            return Poll::Ready(Err(e));
        }
        loop {
            if let Some(frame) = self.inbox.next()? {
                return Poll::Ready(Ok(frame));
            }
            let space = self.inbox.space();
            match ready!(poll_read_buf(Pin::new(&mut self.stream), cx, space))? {
                0 => return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
                read => self.moved += read as u64,
            }
        }
    }

    /// The next frame. Cancel safe.
    pub(super) async fn frame(&mut self) -> io::Result<Frame> {
        poll_fn(|cx| self.poll_frame(cx)).await
    }

    /// Writes outgoing frames. Cancel safe.
    pub(super) async fn flush(&mut self) -> io::Result<()> {
        poll_fn(|cx| self.poll_flush(cx)).await
    }

    /// Sends a request and waits for the answer, which must be of kind `answer`.
    pub(super) async fn ask(&mut self, kind: Kind, body: Bytes, answer: Kind) -> io::Result<Bytes> {
        self.request += 1;
        self.out.frame(kind, self.request, body);
        let frame = self.frame().await?;
        expect(answers(frame, self.request)?, answer)
    }

    /// Closes the connection and tries to tell the other end why.
    pub(super) async fn fail(mut self, request: u64, reason: &str) {
        let reason = Bytes::copy_from_slice(cut(reason, REASON_MAX).as_bytes());
        self.out.frame(Kind::Failed, request, reason);
        let told = async {
            self.flush().await?;
            self.stream.shutdown().await
        };
        drop(timeout(FAREWELL, told).await);
    }

    /// The underlying stream, from the end of the last frame.
    pub(super) fn into_stream(self) -> BoxedStream {
        match &self.inbox.into_rest()[..] {
            [] => self.stream,
            // Copied, so that the read buffer is freed.
            rest => Box::new(PrefixedStream::new(Bytes::copy_from_slice(rest), self.stream)),
        }
    }

    /// Whether nothing was received since the last answer, not even the end of the stream.
    pub(super) fn is_quiet(&mut self) -> bool {
        let mut cx = Context::from_waker(std::task::Waker::noop());
        self.poll_frame(&mut cx).is_pending()
    }
}

/// The body of a frame, which must be of kind `kind`. If the peer failed, returns its reason as an
/// error.
pub(super) fn expect(frame: Frame, kind: Kind) -> io::Result<Bytes> {
    if frame.kind == kind {
        return Ok(frame.body);
    }
    if frame.kind == Kind::Failed {
        let reason = String::from_utf8_lossy(&frame.body);
        return Err(io::Error::other(format!("the peer reported an error: {reason}")));
    }
    Err(unexpected(&frame))
}

/// Checks that a frame answers `request` or reports a failure.
pub(super) fn answers(frame: Frame, request: u64) -> io::Result<Frame> {
    if frame.request != request && frame.kind != Kind::Failed {
        return Err(unexpected(&frame));
    }
    Ok(frame)
}

pub(super) fn unexpected(frame: &Frame) -> io::Error {
    let text = format!("the peer sent an unexpected frame: {:?} {}", frame.kind, frame.request);
    io::Error::new(io::ErrorKind::InvalidData, text)
}
