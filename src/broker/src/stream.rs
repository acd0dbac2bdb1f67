//! The byte stream of a client connection.
//!
//! One type covers all transports, so that connections are compiled once, in this crate. Generic
//! connections would be compiled in the binary for each of TCP, TLS and WebSockets over either.

use std::fmt;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use isthmus_cluster::peer::{BoxedStream, PeerStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

/// A client's bytes, in both directions.
pub struct Stream(Kind);

enum Kind {
    /// Most clients have it, so it is called directly.
    Tcp(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
    /// A WebSocket, a forwarded client, or memory in a test.
    Boxed(BoxedStream),
    /// Until the bytes that were read ahead have been read again.
    ReadAhead(Box<ReadAhead>),
}

struct ReadAhead {
    bytes: Bytes,
    stream: Stream,
}

impl Stream {
    /// A stream for which there is no conversion with `From`.
    pub fn new(stream: impl PeerStream + 'static) -> Stream {
        Stream(Kind::Boxed(Box::new(stream)))
    }

    /// Whether a read may return something. If not, the task is woken when that changes.
    pub(crate) fn may_read(&self, cx: &mut Context<'_>) -> bool {
        !matches!(&self.0, Kind::Tcp(stream) if stream.poll_read_ready(cx).is_pending())
    }

    /// How many bytes have arrived and are not read yet, if the stream can tell.
    pub(crate) fn waiting_bytes(&self) -> Option<usize> {
        let Kind::Tcp(stream) = &self.0 else { return None };
        rustix::io::ioctl_fionread(stream).ok()?.try_into().ok()
    }

    /// Makes the client's next write after a drop fail, if the stream has its own socket. After an
    /// orderly close, that write would succeed.
    pub(crate) fn reset_on_drop(&self) {
        let socket = match &self.0 {
            Kind::Tcp(stream) => stream,
            Kind::Tls(stream) => stream.get_ref().0,
            Kind::Boxed(_) => return,
            Kind::ReadAhead(ahead) => return ahead.stream.reset_on_drop(),
        };
        // If this fails, the socket is still closed.
        socket.set_zero_linger().ok();
    }

    /// Returns `bytes`, which were read before, once more.
    #[must_use]
    pub fn preceded_by(self, bytes: Bytes) -> Stream {
        if bytes.is_empty() {
            return self;
        }
        Stream(Kind::ReadAhead(Box::new(ReadAhead { bytes, stream: self })))
    }
}

impl From<TcpStream> for Stream {
    fn from(stream: TcpStream) -> Stream {
        Stream(Kind::Tcp(stream))
    }
}

impl From<TlsStream<TcpStream>> for Stream {
    fn from(stream: TlsStream<TcpStream>) -> Stream {
        Stream(Kind::Tls(Box::new(stream)))
    }
}

impl From<BoxedStream> for Stream {
    fn from(stream: BoxedStream) -> Stream {
        Stream(Kind::Boxed(stream))
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.0 {
            Kind::Tcp(_) => "tcp",
            Kind::Tls(_) => "tls",
            Kind::Boxed(_) => "boxed",
            Kind::ReadAhead(_) => "read ahead",
        };
        f.debug_tuple("Stream").field(&kind).finish()
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        match &mut this.0 {
            Kind::Tcp(stream) => Pin::new(stream).poll_read(cx, buf),
            Kind::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
            Kind::Boxed(stream) => Pin::new(stream).poll_read(cx, buf),
            Kind::ReadAhead(ahead) => {
                let len = ahead.bytes.len().min(buf.remaining());
                buf.put_slice(&ahead.bytes[..len]);
                ahead.bytes.advance(len);
                if ahead.bytes.is_empty() {
                    // From now on there is no detour. The placeholder has no size, so its box
                    // allocates nothing.
                    let placeholder = Stream::new(tokio::io::empty());
                    let stream = std::mem::replace(&mut ahead.stream, placeholder);
                    *this = stream;
                }
                Poll::Ready(Ok(()))
            }
        }
    }
}

/// Calls a method of the stream, whichever type it has.
macro_rules! call {
    ($self:ident.$method:ident($($argument:ident),*)) => {
        match &mut $self.get_mut().0 {
            Kind::Tcp(stream) => Pin::new(stream).$method($($argument),*),
            Kind::Tls(stream) => Pin::new(stream).$method($($argument),*),
            Kind::Boxed(stream) => Pin::new(stream).$method($($argument),*),
            Kind::ReadAhead(ahead) => Pin::new(&mut ahead.stream).$method($($argument),*),
        }
    };
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        call!(self.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        call!(self.poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        match &self.0 {
            Kind::Tcp(stream) => stream.is_write_vectored(),
            Kind::Tls(stream) => stream.is_write_vectored(),
            Kind::Boxed(stream) => stream.is_write_vectored(),
            Kind::ReadAhead(ahead) => ahead.stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        call!(self.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        call!(self.poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn bytes_read_ahead_come_first_and_cost_nothing_later() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let mut client =
            TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connected");
        let (served, _) = listener.accept().await.expect("accepted");
        let mut stream = Stream::from(served).preceded_by(Bytes::from_static(b"AMQP"));
        assert!(stream.is_write_vectored());
        // The client may be answered before its first bytes are read again.
        stream.write_all(b"hello").await.expect("connected");
        client.read_exact(&mut [0; 5]).await.expect("connected");
        client.write_all(b"rest").await.expect("connected");
        drop(client);
        let mut first = [0; 3];
        stream.read_exact(&mut first).await.expect("connected");
        assert_eq!((&first, matches!(stream.0, Kind::ReadAhead(_))), (b"AMQ", true));
        let mut rest = Vec::new();
        stream.read_to_end(&mut rest).await.expect("connected");
        assert_eq!((&rest[..], matches!(stream.0, Kind::Tcp(_))), (&b"Prest"[..], true));
    }

    #[tokio::test]
    async fn a_socket_tells_what_has_arrived() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let mut client =
            TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connected");
        let mut stream = Stream::from(listener.accept().await.expect("accepted").0);
        // tokio takes a new socket for readable until a read shows otherwise.
        assert!(stream.read_u8().now_or_never().is_none());
        let writing =
            tokio::spawn(async move { client.write_all(b"hello").await.map(|()| client) });
        let mut looks = 0;
        std::future::poll_fn(|cx| {
            looks += 1;
            if stream.may_read(cx) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        assert_eq!((looks, stream.waiting_bytes()), (2, Some(5)));
        writing.await.expect("no panic").expect("connected");
    }

    #[test]
    fn nothing_read_ahead_needs_no_memory() {
        let stream = Stream::new(tokio::io::empty()).preceded_by(Bytes::new());
        assert!(matches!(stream.0, Kind::Boxed(_)));
    }
}
