//! Makes connections to peers, and abstracts from sockets.

use std::{fmt, io, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

use super::{
    client::{self, ClientHeader, ClientStream},
    conn::Conn,
    control,
    handshake::{self, Agreed, PeerError},
    identity::{Identity, MemberId},
    options::{Local, Token},
    preface::{Purpose, RefusalCode},
};

/// A bidirectional stream of bytes.
pub trait PeerStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> PeerStream for T {}

/// A stream of any type.
pub type BoxedStream = Box<dyn PeerStream>;

/// Connects to addresses: [`TcpDial`] in production, another implementation in a simulation.
pub trait Dial: Send + Sync + 'static {
    /// Connects to `address`, a host and port. The caller sets a timeout.
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>>;
}

/// Accepts connections: [`TcpListen`] in production, another implementation in a simulation.
pub trait Listen: Send + 'static {
    /// The next connection, and the address of the caller for messages.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxedStream, String)>>;
}

/// Connects over TCP.
#[derive(Debug, Clone, Copy, Default)]
pub struct TcpDial;

impl Dial for TcpDial {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            tune(&stream)?;
            Ok(Box::new(stream) as BoxedStream)
        })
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
            Ok((Box::new(stream) as BoxedStream, address.to_string()))
        })
    }
}

/// Detects a peer that vanished silently within about ten seconds: by the retransmission limit if
/// data is in flight, otherwise by three keepalive probes.
fn tune(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = socket2::SockRef::from(stream);
    let probes = socket2::TcpKeepalive::new()
        .with_time(Duration::from_secs(5))
        .with_interval(Duration::from_secs(2))
        .with_retries(3);
    socket.set_tcp_keepalive(&probes)?;
    isthmus_platform::set_retransmission_timeout(stream, Duration::from_secs(10))
}

/// Makes connections to peers. Clones share their configuration.
#[derive(Clone)]
pub struct Dialer {
    local: Local,
    dial: Arc<dyn Dial>,
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dialer").field("local", &self.local).finish_non_exhaustive()
    }
}

impl Dialer {
    /// Connects with `dial`, as the node that `local` describes.
    pub fn new(local: Local, dial: impl Dial) -> Self {
        Self { local, dial: Arc::new(dial) }
    }

    /// The configuration for both directions.
    #[must_use]
    pub fn local(&self) -> &Local {
        &self.local
    }

    /// Sends a control request of at most 1 MiB to the node at `address`, whichever it is. Returns
    /// its identity and answer.
    ///
    /// # Errors
    /// A [`PeerError`] as the source, an error of the socket, or the reason that the peer reported.
    pub async fn control(&self, address: &str, request: Bytes) -> io::Result<(Identity, Bytes)> {
        let (conn, agreed) = self.connect(address, Purpose::Control, MemberId::NONE).await?;
        let answer = timeout(self.local.options.control, control::request(conn, request)).await;
        Ok((
            agreed.peer,
            answer.unwrap_or_else(|_| Err(late("the response to a control request")))?,
        ))
    }

    /// Forwards a client connection to `member` at `address`. Returns the stream once the member
    /// has accepted `header`; it then carries the client's bytes.
    ///
    /// # Errors
    /// As [`Dialer::control`]; if the peer refuses the client, the error has the reason.
    pub async fn client(
        &self,
        address: &str,
        member: MemberId,
        header: &ClientHeader,
    ) -> io::Result<ClientStream> {
        let (conn, _) = self.connect(address, Purpose::Client, member).await?;
        let opened = timeout(self.local.options.dial, client::open(conn, header)).await;
        opened.unwrap_or_else(|_| Err(late("the response to a client's connection")))
    }

    /// A dialer that presents this node as belonging to no cluster.
    pub(super) fn without_cluster(&self) -> Self {
        let mut dialer = self.clone();
        dialer.local.directory = self.local.directory.without_cluster();
        dialer
    }

    async fn connect_with(
        &self,
        address: &str,
        purpose: Purpose,
        target: MemberId,
        token: Option<&Token>,
    ) -> Result<(Conn, Agreed), PeerError> {
        let mut stream = self.dial.dial(address).await?;
        if let Some(tls) = &self.local.security.tls {
            stream = tls.connect(address, stream).await?;
        }
        let agreed = handshake::dial(&self.local, &mut stream, purpose, target, token).await?;
        Ok((Conn::new(stream), agreed))
    }

    /// Connects to exactly this address, and does the handshake.
    pub(super) async fn connect_at(
        &self,
        address: &str,
        purpose: Purpose,
        target: MemberId,
    ) -> io::Result<(Conn, Agreed)> {
        let connect = async {
            let security = &self.local.security;
            let secondary = security.secondary_token.as_ref();
            match self.connect_with(address, purpose, target, security.token.as_ref()).await {
                // The peer may have only one token, as in earlier releases.
                Err(PeerError::RefusedByPeer(refusal))
                    if refusal.code == RefusalCode::Token && secondary.is_some() => {}
                result => return result,
            }
            self.connect_with(address, purpose, target, secondary).await
        };
        let connected = timeout(self.local.options.dial, connect).await;
        let connected = connected.unwrap_or(Err(PeerError::Slow)).map_err(io::Error::from);
        connected
            .map_err(|e| io::Error::new(e.kind(), Unreached { address: address.into(), error: e }))
    }
}

/// Adds the address to an error.
#[derive(Debug, thiserror::Error)]
#[error("peer {address}: {error}")]
struct Unreached {
    address: String,
    #[source]
    error: io::Error,
}

pub(super) fn late(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("{what} timed out"))
}
