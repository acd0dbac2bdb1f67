//! The HTTP client: hyper's connection pool over a [`Connector`].
//!
//! It is not reqwest, which normalizes paths (they may be signed, or name a queue `..`) and has no
//! hook to check an IP literal before it connects.

mod blocking;
mod body;
mod headers;
mod login;
mod progress;
#[cfg(test)]
mod tests;
mod transport;

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HOST, HeaderValue, PROXY_AUTHORIZATION};
use hyper::{Request, Response, Uri};
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::{TokioExecutor, TokioTimer};

pub use self::blocking::{BlockingBody, BlockingClient};
pub use self::body::Body;
pub use self::headers::add_default_headers;
pub use self::login::Login;
use self::progress::Uploads;
pub use self::progress::transfer_time;
use self::transport::{Load, Transport};
use crate::connect::authority;
use crate::{Connector, Error, Pending, with_causes};

/// Below the 5 s after which Apache and Node.js close idle connections: a request that crosses the
/// server's close has an unknown outcome.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

/// APNs asks that connections be kept, and treats frequent reconnects as an attack.
const HTTP2_IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);

/// All requests to a host share one HTTP/2 connection, so pings must find a dead one.
const HTTP2_PING_INTERVAL: Duration = Duration::from_secs(60);

/// Sends HTTP requests. Clones share their connections.
///
/// A request moves to another connection only if none of it was written.
#[derive(Clone, Debug)]
pub struct HttpClient {
    connector: Connector,
    pool: Client<Transport, Full<Bytes>>,
    is_http2: bool,
    load: Load,
    uploads: Arc<Uploads>,
    response_bytes_max: usize,
}

impl HttpClient {
    /// An HTTP/1.1 client that reads at most `response_bytes_max` bytes of a response body into
    /// memory.
    pub fn new(connector: Connector, response_bytes_max: usize) -> HttpClient {
        HttpClient::of(connector, false, response_bytes_max)
    }

    /// As [`HttpClient::new`], for HTTP/2: by ALPN for `https`, with prior knowledge for `http`.
    pub fn http2(connector: Connector, response_bytes_max: usize) -> HttpClient {
        HttpClient::of(connector.for_http2(), true, response_bytes_max)
    }

    fn of(connector: Connector, is_http2: bool, response_bytes_max: usize) -> HttpClient {
        let load = Load::default();
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new()).pool_max_idle_per_host(transport::IDLE_MAX);
        builder.pool_idle_timeout(if is_http2 { HTTP2_IDLE_TIMEOUT } else { IDLE_TIMEOUT });
        if is_http2 {
            builder.http2_only(true).timer(TokioTimer::new());
            builder
                .http2_keep_alive_interval(HTTP2_PING_INTERVAL)
                .http2_keep_alive_while_idle(true);
        }
        let pool =
            builder.build(Transport { connector: connector.clone(), is_http2, load: load.clone() });
        let uploads = Arc::default();
        HttpClient { connector, pool, is_http2, load, uploads, response_bytes_max }
    }

    /// Sends `request`, which has an absolute URI, and reads the response within `timeout`. A body
    /// that is too long is truncated. A user name and password in the URI are not sent.
    ///
    /// # Errors
    /// If there is no response. No status is an error.
    #[inline(never)]
    pub fn send(&self, request: Request<Bytes>, timeout: Duration) -> Pending<'_, Response<Bytes>> {
        Box::pin(within(timeout, async move {
            let (head, mut body) = self.open(request).await?.into_parts();
            Ok(Response::from_parts(head, body.read_truncated().await?))
        }))
    }

    /// As [`HttpClient::send`], but `timeout` counts from the last progress in either direction,
    /// so a request of any size can cross a slow link.
    ///
    /// # Errors
    /// If there is no response.
    #[inline(never)]
    pub fn transfer(
        &self,
        request: Request<Bytes>,
        timeout: Duration,
    ) -> Pending<'_, Response<Bytes>> {
        Box::pin(async move {
            let (head, body) = self.open_unless_stalled(request, timeout).await?.into_parts();
            Ok(Response::from_parts(head, body.read_unless_stalled(timeout).await?))
        })
    }

    /// As [`HttpClient::transfer`], but leaves the body to the caller.
    ///
    /// # Errors
    /// If there is no response.
    #[inline(never)]
    pub fn open_unless_stalled(
        &self,
        mut request: Request<Bytes>,
        timeout: Duration,
    ) -> Pending<'_, Response<Body>> {
        Box::pin(async move {
            let upload = self.uploads.start(&mut request)?;
            upload.unless_stalled(timeout, self.open(request)).await
        })
    }

    /// As [`HttpClient::send`], but without a timeout, and leaves the body to the caller.
    ///
    /// # Errors
    /// If there is no response.
    #[inline(never)]
    pub fn open(&self, mut request: Request<Bytes>) -> Pending<'_, Response<Body>> {
        Box::pin(async move {
            let origin = Origin::of(request.uri())?;
            if !self.is_http2 {
                // hyper would drop a default port, which a signature may cover.
                let host = HeaderValue::from_str(host_and_port(request.uri()));
                request.headers_mut().entry(HOST).or_insert(host.map_err(|_| invalid_url())?);
            }
            let proxy = self.connector.proxy(&origin)?;
            let forwarder = proxy.filter(|_| origin.is_forwarded(&self.connector, self.is_http2));
            if let Some(proxy) = forwarder {
                // The whole URI is sent to the proxy.
                *request.uri_mut() = without_login(request.uri())?;
                let login = proxy.authorization.clone().map(|value| (PROXY_AUTHORIZATION, value));
                request.headers_mut().extend(login);
            }
            let in_flight = self.load.request();
            let response = loop {
                let again = self.is_http2.then(|| request.clone());
                match (self.pool.request(request.map(Full::new)).await, again) {
                    (Err(error), Some(again)) if is_shared_connect(&error) => request = again,
                    (response, _) => break response,
                }
            };
            let response = response.map_err(|error| origin.classify(&error))?;
            if let Some(proxy) = forwarder.filter(|_| is_proxy_refusal(&response)) {
                return Err(proxy.refusal(&authority(&origin.host, origin.port), response.status()));
            }
            Ok(response.map(|body| Body::new(body, origin, self.response_bytes_max, in_flight)))
        })
    }
}

/// Limits the time of `work`.
///
/// # Errors
/// Those of `work`, or [`Error::TimedOut`].
pub async fn within<T>(
    timeout: Duration,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    tokio::time::timeout(timeout, work).await.unwrap_or(Err(Error::TimedOut(timeout)))
}

/// Whether an HTTP/2 request waited for another request's attempt to connect. Nothing was sent, and
/// the pool does not pass on why that attempt failed.
fn is_shared_connect(error: &legacy::Error) -> bool {
    error.is_connect() && error.source().is_some_and(|cause| !cause.is::<Error>())
}

/// Proxies refuse with an HTML page, which no API does.
fn is_proxy_refusal<B>(response: &Response<B>) -> bool {
    let media_type = response.headers().get(CONTENT_TYPE);
    let is_page = media_type.is_some_and(|value| value.as_bytes().starts_with(b"text/html"));
    matches!((response.status().as_u16(), is_page), (407, _) | (401 | 403, true))
}

/// The server that a URI names.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Origin {
    /// An IPv6 address has no brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) tls: bool,
}

impl Origin {
    pub(crate) fn new(host: &str, port: u16, tls: bool) -> Origin {
        Origin { host: host.trim_matches(['[', ']']).to_owned(), port, tls }
    }

    pub(crate) fn of(uri: &Uri) -> Result<Origin, Error> {
        let (tls, default_port) = match uri.scheme_str() {
            Some("https") => (true, 443),
            Some("http") => (false, 80),
            _ => return Err(invalid_url()),
        };
        let host = uri.host().ok_or_else(invalid_url)?;
        let port = match uri.port_u16() {
            Some(port) => port,
            None if host_and_port(uri) == host => default_port,
            None => return Err(invalid_url()),
        };
        Ok(Origin::new(host, port, tls))
    }

    /// Whether a proxy gets the requests themselves. Otherwise it is asked for a tunnel.
    fn is_forwarded(&self, connector: &Connector, is_http2: bool) -> bool {
        !self.tls && !is_http2 && connector.lets_proxy_resolve(self)
    }

    /// The connector's own error, if it failed. After any other, the request may have arrived.
    fn classify(&self, error: &legacy::Error) -> Error {
        let cause = error.source().unwrap_or(error);
        cause.downcast_ref::<Error>().cloned().unwrap_or_else(|| self.broken(cause))
    }

    fn broken(&self, error: &dyn std::error::Error) -> Error {
        let server = authority(&self.host, self.port);
        Error::Broken(format!("request to {server} failed: {}", with_causes(error)))
    }
}

/// The URI's authority without user name and password.
fn host_and_port(uri: &Uri) -> &str {
    uri.authority().and_then(|authority| authority.as_str().rsplit('@').next()).unwrap_or_default()
}

fn without_login(uri: &Uri) -> Result<Uri, Error> {
    let mut parts = uri.clone().into_parts();
    parts.authority = host_and_port(uri).parse().ok();
    Uri::from_parts(parts).map_err(|_| invalid_url())
}

fn invalid_url() -> Error {
    Error::Invalid("expected a URL like https://HOST[:PORT]/PATH".to_owned())
}
