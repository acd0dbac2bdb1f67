//! Opens TCP and TLS connections.

use std::fmt::{self, Display};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::{Error, Pending, Tls};

/// The default time allowed for connecting to one address, and for the TLS handshake.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// A byte stream in both directions.
pub trait Io: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Io for T {}

/// An open connection, with or without TLS.
pub type Stream = Box<dyn Io>;

type Check = dyn Fn(&str, SocketAddr) -> Result<(), String> + Send + Sync;

/// Opens connections.
#[derive(Clone)]
pub struct Connector {
    tls: Tls,
    check: Option<Arc<Check>>,
    timeout: Option<Duration>,
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").finish_non_exhaustive()
    }
}

impl Connector {
    /// A connector that may connect to any address.
    pub fn new(tls: Tls) -> Connector {
        Connector { tls, check: None, timeout: None }
    }

    /// Allows `timeout` for connecting to all addresses of a host together, and again for the TLS
    /// handshake.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Connector {
        Connector { timeout: Some(timeout), ..self }
    }

    /// Connects only to addresses that `check` accepts. It gets the host's name and each resolved
    /// address right before that address is dialled, so DNS rebinding cannot get past it.
    #[must_use]
    pub fn with_check(
        self,
        check: impl Fn(&str, SocketAddr) -> Result<(), String> + Send + Sync + 'static,
    ) -> Connector {
        Connector { check: Some(Arc::new(check)), ..self }
    }

    /// Connects to the first address of `host` that answers.
    ///
    /// # Errors
    /// [`Error::Forbidden`] if the check refuses all addresses, otherwise [`Error::Connect`].
    #[inline(never)]
    pub fn connect<'a>(&'a self, host: &'a str, port: u16, tls: bool) -> Pending<'a, Stream> {
        Box::pin(self.open(host, port, tls))
    }

    async fn open(&self, host: &str, port: u16, tls: bool) -> Result<Stream, Error> {
        // URLs have IPv6 addresses in brackets.
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let socket = self.dial(host, port).await?;
        if !tls {
            return Ok(Box::new(socket));
        }
        let failed = |reason: &dyn Display| {
            Error::Connect(format!("TLS handshake with {} failed: {reason}", authority(host, port)))
        };
        let name = ServerName::try_from(host.to_owned()).map_err(|error| failed(&error))?;
        let handshake = TlsConnector::from(self.tls.config()).connect(name, socket);
        match timeout(self.timeout.unwrap_or(STEP_TIMEOUT), handshake).await {
            Ok(Ok(stream)) => Ok(Box::new(stream)),
            Ok(Err(error)) => Err(failed(&error)),
            Err(_) => Err(failed(&"timed out")),
        }
    }

    async fn dial(&self, host: &str, port: u16) -> Result<TcpStream, Error> {
        let failed = |reason: &dyn Display| {
            Error::Connect(format!("cannot connect to {}: {reason}", authority(host, port)))
        };
        let mut failure = None;
        let addresses = lookup_host((host, port)).await.map_err(|error| failed(&error))?;
        let (mut addresses, mut share) = (addresses.peekable(), self.timeout);
        while let Some(address) = addresses.next() {
            if let Some(Err(reason)) = self.check.as_ref().map(|check| check(host, address)) {
                failure.get_or_insert(Error::Forbidden(reason));
                continue;
            }
            // An address that does not answer leaves half of the time to those after it.
            if addresses.peek().is_some() {
                share = share.map(|share| share / 2);
            }
            let allowed = share.unwrap_or(STEP_TIMEOUT);
            failure = Some(match timeout(allowed, TcpStream::connect(address)).await {
                Ok(Ok(socket)) => {
                    socket.set_nodelay(true).map_err(|error| failed(&error))?;
                    return Ok(socket);
                }
                Ok(Err(error)) => failed(&error),
                Err(_) => failed(&"timed out"),
            });
        }
        Err(failure.unwrap_or_else(|| failed(&"the name has no address")))
    }
}

/// Host and port as URLs write them.
fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
