//! Connections between nodes over TCP.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{self, Handle};
use tokio::time::sleep;
use tokio_util::io::poll_read_buf;

use super::dial::{BoxedStream, Dial, Listen};
use super::resolver::Resolver;

/// Detects a vanished peer while data is in flight. Linux also applies it to a live peer that does
/// not read, so it must not be set on a connection that may carry a client.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_secs(10);

/// How much a busy socket reads at a time. rustls alone would make a system call for every 4 KiB.
const READ_BYTES: usize = 64 << 10;

/// Connects over TCP.
#[derive(Debug, Default)]
pub struct TcpDial(Resolver);

impl TcpDial {
    async fn connect(&self, address: &str) -> io::Result<TcpStream> {
        let stream = self.0.connect(address).await?;
        tune(&stream)?;
        Ok(stream)
    }
}

impl Dial for TcpDial {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        Box::pin(async move {
            let stream = self.connect(address).await?;
            isthmus_platform::set_retransmission_timeout(&stream, RETRANSMISSION_TIMEOUT)?;
            Ok(Socket::boxed(stream))
        })
    }

    fn dial_for_clients<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        Box::pin(async move { Ok(Socket::boxed(self.connect(address).await?)) })
    }

    fn lookup_error(&self, address: &str) -> Option<String> {
        self.0.error(address)
    }
}

/// Accepts TCP connections. Errors of single connections and a lack of file descriptors do not end
/// it.
#[derive(Debug)]
pub struct TcpListen(pub TcpListener);

impl Listen for TcpListen {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxedStream, String)>> {
        Box::pin(async move {
            let (stream, address) = loop {
                match self.0.accept().await {
                    Ok(accepted) => break accepted,
                    // The connection is closed already, or there are no file descriptors left. Both
                    // are temporary, and without its listener the node would drop out of its
                    // cluster.
                    Err(_) => sleep(Duration::from_millis(100)).await,
                }
            };
            // If the connection is closed already, its first use returns the error.
            drop(tune(&stream));
            Ok((Socket::boxed(stream), address.to_string()))
        })
    }
}

/// Keepalive probes detect a vanished peer on an idle connection within about ten seconds.
fn tune(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let probes = socket2::TcpKeepalive::new()
        .with_time(Duration::from_secs(5))
        .with_interval(Duration::from_secs(2))
        .with_retries(3);
    socket2::SockRef::from(stream).set_tcp_keepalive(&probes)
}

/// A socket between nodes.
struct Socket {
    /// With the runtime that it is registered with.
    stream: Option<(TcpStream, runtime::Id)>,
    /// Whether the last read filled its buffer.
    is_busy: bool,
    unread: BytesMut,
}

impl Socket {
    fn boxed(stream: TcpStream) -> BoxedStream {
        let stream = Some((stream, Handle::current().id()));
        Box::new(Socket { stream, is_busy: false, unread: BytesMut::new() })
    }

    /// Registers with the runtime that polls it. Only the handshake shows where a connection
    /// belongs, and its events must not pass through another runtime's thread.
    fn socket(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        let current = Handle::current().id();
        if let Some((stream, _)) = self.stream.take_if(|(_, id)| *id != current) {
            self.stream = Some((TcpStream::from_std(stream.into_std()?)?, current));
        }
        let (stream, _) = self.stream.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        Ok(Pin::new(stream))
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            // Taken, so that a socket that waits has no buffer.
            let mut unread = std::mem::take(&mut self.unread);
            if !self.is_busy || buf.remaining() >= READ_BYTES / 2 {
                ready!(self.socket()?.poll_read(cx, buf))?;
                self.is_busy = buf.remaining() == 0;
                return Poll::Ready(Ok(()));
            }
            unread.reserve(READ_BYTES);
            self.is_busy =
                ready!(poll_read_buf(self.socket()?, cx, &mut unread))? >= buf.remaining();
            self.unread = unread;
        }
        let len = self.unread.len().min(buf.remaining());
        buf.put_slice(&self.unread[..len]);
        self.unread.advance(len);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.socket()?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.socket()?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket()?.poll_shutdown(cx)
    }
}
