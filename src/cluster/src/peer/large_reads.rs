//! Fewer system calls below TLS.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The most that is read at once, in bytes.
const READ_BYTES_MAX: usize = 128 << 10;

/// A read is at most this fraction of all that the peer has sent, so that handshakes and quiet
/// devices need no buffer.
const SHARE_OF_RECEIVED: usize = 8;

/// Reads a busy stream in large pieces. rustls asks for 4 KiB at a time: four system calls for each
/// record. Unlike a `BufReader`, this holds no memory while the stream has nothing to read.
#[derive(Debug)]
pub struct LargeReads<S> {
    stream: S,
    buffer: Vec<u8>,
    /// Bytes of `buffer` that were handed out.
    taken: usize,
    /// All bytes that were handed out.
    received: usize,
}

impl<S> LargeReads<S> {
    /// Reads `stream`; writes go straight to it.
    pub fn new(stream: S) -> LargeReads<S> {
        LargeReads { stream, buffer: Vec::new(), taken: 0, received: 0 }
    }
}

impl<S: AsyncRead + Unpin> LargeReads<S> {
    fn read(&mut self, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.taken == self.buffer.len() {
            self.taken = 0;
            let mut buffer = std::mem::take(&mut self.buffer);
            let room = (self.received / SHARE_OF_RECEIVED).min(READ_BYTES_MAX);
            let stream = Pin::new(&mut self.stream);
            if room <= out.remaining() {
                return stream.poll_read(cx, out);
            }
            buffer.clear();
            buffer.reserve_exact(room);
            std::task::ready!(tokio_util::io::poll_read_buf(stream, cx, &mut buffer))?;
            self.buffer = buffer;
        }
        let len = (self.buffer.len() - self.taken).min(out.remaining());
        out.put_slice(&self.buffer[self.taken..][..len]);
        self.taken += len;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for LargeReads<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = out.filled().len();
        let result = self.read(cx, out);
        self.received = self.received.saturating_add(out.filled().len() - before);
        result
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for LargeReads<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn only_a_busy_stream_has_a_buffer() {
        let sent: Vec<u8> = (0..2_000_000u32).map(|n| (n % 251) as u8).collect();
        let (mut writer, reader) = tokio::io::duplex(sent.len());
        writer.write_all(&sent).await.expect("there is room");
        let (mut reader, mut piece, mut read) = (LargeReads::new(reader), [0; 4096], Vec::new());
        while read.len() < sent.len() {
            assert!(reader.buffer.capacity() <= read.len() / SHARE_OF_RECEIVED);
            let len = reader.read_buf(&mut &mut piece[..]).await.expect("open");
            read.extend_from_slice(&piece[..len]);
        }
        assert!(read == sent);
        assert_eq!(reader.buffer.capacity(), READ_BYTES_MAX);
        assert!(reader.read_u8().now_or_never().is_none());
        assert_eq!(reader.buffer.capacity(), 0);
        drop(writer);
        assert_eq!(reader.read_to_end(&mut read).await.expect("closed"), 0);
    }
}
