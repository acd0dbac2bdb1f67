//! Choosing a listener of the old broker, and connecting to it.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use isthmus_api::migrations::cutover::{RelayProtocol, RelayRoute};
use isthmus_outbound::{Connector, Stream};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

/// A route that has failed is tried last for this long, so that few clients wait for a dead node.
const AVOIDED_FOR: Duration = Duration::from_secs(30);

/// How long a probed server may take to close the connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Spreads clients over the routes that work.
#[derive(Default)]
pub(crate) struct Rotation {
    turns: HashMap<RelayProtocol, usize>,
    failed: Vec<(RelayRoute, Instant)>,
}

impl Rotation {
    /// The routes for a client, in the order in which to try them. A client with TLS is never sent to
    /// a plain route because the secure ones are down.
    pub(crate) fn next<'r>(
        &mut self,
        routes: &'r [RelayRoute],
        protocol: RelayProtocol,
        is_tls: bool,
    ) -> Vec<&'r RelayRoute> {
        let mut routes: Vec<_> = routes.iter().filter(|it| it.protocol == protocol).collect();
        if routes.iter().any(|route| route.tls == is_tls) {
            routes.retain(|route| route.tls == is_tls);
        }
        self.failed.retain(|(_, at)| at.elapsed() < AVOIDED_FOR);
        let (failed, mut routes): (Vec<_>, Vec<_>) =
            routes.into_iter().partition(|route| self.failed.iter().any(|(it, _)| it == *route));
        let turn = self.turns.entry(protocol).or_default();
        let first = turn.checked_rem(routes.len()).unwrap_or(0);
        *turn = turn.wrapping_add(1);
        routes.rotate_left(first);
        routes.extend(failed);
        routes
    }

    pub(crate) fn report(&mut self, route: &RelayRoute, has_failed: bool) {
        self.failed.retain(|(failed, _)| failed != route);
        self.failed.extend(has_failed.then(|| (route.clone(), Instant::now())));
    }
}

/// A TCP connection on which nothing was sent yet.
pub(crate) struct Dialled {
    socket: TcpStream,
    pub(crate) local: SocketAddr,
    /// Whether the old broker takes it for a local client.
    pub(crate) is_loopback: bool,
}

pub(crate) fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

impl Dialled {
    pub(crate) async fn to(connector: &Connector, route: &RelayRoute) -> Result<Dialled, String> {
        let RelayRoute { host, port, tls, .. } = route;
        let socket = connector.connect_identified(host, *port, *tls).await;
        let socket = socket.map_err(|error| error.to_string())?;
        let failed = |error| format!("cannot connect to {host}:{port}: {error}");
        let local = socket.local_addr().map_err(failed)?;
        let remote = socket.peer_addr().map_err(failed)?;
        Ok(Dialled { socket, local, is_loopback: is_loopback(local) || is_loopback(remote) })
    }

    /// Starts TLS, if the route has it.
    pub(crate) async fn secure(
        self,
        connector: &Connector,
        route: &RelayRoute,
    ) -> Result<Stream, String> {
        let stream = Box::new(self.socket);
        if !route.tls {
            return Ok(stream);
        }
        connector
            .start_tls(stream, &route.host, route.port)
            .await
            .map_err(|error| error.to_string())
    }
}

/// A route that can be relayed to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    /// Whether the old broker would take relayed clients for local ones.
    pub is_loopback: bool,
}

/// Connects to `route` as the relay would.
///
/// # Errors
/// Why clients cannot be relayed there.
pub async fn probe(connector: &Connector, route: &RelayRoute) -> Result<Probe, String> {
    let dialled = Dialled::to(connector, route).await?;
    let probe = Probe { is_loopback: dialled.is_loopback };
    let mut stream = dialled.secure(connector, route).await.map_err(with_certificate_advice)?;
    if route.tls {
        // A TLS 1.3 server judges the client after the handshake. Its alert precedes its response to
        // this close, and is read even if the close cannot be written any more.
        let closing = async {
            stream.shutdown().await.ok();
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
        };
        if let Ok(Err(error)) = timeout(PROBE_TIMEOUT, closing).await
            && error.kind() == io::ErrorKind::InvalidData
        {
            let RelayRoute { host, port, .. } = route;
            let text = format!("TLS handshake with {host}:{port} failed: {error}");
            return Err(with_certificate_advice(text));
        }
    }
    Ok(probe)
}

fn with_certificate_advice(error: String) -> String {
    let alerts = ["CertificateRequired", "BadCertificate", "HandshakeFailure"];
    if !alerts.iter().any(|alert| error.contains(alert)) {
        return error;
    }
    format!("{error}; the listener seems to require a client certificate, which cannot be relayed")
}
