//! The listeners `http` and `https`.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use isthmus_admin::Router;
use isthmus_broker::{Closing, Peer, RefusalLog, Stream};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::idle::{IdleConnection, IdleConnections};
use super::{Proxies, accept_into, handshake};
use crate::config::{Config, HTTP};
use crate::connections::Connections;
use crate::tls::Tls;

/// HTTP connections open at once, at each of the two listeners.
pub(crate) const HTTP_CONNECTIONS_MAX: u32 = 1024;

/// When fewer places than this are free, each new connection evicts the one that has been idle for
/// the longest time. It is more than are accepted in one go, since evicted tasks must run to close.
const HTTP_PLACES_FREE: usize = 256;

/// How long HTTP connections may take to finish a response once everything else has stopped.
const HTTP_DRAIN: Duration = Duration::from_secs(1);

/// The HTTP listeners and their connections. `http` and `https` have a limit each.
pub(crate) struct HttpServer {
    accepting: JoinSet<()>,
    connections: Connections,
    secure_connections: Connections,
    pub(crate) refusals: Arc<RefusalLog>,
}

impl HttpServer {
    /// Serves `router` at both listeners.
    pub(crate) fn start(
        listeners: Vec<TcpListener>,
        secure: Vec<TcpListener>,
        tls: Option<&Tls>,
        router: &Router,
        config: &Config,
    ) -> Self {
        let proxies = &Proxies::new(config);
        // For WebSockets only: the management API always asks for credentials.
        let admission = |name| config.listeners.admission(name);
        // One of its own: HTTP is served before there is a broker.
        let refusals = Arc::new(RefusalLog::default());
        let connections = Connections::new(connections_max());
        let secure_connections = Connections::new(connections_max());
        let mut accepting = JoinSet::new();
        let idle = IdleConnections::default();
        for listener in listeners {
            let (router, open, idle) = (router.clone(), connections.clone(), idle.clone());
            let admit = admission(HTTP.plain.name);
            accept_into(
                &mut accepting,
                "http",
                listener,
                &connections,
                proxies,
                &refusals,
                move |stream, peer, closing| {
                    let connection = make_room(&open, &idle);
                    let peer = admit(peer);
                    let router = router.clone();
                    let place = Some(Arc::clone(&connection));
                    until_evicted(connection, serve(stream.into(), peer, router, place, closing))
                },
            );
        }
        let idle = IdleConnections::default();
        for listener in secure {
            let Some(tls) = tls.cloned() else { break };
            let (router, open, idle) = (router.clone(), secure_connections.clone(), idle.clone());
            let (log, admit) = (Arc::clone(&refusals), admission(HTTP.tls.name));
            accept_into(
                &mut accepting,
                "https",
                listener,
                &secure_connections,
                proxies,
                &refusals,
                move |stream, peer, closing| {
                    let connection = make_room(&open, &idle);
                    let (tls, router, log) = (tls.clone(), router.clone(), Arc::clone(&log));
                    let place = Some(Arc::clone(&connection));
                    let admit = admit.clone();
                    until_evicted(connection, async move {
                        let secured = handshake(&tls, "https", stream, peer.address, &log).await;
                        if let Some((stream, peer)) = secured {
                            let peer = admit(peer);
                            serve(Stream::new(stream), peer, router, place, closing).await;
                        }
                    })
                },
            );
        }
        Self { accepting, connections, secure_connections, refusals }
    }

    /// Stops accepting, and gives open requests a moment to be answered.
    pub(crate) async fn stop(mut self) {
        self.accepting.shutdown().await;
        tokio::join!(self.connections.drain(HTTP_DRAIN), self.secure_connections.drain(HTTP_DRAIN));
    }
}

/// With a low limit of open files, HTTP must leave descriptors for other clients.
fn connections_max() -> u32 {
    (crate::descriptors::limit() / 4).min(HTTP_CONNECTIONS_MAX.into()) as u32
}

/// Adds a connection to the `idle` ones, and evicts the oldest of them if few places are free: so
/// clients that connect and send nothing do not keep health checks out.
fn make_room(open: &Connections, idle: &IdleConnections) -> Arc<IdleConnection> {
    let max = connections_max() as usize;
    if open.open() + HTTP_PLACES_FREE.min(max / 2) > max {
        idle.evict_oldest();
    }
    idle.add()
}

/// Serves HTTP on `stream`. If it has a `place` at a listener, that is busy during requests.
pub(super) async fn serve(
    stream: Stream,
    peer: Peer,
    router: Router,
    place: Option<Arc<IdleConnection>>,
    closing: Closing,
) {
    let set_busy = move |is_busy| {
        if let Some(place) = &place {
            place.set_busy(is_busy);
        }
    };
    isthmus_admin::serve_connection(stream, peer, router, set_busy, closing.requested()).await;
}

async fn until_evicted(connection: Arc<IdleConnection>, serving: impl Future<Output = ()>) {
    tokio::select! {
        () = serving => {}
        () = connection.evicted() => {}
    }
}
