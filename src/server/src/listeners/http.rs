//! The listeners `http`, `https`, `prometheus` and `prometheus_tls`.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use isthmus_admin::Router;
use isthmus_broker::{Closing, Peer, RefusalLog, Stream};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::idle::{IdleConnection, IdleConnections};
use super::{Proxies, accept_into, handshake};
use crate::config::{Config, HTTP};
use crate::connections::Connections;
use crate::protocols::ListenerPair;
use crate::tls::Tls;

/// HTTP connections open at once, at each listener.
pub(crate) const HTTP_CONNECTIONS_MAX: u32 = 1024;

/// When fewer places than this are free, each new connection evicts the one that has been idle for
/// the longest time. It is more than are accepted in one go, since evicted tasks must run to close.
const HTTP_PLACES_FREE: usize = 256;

/// How long HTTP connections may take to finish a response once everything else has stopped.
const HTTP_DRAIN: Duration = Duration::from_secs(1);

/// The HTTP listeners and their connections. Each listener has its own limit.
pub(crate) struct HttpServer {
    accepting: JoinSet<()>,
    connections: Vec<Connections>,
    pub(crate) refusals: Arc<RefusalLog>,
}

impl HttpServer {
    /// Serves `router` at `http` and `https`.
    pub(crate) fn start(
        listeners: Vec<TcpListener>,
        secure: Vec<TcpListener>,
        tls: Option<&Tls>,
        router: &Router,
        config: &Config,
    ) -> Self {
        // It has its own log of refusals: HTTP is served before there is a broker.
        let mut server =
            Self { accepting: JoinSet::new(), connections: Vec::new(), refusals: Arc::default() };
        server.add(HTTP, (listeners, secure), tls, router, config);
        server
    }

    /// Serves `router` at both listeners of `pair`.
    pub(crate) fn add(
        &mut self,
        pair: ListenerPair,
        (listeners, secure): (Vec<TcpListener>, Vec<TcpListener>),
        tls: Option<&Tls>,
        router: &Router,
        config: &Config,
    ) {
        let Self { accepting, refusals, .. } = self;
        let proxies = &Proxies::new(config);
        // For WebSockets only: the management API always asks for credentials.
        let admission = |name| config.listeners.admission(name);
        let connections = Connections::new(connections_max());
        let secure_connections = Connections::new(connections_max());
        let idle = IdleConnections::default();
        for listener in listeners {
            let (router, open, idle) = (router.clone(), connections.clone(), idle.clone());
            let admit = admission(pair.plain.name);
            accept_into(
                accepting,
                pair.plain.name,
                listener,
                &connections,
                proxies,
                refusals,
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
            let (log, admit) = (Arc::clone(refusals), admission(pair.tls.name));
            accept_into(
                accepting,
                pair.tls.name,
                listener,
                &secure_connections,
                proxies,
                refusals,
                move |stream, peer, closing| {
                    let connection = make_room(&open, &idle);
                    let (tls, router, log) = (tls.clone(), router.clone(), Arc::clone(&log));
                    let place = Some(Arc::clone(&connection));
                    let admit = admit.clone();
                    until_evicted(connection, async move {
                        let secured =
                            handshake(&tls, pair.tls.name, stream, peer.address, &log).await;
                        if let Some((stream, peer)) = secured {
                            let (revocation, peer) =
                                (tls.revocation_of(peer.tls.clone()), admit(peer));
                            tokio::select! {
                                () = serve(Stream::new(stream), peer, router, place, closing) => {}
                                () = revocation => {}
                            }
                        }
                    })
                },
            );
        }
        self.connections.extend([connections, secure_connections]);
    }

    /// Stops accepting, and gives open requests a moment to be answered.
    pub(crate) async fn stop(mut self) {
        self.accepting.shutdown().await;
        join_all(self.connections.iter().map(|open| open.drain(HTTP_DRAIN))).await;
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
