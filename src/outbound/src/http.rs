//! An HTTP/1.1 client that keeps connections open between requests.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{HOST, HeaderValue};
use hyper::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

use crate::{Connector, Error, Pending, with_causes};

/// Idle connections that a client keeps, to all hosts together.
const IDLE_MAX: usize = 256;

/// Below the 5 s after which Apache and Node.js close idle connections: a request that crosses the
/// server's close has an unknown outcome.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

/// Sends HTTP requests. Clones share their connections.
#[derive(Clone, Debug)]
pub struct HttpClient {
    connector: Connector,
    response_bytes_max: usize,
    pool: Arc<Mutex<Pool>>,
}

#[derive(Debug, Default)]
struct Pool {
    /// Each with the time at which it is closed, oldest first.
    idle: VecDeque<(Instant, Connection)>,
    /// Whether [`close_idle`] runs.
    is_watched: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Origin {
    host: String,
    port: u16,
    tls: bool,
}

#[derive(Debug)]
struct Connection {
    origin: Origin,
    sender: SendRequest<Full<Bytes>>,
    task: AbortHandle,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl HttpClient {
    /// A client that cuts response bodies after `response_bytes_max` bytes.
    pub fn new(connector: Connector, response_bytes_max: usize) -> HttpClient {
        HttpClient { connector, response_bytes_max, pool: Arc::default() }
    }

    /// Sends `request`, which has an absolute URI, and reads the response within `timeout`. A user
    /// name and password in the URI are not sent.
    ///
    /// # Errors
    /// If there is no response. No status is an error.
    #[inline(never)]
    pub fn send(&self, request: Request<Bytes>, timeout: Duration) -> Pending<'_, Response<Bytes>> {
        Box::pin(async move {
            let exchange = tokio::time::timeout(timeout, self.exchange(request));
            exchange.await.unwrap_or(Err(Error::TimedOut(timeout)))
        })
    }

    async fn exchange(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        let origin = take_origin(&mut request)?;
        let mut request = request.map(Full::new);
        while let Some(mut connection) = self.take_idle(&origin) {
            if connection.sender.ready().await.is_err() {
                continue;
            }
            match connection.sender.try_send_request(request).await {
                Ok(response) => return self.read(connection, response).await,
                Err(mut error) => match error.take_message() {
                    Some(unsent) => request = unsent,
                    None => return Err(origin.broken(&error.into_error())),
                },
            }
        }
        let stream = self.connector.connect(&origin.host, origin.port, origin.tls).await?;
        let handshake = http1::handshake(TokioIo::new(stream)).await;
        let (sender, driver) = handshake.map_err(|error| origin.broken(&error))?;
        let task = tokio::spawn(driver).abort_handle();
        let mut connection = Connection { origin, sender, task };
        match connection.sender.send_request(request).await {
            Ok(response) => self.read(connection, response).await,
            Err(error) => Err(connection.origin.broken(&error)),
        }
    }

    async fn read(
        &self,
        connection: Connection,
        response: Response<Incoming>,
    ) -> Result<Response<Bytes>, Error> {
        let (head, mut incoming) = response.into_parts();
        let mut body = Vec::new();
        while let Some(frame) = incoming.frame().await {
            let frame = frame.map_err(|error| connection.origin.broken(&error))?;
            body.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
            if body.len() > self.response_bytes_max {
                body.truncate(self.response_bytes_max);
                return Ok(Response::from_parts(head, body.into()));
            }
        }
        self.keep(connection);
        Ok(Response::from_parts(head, body.into()))
    }

    fn take_idle(&self, origin: &Origin) -> Option<Connection> {
        let idle = &mut self.pool.lock().idle;
        let at = idle.iter().rposition(|(_, connection)| connection.origin == *origin)?;
        idle.remove(at).map(|(_, connection)| connection)
    }

    fn keep(&self, connection: Connection) {
        let mut pool = self.pool.lock();
        if pool.idle.len() == IDLE_MAX {
            pool.idle.pop_front();
        }
        pool.idle.push_back((Instant::now() + IDLE_TIMEOUT, connection));
        if !std::mem::replace(&mut pool.is_watched, true) {
            tokio::spawn(close_idle(Arc::downgrade(&self.pool)));
        }
    }
}

/// Closes connections that have been idle for too long, until none is left.
async fn close_idle(pool: Weak<Mutex<Pool>>) {
    let close_due = || {
        let pool = pool.upgrade()?;
        let (mut pool, now) = (pool.lock(), Instant::now());
        pool.idle.retain(|(until, _)| *until > now);
        pool.is_watched = !pool.idle.is_empty();
        pool.idle.front().map(|(until, _)| *until)
    };
    while let Some(next) = close_due() {
        sleep_until(next).await;
    }
}

/// Moves the host from the request's URI to its `Host` header.
fn take_origin(request: &mut Request<Bytes>) -> Result<Origin, Error> {
    let invalid = || Error::Invalid("expected a URL like https://HOST[:PORT]/PATH".to_owned());
    let uri = std::mem::take(request.uri_mut());
    let (tls, default_port) = match uri.scheme_str() {
        Some("https") => (true, 443),
        Some("http") => (false, 80),
        _ => return Err(invalid()),
    };
    let authority = uri.authority().ok_or_else(invalid)?;
    let host_and_port = authority.as_str().rsplit('@').next().unwrap_or_default();
    let port = match authority.port_u16() {
        Some(port) => port,
        None if host_and_port == authority.host() => default_port,
        None => return Err(invalid()),
    };
    let header = HeaderValue::from_str(host_and_port).map_err(|_| invalid())?;
    request.headers_mut().entry(HOST).or_insert(header);
    let target = match uri.query() {
        Some(query) => Uri::try_from(format!("{}?{query}", uri.path())),
        None => Uri::try_from(uri.path()),
    };
    *request.uri_mut() = target.map_err(|_| invalid())?;
    Ok(Origin { host: authority.host().to_owned(), port, tls })
}

impl Origin {
    fn broken(&self, error: &hyper::Error) -> Error {
        let Origin { host, port, .. } = self;
        Error::Broken(format!("request to {host}:{port} failed: {}", with_causes(error)))
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::net::TcpListener;

    use super::*;
    use crate::Tls;

    /// Answers with each request's host and target. Returns its address and counts connections.
    async fn echo_server() -> (String, Arc<AtomicUsize>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        let connections = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&connections);
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                count.fetch_add(1, Ordering::SeqCst);
                let echo = hyper::service::service_fn(|request: Request<Incoming>| async move {
                    let text = format!("{} {:?}", request.uri(), request.headers()[HOST]);
                    Ok::<_, Infallible>(Response::new(text))
                });
                let server = hyper::server::conn::http1::Builder::new();
                tokio::spawn(server.serve_connection(TokioIo::new(socket), echo));
            }
        });
        (address, connections)
    }

    async fn get(client: &HttpClient, url: String) -> Result<Bytes, Error> {
        let request = Request::get(url).body(Bytes::new()).expect("a valid request");
        client.send(request, Duration::from_secs(30)).await.map(Response::into_body)
    }

    #[tokio::test]
    async fn reuses_a_connection_and_leaves_the_password_out() {
        let (address, connections) = echo_server().await;
        let client = HttpClient::new(Connector::new(Tls::system()), 100);
        for _ in 0..3 {
            let body = get(&client, format!("http://user:password@{address}?a=1")).await;
            assert_eq!(body.expect("a response"), format!("/?a=1 \"{address}\""));
        }
        assert_eq!(connections.load(Ordering::SeqCst), 1);
    }

    #[tokio::test]
    async fn cuts_long_responses() {
        let (address, _) = echo_server().await;
        let client = HttpClient::new(Connector::new(Tls::system()), 3);
        let body = get(&client, format!("http://{address}/long")).await;
        assert_eq!(body.expect("a response"), "/lo");
    }

    #[tokio::test]
    async fn does_not_dial_a_refused_address() {
        let (address, connections) = echo_server().await;
        let connector = Connector::new(Tls::system()).with_check(|_, to| Err(to.to_string()));
        let refused = get(&HttpClient::new(connector, 100), format!("http://{address}/")).await;
        assert!(matches!(refused, Err(Error::Forbidden(checked)) if checked == address));
        assert_eq!(connections.load(Ordering::SeqCst), 0);
    }
}
