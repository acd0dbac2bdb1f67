//! The listeners, by their names in the configuration.

mod http;
mod idle;
mod proxies;

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use isthmus_admin::Router;
use isthmus_broker::{Closing, Peer, Refusal, RefusalKind, RefusalLog, Stream};
use isthmus_front::first;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::server::TlsStream;

pub(crate) use http::{HTTP_CONNECTIONS_MAX, HttpServer};
pub(crate) use proxies::Proxies;

use crate::any;
use crate::broker::Broker;
use crate::cluster::{self, Clients, Serve, Taken};
use crate::config::{
    ANY, Config, Configured, HTTP, ListenAddrs, Listeners, PROMETHEUS, ServerNames,
};
use crate::connections::{Connections, Next, NotAccepted};
use crate::net::{ListenError, Reserved, accept_loop, local_addrs};
use crate::protocols::{STREAM, Served};
use crate::tls::{self, Failure, Tls};

/// Bytes that are read of a client before it is known what it speaks. Most logins begin with fewer:
/// then the socket is known to be empty, and the session's first read needs no system call.
const FIRST_READ_BYTES: usize = 512;

/// The listeners of broker clients, whose addresses are taken and which do not listen yet.
pub(crate) struct ClientListeners(Vec<(Configured, Result<Reserved, ListenError>)>);

impl ClientListeners {
    /// Takes every configured address; those of listeners with TLS only if there is a certificate.
    ///
    /// # Errors
    ///
    /// [`ListenError`], naming the first address that cannot be taken.
    pub(crate) async fn bind(config: &Config) -> Result<Self, ListenError> {
        let mut all = Vec::new();
        let is_http = |name| HTTP.has(name) || PROMETHEUS.has(name);
        for each in config.listeners.iter().filter(|each| !is_http(each.listener.name)) {
            let off = ListenAddrs::default();
            let addrs = if each.is_tls && !config.tls.is_on() { &off } else { &each.addrs };
            match Reserved::bind(each.listener.name, addrs).await {
                Err(error) if !(error.is_in_use() && each.may_be_skipped()) => {
                    return Err(error);
                }
                reserved => all.push((each.clone(), reserved)),
            }
        }
        Ok(Self(all))
    }

    /// Listens, and has `accepting` serve the clients. Returns the addresses.
    ///
    /// # Errors
    ///
    /// [`ListenError`], when another process began to listen since.
    pub(crate) fn open(
        mut self,
        accepting: &mut Accepting,
        tls: Option<&Tls>,
    ) -> Result<Listening, ListenError> {
        let mut listening = Listening::default();
        // Optional listeners come last, so a configured listener wins a port that both want.
        self.0.sort_by_key(|(each, _)| each.listener.is_optional);
        for (each, reserved) in self.0 {
            let name = each.listener.name;
            // Processes that start together can all bind a port, but only one can listen on it.
            let listeners = match reserved.and_then(Reserved::listen) {
                Err(error) if error.is_in_use() && each.may_be_skipped() => {
                    let text = format!(
                        "starting without this listener; stop the other program, or set \
                         listeners.{name} to another address or to \"off\""
                    );
                    // Most deployments do not use the stream protocol.
                    if each.listener == STREAM.plain || each.listener == STREAM.tls {
                        tracing::info!(%error, "{text}");
                    } else {
                        tracing::warn!(%error, "{text}");
                    }
                    continue;
                }
                listeners => listeners?,
            };
            listening.add(name, &listeners);
            match (each.is_tls, tls) {
                (false, _) => accepting.plain(name, listeners),
                (true, Some(tls)) => accepting.secure(name, listeners, tls),
                // Without a certificate it has no address.
                (true, None) => {}
            }
        }
        Ok(listening)
    }
}

/// The addresses of open listeners, by name.
#[derive(Debug, Default)]
pub(crate) struct Listening(Vec<(&'static str, String)>);

impl Listening {
    /// Adds the listener called `name`.
    pub(crate) fn add(&mut self, name: &'static str, listeners: &[TcpListener]) {
        // The address of a socket that listens can always be read.
        let addrs = local_addrs(listeners).unwrap_or_default();
        if !addrs.is_empty() {
            self.0.push((name, addrs));
        }
    }

    /// Adds the listeners of `other`.
    pub(crate) fn extend(&mut self, other: Listening) {
        self.0.extend(other.0);
    }

    /// Each listener that is open, with its addresses.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.0.iter().map(|(name, addrs)| (*name, addrs.as_str()))
    }
}

/// Accepts clients.
pub(crate) struct Accepting {
    tasks: JoinSet<()>,
    broker: Broker,
    clients: Clients,
    connections: Connections,
    proxies: Proxies,
    settings: Listeners,
}

impl Accepting {
    /// Has no listener yet. Clients will be served where `clients` says and counted in
    /// `connections`.
    pub(crate) fn new(
        broker: Broker,
        clients: Clients,
        connections: Connections,
        proxies: Proxies,
        settings: Listeners,
    ) -> Self {
        Self { tasks: JoinSet::new(), broker, clients, connections, proxies, settings }
    }

    /// The tasks that accept clients. They never end.
    pub(crate) fn into_tasks(self) -> JoinSet<()> {
        self.tasks
    }

    /// Serves the clients of the listener called `name`, in plain text.
    fn plain(&mut self, name: &'static str, listeners: Vec<TcpListener>) {
        for listener in listeners {
            let (broker, clients) = (self.broker.clone(), self.clients.clone());
            let admit = self.settings.admission(name);
            let serve = move |mut stream, peer: Peer, closing: Closing| {
                let (broker, clients) = (broker.clone(), clients.clone());
                let admit = admit.clone();
                async move {
                    let started = Instant::now();
                    let timeout = broker.handshake_timeout();
                    let begun = tokio::select! {
                        begun = read_ahead(&mut stream, timeout) => begun,
                        () = closing.clone().requested() => return Next::END,
                    };
                    if begun.first() == Some(&first::TLS_HANDSHAKE) {
                        let reason = first::Unrecognised::Tls.to_string();
                        let refusal =
                            Refusal::new(RefusalKind::UnknownProtocol, peer.address, &reason);
                        broker.inner().refusals().log(&Refusal { protocol: Some(name), ..refusal });
                        return Next::END;
                    }
                    let advertised = broker.advertised(name, &stream, None);
                    let name = broker.detection().name_at(name, &stream);
                    let stream = Stream::from(stream).preceded_by(begun);
                    let peer = admit(peer);
                    let client = (stream, peer, advertised, started.elapsed());
                    take(broker, clients, name, client, closing).await
                }
            };
            self.accept(name, listener, serve);
        }
    }

    /// As [`Accepting::plain`], over TLS.
    fn secure(&mut self, name: &'static str, listeners: Vec<TcpListener>, tls: &Tls) {
        for listener in listeners {
            let (broker, clients) = (self.broker.clone(), self.clients.clone());
            let (tls, server_names) = (tls.clone(), self.settings.server_names.clone());
            let admit = self.settings.admission(name);
            let serve = move |stream, peer: Peer, closing: Closing| {
                let (broker, clients, tls) = (broker.clone(), clients.clone(), tls.clone());
                let (server_names, admit) = (server_names.clone(), admit.clone());
                async move {
                    let refusals = broker.inner().refusals();
                    let secured = tokio::select! {
                        secured = handshake(&tls, name, stream, peer.address, refusals) => secured,
                        () = closing.clone().requested() => None,
                    };
                    let Some((stream, peer)) = secured else { return Next::END };
                    let requested = match name == ANY.tls.name {
                        true => requested_protocol(&stream, broker.protocols(), &server_names),
                        false => None,
                    };
                    let (socket, connection) = stream.get_ref();
                    let advertised = broker.advertised(name, socket, connection.server_name());
                    let name = broker.detection().name_at(requested.unwrap_or(name), socket);
                    let is_http = crate::aws::is_listener(name);
                    let revocation = is_http.then(|| tls.revocation_of(peer.tls.clone()));
                    let peer = admit(peer);
                    let client = (Stream::from(stream), peer, advertised, Duration::ZERO);
                    let next = take(broker, clients, name, client, closing).await;
                    match revocation {
                        Some(revocation) => next.until(revocation),
                        None => next,
                    }
                }
            };
            self.accept(name, listener, serve);
        }
    }

    fn accept<S, F>(&mut self, name: &'static str, listener: TcpListener, serve: S)
    where
        S: Fn(TcpStream, Peer, Closing) -> F + Send + Sync + 'static,
        F: Future<Output: Into<Next>> + Send + 'static,
    {
        let (connections, proxies) = (&self.connections, &self.proxies);
        let refusals = self.broker.inner().refusals();
        accept_into(&mut self.tasks, name, listener, connections, proxies, refusals, serve);
    }
}

/// Serves a client of `listener`: the next stage serves it here, or relays its bytes to the
/// leader. With the client come the address that is advertised to it, and how much of
/// `limits.handshake_timeout` it has spent.
pub(crate) async fn take(
    broker: Broker,
    clients: Clients,
    listener: &'static str,
    (stream, peer, advertised, spent): (Stream, Peer, String, Duration),
    closing: Closing,
) -> Next {
    // The leader would give a silent client the whole timeout again.
    let taken = if spent >= broker.handshake_timeout() {
        Taken::Here(stream, peer)
    } else {
        tokio::select! {
            biased;
            taken = clients.take(listener, &advertised, stream, peer) => taken,
            () = closing.clone().requested() => return Next::END,
        }
    };
    let (stream, peer, elsewhere) = match taken {
        Taken::Here(stream, peer) => (stream, peer, None),
        Taken::Refused(stream, peer, leader) => (stream, peer, Some(leader.node())),
        // When this node stops, `Clients::close_forwarded` ends it.
        Taken::Forwarded(relay) => return Next::new(relay),
        Taken::Gone => return Next::END,
    };
    let client = any::Client { stream, peer, advertised, elsewhere, closing, spent };
    any::serve(broker, listener, client).await
}

/// Serves clients that other nodes pass through, as if they had connected to this one.
pub(crate) fn serve_for_peers(
    broker: &Broker,
    connections: &Connections,
    router: &Router,
    local_router: Router,
) -> Serve {
    let (broker, connections, router) = (broker.clone(), connections.clone(), router.clone());
    Arc::new(move |listener, advertised, stream, peer, closing| {
        let is_local = listener == cluster::LOCAL_HTTP;
        let (broker, router) =
            (broker.clone(), if is_local { &local_router } else { &router }.clone());
        let is_http = is_local || listener == cluster::HTTP;
        let is_known = is_http || any::is_served(&broker, listener);
        let listener = listener.to_owned();
        let (refusals, address) = (Arc::clone(broker.inner().refusals()), peer.address);
        // `closing` is requested when either this node or the standby stops.
        let serve = |_| async move {
            let stream = Stream::from(stream);
            if is_http {
                Next::new(http::serve(stream, peer, router, None, closing))
            } else {
                let spent = Duration::ZERO;
                let client =
                    any::Client { stream, peer, advertised, elsewhere: None, closing, spent };
                any::serve(broker, &listener, client).await
            }
        };
        if is_known && let Err(why) = connections.spawn(serve) {
            log_not_accepted(&refusals, address, why);
        }
    })
}

/// The protocol that a client has asked for in its TLS handshake, by ALPN or by the host name
/// (SNI), as [`any::serve`] takes its name.
fn requested_protocol(
    stream: &TlsStream<TcpStream>,
    protocols: &[Served],
    server_names: &ServerNames,
) -> Option<&'static str> {
    let connection = stream.get_ref().1;
    let Some(alpn) = connection.alpn_protocol() else {
        return server_names.protocol_of(connection.server_name()?);
    };
    if alpn == tls::ALPN_HTTP.as_bytes() {
        return Some(any::WEBSOCKET);
    }
    let is_named =
        |protocol: &&Served| protocol.row.alpn.iter().any(|name| name.as_bytes() == alpn);
    protocols.iter().find(is_named).map(|protocol| protocol.row.name)
}

/// Does a TLS handshake for the listener called `name`; `None` if it fails, which is logged.
async fn handshake(
    tls: &Tls,
    name: &str,
    stream: TcpStream,
    peer: SocketAddr,
    refusals: &RefusalLog,
) -> Option<(TlsStream<TcpStream>, Peer)> {
    match tls.accept(stream, name).await {
        Ok((stream, secured)) => {
            Some((stream, Peer { tls: Some(Arc::new(secured)), ..Peer::plain(peer) }))
        }
        Err(Failure::Disconnected) => {
            tracing::debug!(listener = name, %peer, "client disconnected during the TLS handshake");
            None
        }
        Err(Failure::Refused { client, reason, remedy }) => {
            let client = client.as_deref();
            let refusal = Refusal::new(RefusalKind::Tls, peer, &reason);
            refusals.log(&Refusal { protocol: Some(name), client, remedy, ..refusal });
            None
        }
    }
}

/// Reads what a client sends first, which tells whether it begins a TLS handshake. Waits up to
/// `timeout`; then, and after an error or the end, its session deals with the silence.
async fn read_ahead(stream: &mut TcpStream, timeout: Duration) -> Bytes {
    let mut first = [0; FIRST_READ_BYTES];
    match tokio::time::timeout(timeout, stream.read(&mut first)).await {
        Ok(Ok(read)) => Bytes::copy_from_slice(&first[..read]),
        _ => Bytes::new(),
    }
}

/// Logs a connection that is closed because too many are open.
pub(crate) fn log_not_accepted(refusals: &RefusalLog, peer: SocketAddr, why: NotAccepted) {
    // That the server stops is logged once, and not for each client.
    if let NotAccepted::TooMany(open) = why {
        let reason = format!("{open} connections are open, which is the limit");
        let refusal = Refusal::new(RefusalKind::Limit, peer, &reason);
        let remedy =
            "raise limits.connections_max, or find out which clients keep connections open";
        refusals.log(&Refusal { remedy: Some(remedy), ..refusal });
    }
}

/// Spawns an accept loop that serves each connection in a task of its own.
fn accept_into<S, F>(
    tasks: &mut JoinSet<()>,
    name: &'static str,
    listener: TcpListener,
    connections: &Connections,
    proxies: &Proxies,
    refusals: &Arc<RefusalLog>,
    serve: S,
) where
    S: Fn(TcpStream, Peer, Closing) -> F + Send + Sync + 'static,
    F: Future<Output: Into<Next>> + Send + 'static,
{
    let (connections, proxies) = (connections.clone(), proxies.clone());
    let (refusals, serve) = (Arc::clone(refusals), Arc::new(serve));
    isthmus_tasks::endless(
        "listener",
        accept_loop(name, listener, move |stream, address| {
            if !crate::descriptors::admits(name, &stream) {
                let reason = "the remaining file descriptors are reserved";
                let remedy = Some("raise the open file limit (ulimit -n, LimitNOFILE)");
                let refusal = Refusal::new(RefusalKind::Limit, address, reason);
                refusals.log(&Refusal { remedy, ..refusal });
                return;
            }
            let (proxies, serve) = (proxies.clone(), Arc::clone(&serve));
            let log = Arc::clone(&refusals);
            let spawned = connections.spawn(|closing| async move {
                let mut stream = stream;
                match proxies.client(name, &mut stream, address, &log).await {
                    Some(client) => serve(stream, client, closing).await.into(),
                    None => Next::END,
                }
            });
            if let Err(why) = spawned {
                log_not_accepted(&refusals, address, why);
            }
        }),
    )
    .spawn_in(tasks);
}
