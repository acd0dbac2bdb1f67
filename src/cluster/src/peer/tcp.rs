//! Connections between nodes over TCP.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{self, Handle};
use tokio::time::sleep;

use super::dial::{BoxedStream, Dial, Listen};
use super::resolver::Resolver;

/// Detects a vanished peer while data is in flight. Linux also applies it to a live peer that does
/// not read, so it must not be set on a connection that may carry a client.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_secs(10);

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
            Ok(Box::new(stream) as BoxedStream)
        })
    }

    fn dial_for_clients<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        Box::pin(async move { Ok(Box::new(self.connect(address).await?) as BoxedStream) })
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
            Ok((Box::new(Movable::new(stream)) as BoxedStream, address.to_string()))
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

/// A socket that registers with whichever runtime polls it. Only the handshake shows where a
/// connection belongs, and its events must not pass through another runtime's thread.
struct Movable(Option<(TcpStream, runtime::Id)>);

impl Movable {
    fn new(stream: TcpStream) -> Movable {
        Movable(Some((stream, Handle::current().id())))
    }

    fn socket(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        if let Some((stream, _)) = self.0.take_if(|(_, id)| *id != Handle::current().id()) {
            *self = Movable::new(TcpStream::from_std(stream.into_std()?)?);
        }
        let (stream, _) = self.0.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        Ok(Pin::new(stream))
    }
}

impl AsyncRead for Movable {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.socket()?.poll_read(cx, buf)
    }
}

impl AsyncWrite for Movable {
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
