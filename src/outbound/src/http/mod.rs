//! The HTTP client: hyper's connection pool over a [`Connector`].
//!
//! It is not reqwest, which normalizes paths (they may be signed, or name a queue `..`) and has no
//! hook to check an IP literal before it connects.

mod blocking;
mod body;
mod headers;
#[cfg(test)]
mod tests;
mod transport;

use std::error::Error as _;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{HOST, HeaderValue};
use hyper::{Request, Response, Uri};
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::{TokioExecutor, TokioTimer};

pub use self::blocking::{BlockingBody, BlockingClient};
pub use self::body::Body;
pub use self::headers::add_default_headers;
use self::transport::{Load, Transport};
use crate::{Connector, Error, Pending, with_causes};

/// Below the 5 s after which Apache and Node.js close idle connections: a request that crosses the
/// server's close has an unknown outcome.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

/// Sends HTTP/1.1 requests. Clones share their connections.
///
/// A request moves to another connection only if none of it was written.
#[derive(Clone, Debug)]
pub struct HttpClient {
    client: Client<Transport, Full<Bytes>>,
    load: Load,
    response_bytes_max: usize,
}

impl HttpClient {
    /// A client that reads at most `response_bytes_max` bytes of a response body into memory.
    pub fn new(connector: Connector, response_bytes_max: usize) -> HttpClient {
        let load = Load::default();
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(transport::IDLE_MAX)
            .build(Transport { connector, load: load.clone() });
        HttpClient { client, load, response_bytes_max }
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

    /// As [`HttpClient::send`], but without a timeout, and leaves the body to the caller.
    ///
    /// # Errors
    /// If there is no response.
    #[inline(never)]
    pub fn open(&self, mut request: Request<Bytes>) -> Pending<'_, Response<Body>> {
        Box::pin(async move {
            let origin = Origin::of(request.uri())?;
            // hyper would drop a default port, which a signature may cover.
            let host = HeaderValue::from_str(host_and_port(request.uri()));
            request.headers_mut().entry(HOST).or_insert(host.map_err(|_| invalid_url())?);
            let in_flight = self.load.request();
            let response = self.client.request(request.map(Full::new)).await;
            let response = response.map_err(|error| origin.classify(&error))?;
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

/// The server that a URI names.
#[derive(Debug)]
struct Origin {
    host: String,
    port: u16,
    tls: bool,
}

impl Origin {
    fn of(uri: &Uri) -> Result<Origin, Error> {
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
        Ok(Origin { host: host.to_owned(), port, tls })
    }

    /// The connector's own error, if it failed. After any other, the request may have arrived.
    fn classify(&self, error: &legacy::Error) -> Error {
        let cause = error.source().unwrap_or(error);
        cause.downcast_ref::<Error>().cloned().unwrap_or_else(|| self.broken(cause))
    }

    fn broken(&self, error: &dyn std::error::Error) -> Error {
        let Origin { host, port, .. } = self;
        Error::Broken(format!("request to {host}:{port} failed: {}", with_causes(error)))
    }
}

/// The URI's authority without user name and password.
fn host_and_port(uri: &Uri) -> &str {
    uri.authority().and_then(|authority| authority.as_str().rsplit('@').next()).unwrap_or_default()
}

fn invalid_url() -> Error {
    Error::Invalid("expected a URL like https://HOST[:PORT]/PATH".to_owned())
}
