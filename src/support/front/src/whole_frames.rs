//! Collects STOMP frames that are written in pieces, so that each becomes one WebSocket message.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::messages::Cutter;

/// Writes only whole STOMP frames to a stream. An incomplete last frame is discarded.
#[derive(Debug)]
pub struct WholeFrames<S> {
    stream: S,
    cutter: Cutter,
    unwritten: BytesMut,
    /// How many of these bytes belong to whole frames.
    whole: usize,
}

impl<S: AsyncWrite + Unpin> WholeFrames<S> {
    /// Nothing may have been written to `stream` before.
    pub fn new(stream: S) -> WholeFrames<S> {
        WholeFrames { stream, cutter: Cutter::default(), unwritten: BytesMut::new(), whole: 0 }
    }

    fn poll_whole(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.whole > 0 {
            let frames = &self.unwritten[..self.whole];
            let written = ready!(Pin::new(&mut self.stream).poll_write(cx, frames))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.unwritten.advance(written);
            self.whole -= written;
        }
        if self.unwritten.is_empty() {
            // An idle connection keeps no buffer.
            self.unwritten = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WholeFrames<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WholeFrames<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_whole(cx))?;
        let mut at = 0;
        while let Some(len) = self.cutter.cut(&bytes[at..]) {
            at += len;
            self.whole = self.unwritten.len() + at;
        }
        self.unwritten.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_whole(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_whole(cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
