//! The node's side of the local credential (ADR 52).
//!
//! The secret is new at every start. A copy of the data directory therefore has no valid one, and
//! neither does a process that takes the port while the broker is down.

use std::io::{self, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use isthmus_admin::LocalRequest;
use isthmus_broker::Peer;
use isthmus_cli::LocalCredential;
use tokio::net::TcpListener;

use crate::config::{Config, HTTP};
use crate::listeners::HttpServer;

/// Where the Debian package keeps its data. Its tools are called without a configuration.
const PACKAGE_DATA_DIR: &str = "/var/lib/isthmus";

/// The credential of a running node. Dropping it deletes the file.
pub(crate) struct Issued {
    secret: Arc<str>,
    file: PathBuf,
    /// Only if `listeners.http` has no loopback address.
    own_listener: Option<HttpServer>,
}

impl Issued {
    /// Writes a new secret. If none of `http` is reachable over loopback, `router` is served on a
    /// private port, to requests with the secret only.
    pub(crate) fn new(
        config: &Config,
        http: &[TcpListener],
        router: &Router,
    ) -> io::Result<Issued> {
        let mut random = [0; 32];
        getrandom::fill(&mut random).map_err(io::Error::other)?;
        let (secret, file) = (hex::encode(random), config.data_dir().join(LocalCredential::FILE));
        let mut issued = Issued { secret: secret.as_str().into(), file, own_listener: None };
        let bound = http.iter().map(TcpListener::local_addr).collect::<io::Result<Vec<_>>>()?;
        let address = match bound.iter().copied().find_map(over_loopback) {
            Some(address) => address,
            None => issued.listen(config, router)?,
        };
        let url = bound.first().and_then(|first| http_url(config, Some(first.port())));
        // Only its owner can read a temporary file.
        let mut file = tempfile::Builder::new().suffix(".tmp").tempfile_in(config.data_dir())?;
        file.write_all(&serde_json::to_vec(&LocalCredential { secret, address, url })?)?;
        file.persist(&issued.file)?;
        Ok(issued)
    }

    fn listen(&mut self, config: &Config, router: &Router) -> io::Result<SocketAddr> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let (address, listeners) = (listener.local_addr()?, vec![TcpListener::from_std(listener)?]);
        let router = self.verifying(&around(router).layer(middleware::from_fn(require)));
        self.own_listener = Some(HttpServer::start(listeners, Vec::new(), None, &router, config));
        Ok(address)
    }

    /// `router` for this node's own listeners. Requests that other nodes forward do not pass it.
    pub(crate) fn verifying(&self, router: &Router) -> Router {
        around(router).layer(middleware::from_fn_with_state(Arc::clone(&self.secret), verify))
    }

    pub(crate) async fn stop(mut self) {
        if let Some(server) = self.own_listener.take() {
            server.stop().await;
        }
    }
}

impl Drop for Issued {
    fn drop(&mut self) {
        std::fs::remove_file(&self.file).ok();
    }
}

/// `router` for the requests whose credential another node has verified.
pub(crate) fn verified(router: &Router) -> Router {
    around(router).layer(Extension(LocalRequest))
}

/// A layer on this goes around the router as a whole, instead of around each route.
fn around(router: &Router) -> Router {
    Router::new().fallback_service(router.clone())
}

fn over_loopback(bound: SocketAddr) -> Option<SocketAddr> {
    match bound {
        _ if !bound.ip().is_unspecified() => bound.ip().is_loopback().then_some(bound),
        SocketAddr::V4(_) => Some((Ipv4Addr::LOCALHOST, bound.port()).into()),
        SocketAddr::V6(_) => Some((Ipv6Addr::LOCALHOST, bound.port()).into()),
    }
}

async fn verify(
    State(secret): State<Arc<str>>,
    Extension(peer): Extension<Peer>,
    mut request: Request,
    next: Next,
) -> Response {
    // Removed, so that it is not forwarded to the leader.
    let given = request.headers_mut().remove(LocalCredential::HEADER);
    if given.is_some_and(|given| is_same(given.as_bytes(), secret.as_bytes()))
        && peer.address.ip().to_canonical().is_loopback()
    {
        request.extensions_mut().insert(LocalRequest);
    }
    next.run(request).await
}

async fn require(request: Request, next: Next) -> Response {
    match request.extensions().get::<LocalRequest>() {
        Some(_) => next.run(request).await,
        None => StatusCode::UNAUTHORIZED.into_response(),
    }
}

/// Compares in constant time, which does not reveal how much of a secret was guessed.
pub(crate) fn is_same(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |all, (a, b)| all | (a ^ b)) == 0
}

/// The URL of `listeners.http` on this machine, at the configured port or at `port`.
fn http_url(config: &Config, port: Option<u16>) -> Option<String> {
    let addr = config.listeners.addrs(HTTP.plain.name)?.0.first()?;
    // What listens at all addresses is reached at one.
    let host = match &*addr.host {
        "0.0.0.0" => "127.0.0.1".to_owned(),
        "::" => "[::1]".to_owned(),
        host if host.contains(':') => format!("[{host}]"),
        host => host.to_owned(),
    };
    Some(format!("http://{host}:{}", port.unwrap_or(addr.port)))
}

/// The URL of the management API for commands on this machine.
pub(crate) fn local_url(config: &Config) -> Option<String> {
    let configured = http_url(config, None);
    // Only the running node knows a free port, or one from another broker's configuration.
    let is_unknown = configured.as_ref().is_some_and(|url| url.ends_with(":0"))
        || crate::source::is_remembered(config.data_dir());
    match is_unknown.then(|| LocalCredential::read(config.data_dir())).flatten() {
        Some(credential) => credential.url,
        None => configured,
    }
}

/// The credential of the node at `url`, if it runs on this machine.
pub(crate) fn find(config: &Config, url: Option<&str>) -> Option<LocalCredential> {
    let is_default = config.data_dir() == Config::default().data_dir();
    let directories = [config.data_dir()].into_iter();
    let directories = directories.chain(is_default.then_some(Path::new(PACKAGE_DATA_DIR)));
    directories.filter_map(LocalCredential::read).find(|credential| credential.is_for(url))
}
