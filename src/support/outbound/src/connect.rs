//! Opens TCP and TLS connections, directly or through a proxy.

use std::fmt::{self, Display};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpSocket, TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::http::Origin;
use crate::proxy::Proxies;
use crate::tls::advice;
use crate::{Error, Pending, Proxy, Tls, isolation};

/// The default time allowed for connecting to one address, for a proxy's response, and for the TLS
/// handshake.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// A Lambda function may be silent for 15 minutes, and NAT gateways forget a connection after four.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new().with_time(Duration::from_secs(60));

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
    /// Replaces the host's name in the TLS handshake.
    server_name: Option<Arc<str>>,
    check: Option<Arc<Check>>,
    /// The hosts that a proxy may resolve itself although there is a check.
    is_well_known: fn(&str) -> bool,
    timeout: Option<Duration>,
    proxies: Option<Arc<Proxies>>,
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").finish_non_exhaustive()
    }
}

impl Connector {
    /// A connector that may connect to any address, and uses no proxy. [`Network`](crate::Network)
    /// has those that do.
    pub fn new(tls: Tls) -> Connector {
        Connector {
            tls,
            server_name: None,
            check: None,
            is_well_known: |_| false,
            timeout: None,
            proxies: None,
        }
    }

    /// Replaces the TLS settings.
    #[must_use]
    pub fn with_tls(self, tls: Tls) -> Connector {
        Connector { tls, ..self }
    }

    /// Presents a client certificate. Both arguments are PEM.
    ///
    /// # Errors
    /// If they cannot be used, or do not belong together.
    pub fn with_identity(self, chain: &[u8], key: &[u8]) -> Result<Connector, Error> {
        Ok(Connector { tls: self.tls.with_identity(chain, key).map_err(Error::Invalid)?, ..self })
    }

    /// Sends `name` in the TLS handshake and expects it in the certificate, instead of the host's.
    #[must_use]
    pub fn with_server_name(self, name: &str) -> Connector {
        Connector { server_name: Some(name.into()), ..self }
    }

    /// Sends no name in the TLS handshake. The certificate must still name the host.
    #[must_use]
    pub fn without_server_name(self) -> Connector {
        Connector { tls: self.tls.changed(|config| config.enable_sni = false), ..self }
    }

    /// Allows `timeout` for connecting to all addresses of a host together, and again for the TLS
    /// handshake.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Connector {
        Connector { timeout: Some(timeout), ..self }
    }

    /// Connects only to addresses that `check` accepts. It gets the host's name and each resolved
    /// address right before that address is dialled, so DNS rebinding cannot get past it. A proxy
    /// is asked for a tunnel to that address, and not to the name.
    #[must_use]
    pub fn with_check(
        self,
        check: impl Fn(&str, SocketAddr) -> Result<(), String> + Send + Sync + 'static,
    ) -> Connector {
        Connector { check: Some(Arc::new(check)), ..self }
    }

    pub(crate) fn with_well_known(self, is_well_known: fn(&str) -> bool) -> Connector {
        Connector { is_well_known, ..self }
    }

    pub(crate) fn with_proxies(self, proxies: Proxies) -> Connector {
        Connector { proxies: Some(Arc::new(proxies)), ..self }
    }

    /// Offers these protocols in the TLS handshake. Each name must have 1 to 255 bytes.
    #[must_use]
    pub fn with_alpn<'n>(self, names: impl IntoIterator<Item = &'n str>) -> Connector {
        let names = names.into_iter().map(|name| name.as_bytes().to_vec()).collect();
        Connector { tls: self.tls.changed(|config| config.alpn_protocols = names), ..self }
    }

    pub(crate) fn for_http2(self) -> Connector {
        self.with_alpn(["h2"])
    }

    /// Connects to the first address of `host` that answers.
    ///
    /// # Errors
    /// [`Error::Forbidden`] if the check refuses all addresses, otherwise [`Error::Connect`].
    #[inline(never)]
    pub fn connect<'a>(&'a self, host: &'a str, port: u16, tls: bool) -> Pending<'a, Stream> {
        Box::pin(async move {
            let server = Origin::new(host, port, tls);
            self.open(&server, self.proxy(&server)?).await
        })
    }

    /// Opens a TCP connection that its local address identifies: no other socket has that port.
    ///
    /// # Errors
    /// As [`Connector::connect`], and [`Error::Invalid`] if a proxy would hide the address.
    #[inline(never)]
    pub fn connect_identified<'a>(
        &'a self,
        host: &'a str,
        port: u16,
        tls: bool,
    ) -> Pending<'a, TcpStream> {
        Box::pin(async move {
            let server = Origin::new(host, port, tls);
            if let Some(proxy) = self.proxy(&server)? {
                return Err(Error::Invalid(format!(
                    "{host} must be reached directly, not through the proxy {proxy}; add it to \
                     outgoing.no_proxy"
                )));
            }
            self.dial(&server, self.check.as_deref(), LocalPort::Exclusive).await
        })
    }

    /// Starts TLS on an open connection to `host`, for protocols that negotiate it first.
    ///
    /// # Errors
    /// [`Error::Connect`] if the handshake fails.
    #[inline(never)]
    pub fn start_tls<'a>(
        &'a self,
        stream: Stream,
        host: &'a str,
        port: u16,
    ) -> Pending<'a, Stream> {
        Box::pin(async move {
            let server = Origin::new(host, port, true);
            let name = self.server_name.as_deref().unwrap_or(&server.host);
            self.secure(stream, &server, name, &self.tls).await
        })
    }

    /// The proxy for `server`.
    pub(crate) fn proxy(&self, server: &Origin) -> Result<Option<&Proxy>, Error> {
        self.proxies.as_ref().map_or(Ok(None), |proxies| proxies.of(server))
    }

    /// Whether a proxy may be given the name of `server`.
    pub(crate) fn lets_proxy_resolve(&self, server: &Origin) -> bool {
        (self.check.is_none() && !isolation::is_enabled()) || (self.is_well_known)(&server.host)
    }

    pub(crate) async fn open(
        &self,
        server: &Origin,
        proxy: Option<&Proxy>,
    ) -> Result<Stream, Error> {
        let stream = match proxy {
            Some(proxy) if self.lets_proxy_resolve(server) => {
                self.tunnel(proxy, &authority(&server.host, server.port)).await?
            }
            Some(proxy) => self.tunnel_to_checked(proxy, server).await?,
            None => Box::new(self.dial(server, self.check.as_deref(), LocalPort::Shared).await?),
        };
        let name = self.server_name.as_deref().unwrap_or(&server.host);
        self.secure(stream, server, name, &self.tls).await
    }

    /// Connects to the proxy itself. The operator has chosen it, so it is not checked.
    pub(crate) async fn open_proxy(&self, proxy: &Proxy, target: &str) -> Result<Stream, Error> {
        let origin = &proxy.origin;
        let opening = async {
            let stream = Box::new(self.dial(origin, None, LocalPort::Shared).await?);
            let tls = if origin.tls { self.tls.for_proxy() } else { Tls::system() };
            self.secure(stream, origin, &origin.host, &tls).await
        };
        opening.await.map_err(|error| proxy.failed(target, &error))
    }

    async fn tunnel(&self, proxy: &Proxy, target: &str) -> Result<Stream, Error> {
        let mut stream = self.open_proxy(proxy, target).await?;
        let asking =
            timeout(self.timeout.unwrap_or(STEP_TIMEOUT), proxy.tunnel(&mut stream, target));
        asking.await.map_err(|_| proxy.failed(target, &"timed out"))??;
        Ok(stream)
    }

    async fn tunnel_to_checked(&self, proxy: &Proxy, server: &Origin) -> Result<Stream, Error> {
        let mut failure = None;
        for address in resolve(server).await? {
            if let Err(why) = allow(self.check.as_deref(), server, address) {
                failure.get_or_insert(Error::Forbidden(why));
                continue;
            }
            match self.tunnel(proxy, &address.to_string()).await {
                Ok(stream) => return Ok(stream),
                Err(error) => failure = Some(error),
            }
        }
        Err(failure.unwrap_or_else(|| unreachable(server, &"the name has no address")))
    }

    /// Adds TLS to `stream` if `server` has it.
    async fn secure(
        &self,
        stream: Stream,
        server: &Origin,
        name: &str,
        tls: &Tls,
    ) -> Result<Stream, Error> {
        if !server.tls {
            return Ok(stream);
        }
        let failed = |reason: &dyn Display| {
            let server = authority(&server.host, server.port);
            Error::Connect(format!("TLS handshake with {server} failed: {reason}"))
        };
        let name = ServerName::try_from(name.to_owned()).map_err(|error| failed(&error))?;
        let handshake = TlsConnector::from(tls.config()).connect(name, stream);
        match timeout(self.timeout.unwrap_or(STEP_TIMEOUT), handshake).await {
            Ok(Ok(stream)) => Ok(Box::new(stream)),
            Ok(Err(error)) => Err(failed(&format_args!("{error}{}", advice(&error)))),
            Err(_) => Err(failed(&"timed out")),
        }
    }

    async fn dial(
        &self,
        server: &Origin,
        check: Option<&Check>,
        local: LocalPort,
    ) -> Result<TcpStream, Error> {
        let mut failure = None;
        let (mut addresses, mut share) = (resolve(server).await?.into_iter(), self.timeout);
        while let Some(address) = addresses.next() {
            if let Err(reason) = allow(check, server, address) {
                failure.get_or_insert(Error::Forbidden(reason));
                continue;
            }
            // An address that does not answer leaves half of the time to those after it.
            if !addresses.as_slice().is_empty() {
                share = share.map(|share| share / 2);
            }
            let allowed = share.unwrap_or(STEP_TIMEOUT);
            failure = Some(match timeout(allowed, local.connect(address)).await {
                Ok(Ok(socket)) => {
                    configure(&socket).map_err(|error| unreachable(server, &error))?;
                    return Ok(socket);
                }
                Ok(Err(error)) => unreachable(server, &error),
                Err(_) => unreachable(server, &"timed out"),
            });
        }
        Err(failure.unwrap_or_else(|| unreachable(server, &"the name has no address")))
    }
}

/// The system gives the same local port to connections with different destinations, unless it is
/// bound first.
#[derive(Clone, Copy)]
enum LocalPort {
    Shared,
    Exclusive,
}

impl LocalPort {
    async fn connect(self, address: SocketAddr) -> io::Result<TcpStream> {
        let (socket, any) = match address {
            SocketAddr::V4(_) => (TcpSocket::new_v4()?, Ipv4Addr::UNSPECIFIED.into()),
            SocketAddr::V6(_) => (TcpSocket::new_v6()?, Ipv6Addr::UNSPECIFIED.into()),
        };
        if let LocalPort::Exclusive = self {
            socket.bind(SocketAddr::new(any, 0))?;
        }
        socket.connect(address).await
    }
}

fn allow(check: Option<&Check>, server: &Origin, address: SocketAddr) -> Result<(), String> {
    isolation::check(address.ip())?;
    check.map_or(Ok(()), |check| check(&server.host, address))
}

async fn resolve(server: &Origin) -> Result<Vec<SocketAddr>, Error> {
    let found = lookup_host((server.host.as_str(), server.port)).await;
    found.map(Vec::from_iter).map_err(|error| unreachable(server, &error))
}

fn unreachable(server: &Origin, reason: &dyn Display) -> Error {
    Error::Connect(format!("cannot connect to {}: {reason}", authority(&server.host, server.port)))
}

fn configure(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    // Megabytes of unsent data would hide a slow link's progress. Some sandboxes lack the option.
    #[cfg(target_os = "linux")]
    SockRef::from(socket).set_tcp_notsent_lowat(128 << 10).ok();
    SockRef::from(socket).set_tcp_keepalive(&KEEPALIVE)
}

/// Host and port as URLs write them.
pub(crate) fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
