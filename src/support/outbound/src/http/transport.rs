//! Connections for hyper's pool, with two limits that the pool lacks: on idle connections to all
//! hosts together, and on stalled writes.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use super::Origin;
use super::progress::Progress;
use crate::connect::authority;
use crate::{Connector, Error, Pending, Stream};

/// While a client has this many idle connections, its new ones are closed after one request.
/// Otherwise web hooks to many hosts could use up the broker's file descriptors.
pub(super) const IDLE_MAX: usize = 256;

/// How long a write may make no progress. hyper flushes a connection before it closes it, even
/// after a timeout, so a server that stops reading would keep it open forever.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Counts a connection or a request until it is dropped.
pub(super) type Counted = Arc<()>;

/// A client's open connections and requests in flight. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub(super) struct Load(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    connections: Counted,
    requests: Counted,
}

impl Load {
    pub(super) fn request(&self) -> Counted {
        Arc::clone(&self.0.requests)
    }

    fn connection(&self) -> Counted {
        Arc::clone(&self.0.connections)
    }

    fn idle_connections(&self) -> usize {
        Arc::strong_count(&self.0.connections).saturating_sub(Arc::strong_count(&self.0.requests))
    }
}

/// Opens the pool's connections.
#[derive(Clone, Debug)]
pub(super) struct Transport {
    pub(super) connector: Connector,
    pub(super) is_http2: bool,
    pub(super) load: Load,
}

impl tower_service::Service<Uri> for Transport {
    type Response = TokioIo<Socket>;
    type Error = Error;
    type Future = Pending<'static, TokioIo<Socket>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Transport { connector, is_http2, load } = self.clone();
        Box::pin(async move {
            let server = Origin::of(&uri)?;
            let proxy = connector.proxy(&server)?;
            let forwarder = proxy.filter(|_| server.is_forwarded(&connector, is_http2));
            let stream = match forwarder {
                Some(proxy) => {
                    connector.open_proxy(proxy, &authority(&server.host, server.port)).await?
                }
                None => connector.open(&server, proxy).await?,
            };
            let is_forwarder = forwarder.is_some();
            let progress = (!is_http2).then(Arc::default);
            Ok(TokioIo::new(Socket { is_forwarder, progress, ..Socket::new(stream, &load) }))
        })
    }
}

/// One of the pool's connections.
pub(super) struct Socket {
    stream: Stream,
    is_reusable: bool,
    /// Whether it ends at a proxy, which needs absolute URIs.
    is_forwarder: bool,
    /// Runs while a write is pending.
    stall: Option<Pin<Box<Sleep>>>,
    /// `None` for HTTP/2, where a write may belong to any request.
    progress: Option<Arc<Progress>>,
    _connection: Counted,
}

impl Socket {
    fn new(stream: Stream, load: &Load) -> Socket {
        let connection = load.connection();
        let is_reusable = load.idle_connections() < IDLE_MAX;
        Socket {
            stream,
            is_reusable,
            is_forwarder: false,
            stall: None,
            progress: None,
            _connection: connection,
        }
    }

    /// Polls `write`, and fails if writes have been pending for too long.
    fn unless_stalled<T>(
        &mut self,
        cx: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut Stream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if let Poll::Ready(result) = write(Pin::new(&mut self.stream), cx) {
            self.stall = None;
            return Poll::Ready(result);
        }
        loop {
            ready!(
                self.stall.get_or_insert_with(|| Box::pin(sleep(STALL_TIMEOUT))).as_mut().poll(cx)
            );
            if !self.progress.as_deref().is_some_and(Progress::is_watched) {
                let why = "the server stopped reading";
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, why)));
            }
            self.stall = None;
        }
    }

    fn note(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let (Poll::Ready(Ok(1..)), Some(progress)) = (&written, &self.progress) {
            progress.note_write();
        }
        written
    }
}

impl Connection for Socket {
    fn connected(&self) -> Connected {
        let connected = Connected::new().proxy(self.is_forwarder);
        if !self.is_reusable {
            connected.poison();
        }
        match &self.progress {
            Some(progress) => connected.extra(Arc::clone(progress)),
            None => connected,
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = self.unless_stalled(cx, |stream, cx| stream.poll_write(cx, bytes));
        self.note(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = self.unless_stalled(cx, |stream, cx| stream.poll_write_vectored(cx, slices));
        self.note(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.unless_stalled(cx, AsyncWrite::poll_flush)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.unless_stalled(cx, AsyncWrite::poll_shutdown)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http_body_util::Full;
    use hyper::Request;
    use hyper::client::conn::http1;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn closes_a_cancelled_connection_whose_server_does_not_read() {
        let (near, _far) = tokio::io::duplex(1024);
        let socket = TokioIo::new(Socket::new(Box::new(near), &Load::default()));
        let (mut sender, connection) = http1::handshake(socket).await.expect("no I/O yet");
        let connection = tokio::spawn(connection);
        let request = Request::post("/").body(Full::new(Bytes::from(vec![0; 4096])));
        let response = sender.send_request(request.expect("a valid request"));
        timeout(Duration::from_secs(1), response).await.expect_err("no response");
        assert!(timeout(2 * STALL_TIMEOUT, connection).await.is_ok(), "it is still open");
    }
}
