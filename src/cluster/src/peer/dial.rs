//! Makes connections to peers, and abstracts from sockets.

use std::{fmt, io, sync::Arc};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};

use super::{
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

/// Connects to addresses: TCP in production, another implementation in a simulation.
pub trait Dial: Send + Sync + 'static {
    /// Connects to `address`, a host and port. The caller sets a timeout.
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>>;

    /// As [`Dial::dial`], for a connection that may stay unread for any length of time.
    fn dial_for_clients<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        self.dial(address)
    }

    /// Why the last DNS lookup of `address` failed, if it did.
    fn lookup_error(&self, _address: &str) -> Option<String> {
        None
    }
}

/// Accepts connections: TCP in production, another implementation in a simulation.
pub trait Listen: Send + 'static {
    /// The next connection, and the address of the caller for messages.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxedStream, String)>>;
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

    pub(super) fn lookup_error(&self, address: &str) -> Option<String> {
        self.dial.lookup_error(address)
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
        let mut stream = match purpose {
            Purpose::Client => self.dial.dial_for_clients(address).await?,
            _ => self.dial.dial(address).await?,
        };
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
                // The peer may have only the other token.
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
