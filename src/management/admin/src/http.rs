//! HTTP: the routes, and serving one connection with limits on time and size.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use http_body_util::Limited;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use isthmus_api::health::HealthReport;
use isthmus_broker::Peer;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::api::{self, Api, ApiError};
use crate::console::{self, Console};
use crate::health::Status;
use crate::metrics::{Format, Metrics, Page, Scrapes};
use crate::names;
use crate::origin;

/// The time a client has to send the head of its request, counted from the connection or from the
/// previous answer; then the connection is closed.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(8);

/// The largest request body, in bytes.
pub const REQUEST_BODY_BYTES_MAX: usize = 64 * 1024;

/// The largest body of a request that publishes a message or names many of them, in bytes.
const MESSAGE_BODY_BYTES_MAX: usize = 16 << 20;

/// The largest body of a request with SQL, which grows as JSON, or of a worker's poll.
const SQL_BODY_BYTES_MAX: usize = 512 << 10;

/// The largest head of a request and the most that is buffered of a connection, in bytes.
const BUFFER_BYTES_MAX: usize = 16 * 1024;

/// What the routes report on.
#[derive(Clone)]
pub struct Admin {
    status: Arc<Status>,
    scrapes: Scrapes,
    /// Knows what the node and its cluster are called.
    api: Option<Arc<Api>>,
}

impl Admin {
    /// Reports `status`, and the metrics of the broker and the process.
    #[must_use]
    pub fn new(status: Arc<Status>, metrics: Arc<dyn Metrics>) -> Self {
        let scrapes = Scrapes::new(Arc::clone(&status), metrics);
        Self { status, scrapes, api: None }
    }

    pub(crate) fn with_api(self, api: Option<Arc<Api>>) -> Self {
        Self { api, ..self }
    }

    /// A page with the node's metrics under Isthmus's names.
    pub(crate) async fn own_metrics(&self, format: Format) -> Result<Page, ApiError> {
        let mut page = Page::new(format);
        self.scrapes.write_own(&mut page).await?;
        if let Some(api) = &self.api {
            let encryption = api.recent_encryption().await;
            api.write_health(&mut page);
            api.write_audit_log(&mut page);
            api.write_backups(&mut page);
            api.write_trash(&mut page);
            api.write_encryption(encryption.as_deref(), &mut page);
        }
        Ok(page)
    }

    /// The node's metrics, and the totals of all objects.
    pub(crate) async fn totals(&self, format: Format) -> Result<Response, ApiError> {
        let mut page = self.own_metrics(format).await?;
        let identity = self.api.as_ref().map(|api| api.identity()).unwrap_or_default();
        self.scrapes.write_aggregated(&mut page, &identity).await?;
        let headers = [(header::CONTENT_TYPE, format.content_type()), (header::VARY, "accept")];
        Ok((headers, page.finish()).into_response())
    }
}

/// The routes.
///
/// - `/health/live`: 200 while the process serves HTTP.
/// - `/health/ready`: 200 while clients are served, otherwise 503.
/// - `/metrics`: statistics for Prometheus, in the format that the request accepts.
/// - `/api/…`: the management API, if there is one, and `/metrics/per-object` and
///   `/metrics/detailed` with statistics of single queues.
/// - `/` and `/console/…`: the web console.
pub fn router(admin: Admin, console: Console, api: Option<Arc<Api>>) -> Router {
    let admin = admin.with_api(api.clone());
    let routes = Router::new()
        .route("/health/live", get(live))
        .route("/health/ready", get(ready))
        .route("/metrics", get(scrape))
        .with_state(admin)
        .merge(console::router(console, api.clone()))
        .merge(api.map(api::router).unwrap_or_default());
    with_body_limits(routes)
}

/// Replaces axum's limit on bodies with those of [`limit_body`].
pub(crate) fn with_body_limits(routes: Router) -> Router {
    routes.layer(DefaultBodyLimit::disable()).layer(middleware::from_fn(limit_body))
}

async fn live(State(admin): State<Admin>) -> Response {
    json(StatusCode::OK, &admin.status.report("live"))
}

async fn ready(State(admin): State<Admin>) -> Response {
    if admin.status.is_ready() {
        json(StatusCode::OK, &admin.status.report("ready"))
    } else {
        json(StatusCode::SERVICE_UNAVAILABLE, &admin.status.report("unavailable"))
    }
}

async fn scrape(State(admin): State<Admin>, headers: HeaderMap) -> Result<Response, ApiError> {
    admin.totals(Format::requested(&headers)).await
}

fn json(status: StatusCode, report: &HealthReport) -> Response {
    match serde_json::to_string(report) {
        Ok(body) => {
            let headers = [
                (header::CONTENT_TYPE, "application/json"),
                // A proxy's cache must not answer health checks.
                (header::CACHE_CONTROL, "no-store"),
            ];
            (status, headers, body).into_response()
        }
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

/// Refuses bodies beyond the limit: by their `Content-Length`, or as soon as they exceed it.
///
/// A connection on which a body was not read to its end cannot be used again. Clients that log in
/// only when they are asked to repeat a refused request on the same connection, so bodies of usual
/// size are read before anything is refused. For the others the answer says that the connection
/// closes.
async fn limit_body(request: Request, next: Next) -> Response {
    let announced = request.headers().get(header::CONTENT_LENGTH).map(HeaderValue::to_str);
    let length = match announced {
        None => Some(0),
        Some(text) => text.ok().and_then(|text| text.parse::<usize>().ok()),
    };
    let path = request.uri().path();
    let max = if path.starts_with("/api/definitions") {
        isthmus_api::definitions::BYTES_MAX
    } else if path.ends_with(isthmus_api::mqtt_import::PATH_END) {
        isthmus_api::mqtt_import::BYTES_MAX
    } else if path.starts_with(isthmus_queries::protocol::JOB_PATH) {
        MESSAGE_BODY_BYTES_MAX
    } else if path.starts_with("/api/queries/") || path.starts_with("/api/query-") {
        SQL_BODY_BYTES_MAX
    } else if ["/publish", "/send", "/messages/act"].iter().any(|end| path.ends_with(end)) {
        MESSAGE_BODY_BYTES_MAX
    } else {
        REQUEST_BODY_BYTES_MAX
    };
    if length.is_none_or(|length| length > max) {
        let why = format!("the request body exceeds the limit of {max} bytes\n");
        return closing((StatusCode::PAYLOAD_TOO_LARGE, why).into_response());
    }
    let is_chunked = request.headers().contains_key(header::TRANSFER_ENCODING);
    match length {
        Some(0) if !is_chunked => next.run(request).await,
        Some(1..=REQUEST_BODY_BYTES_MAX) => {
            let (head, body) = request.into_parts();
            let reading = axum::body::to_bytes(body, REQUEST_BODY_BYTES_MAX);
            match tokio::time::timeout(HEAD_TIMEOUT, reading).await {
                Ok(Ok(body)) => next.run(Request::from_parts(head, body.into())).await,
                Ok(Err(_)) => closing(StatusCode::BAD_REQUEST.into_response()),
                Err(_) => closing(StatusCode::REQUEST_TIMEOUT.into_response()),
            }
        }
        _ => {
            let response = next.run(request.map(|body| Body::new(Limited::new(body, max)))).await;
            if response.status().is_success() { response } else { closing(response) }
        }
    }
}

/// Says that the connection closes after this answer.
fn closing(mut response: Response) -> Response {
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}

/// Serves one accepted connection until the client closes it, is too slow, or `closing` completes
/// and the current request is answered. `set_busy` is called with true when the head of a request
/// is complete, and with false when the request is answered. When a connection is upgraded to
/// another protocol (RFC 9110, section 7.8), this function returns.
pub async fn serve_connection(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    peer: Peer,
    router: Router,
    set_busy: impl Fn(bool) + Clone + Send + Sync + 'static,
    closing: impl Future<Output = ()> + Send,
) {
    let report = move |request: Request, next: Next| {
        let set_busy = set_busy.clone();
        async move {
            set_busy(true);
            let response = next.run(request).await;
            set_busy(false);
            response
        }
    };
    // Handlers authenticate clients by their peer, too. The layers go around the router as a whole:
    // `Router::layer` copies and wraps every route, and this runs for each connection.
    let router = Router::new()
        .fallback_service(router)
        .layer(middleware::from_fn(origin::mark_remote))
        .layer(Extension(peer))
        .layer(middleware::from_fn(origin::refuse_cross_site))
        .layer(middleware::from_fn(report));
    serve_within(HEAD_TIMEOUT, stream, router, closing).await;
}

async fn serve_within(
    head_timeout: Duration,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    router: Router,
    closing: impl Future<Output = ()> + Send,
) {
    let service = TowerToHyperService::new(router);
    let service = service_fn(move |request| service.call(names::in_path(request)));
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(head_timeout)
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    let mut connection = std::pin::pin!(connection);
    let result = tokio::select! {
        result = &mut connection => result,
        () = closing => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        // Clients that disconnect or time out are normal.
        tracing::debug!(%error, "HTTP connection ended");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Instant;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::{Histogram, Role, Snapshot};

    #[derive(Debug)]
    struct Fixed;

    impl Metrics for Fixed {
        fn snapshot(&self) -> Snapshot {
            Snapshot {
                connections: 3,
                sessions_open: 2,
                sessions_kept: 4,
                messages_published_total: 7,
                log_syncs_total: 5,
                publishers_held: vec![("backlog", Duration::from_millis(250))],
                turn_times: Histogram { sum: 0.5, groups: vec![(0.1, 3), (f64::MAX, 1)] },
                ..Snapshot::default()
            }
        }
    }

    fn admin() -> (Arc<Status>, Router) {
        let status = Arc::new(Status::new(Role::Single, "1.2.3"));
        (
            Arc::clone(&status),
            router(Admin::new(status, Arc::new(Fixed)), Console::new("", &[]), None),
        )
    }

    /// A client connected to a served router.
    async fn connect(
        router: Router,
        closing: impl Future<Output = ()> + Send + 'static,
    ) -> TcpStream {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let client = TcpStream::connect(listener.local_addr().expect("address"));
        let (client, accepted) = tokio::join!(client, listener.accept());
        let (stream, _) = accepted.expect("accepted");
        tokio::spawn(serve_within(Duration::from_millis(300), stream, router, closing));
        client.expect("connected")
    }

    async fn exchange(router: Router, request: &str) -> String {
        let mut client = connect(router, std::future::pending()).await;
        client.write_all(request.as_bytes()).await.expect("written");
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.expect("read");
        answer
    }

    #[tokio::test]
    async fn requests_for_a_foreign_host_are_remote() {
        let who = async |Extension(peer): Extension<Peer>| peer.address.ip().to_string();
        let router = Router::new()
            .route("/", get(who))
            .route("/api/who", get(who))
            .route("/metrics/per-object", get(who))
            .route("/ws", get(who));
        let ask = async |path: &str, headers: &str| {
            let (mut client, stream) = tokio::io::duplex(4096);
            let peer = Peer::plain(([127, 0, 0, 1], 1).into());
            let router = router.clone();
            tokio::spawn(serve_connection(stream, peer, router, |_| {}, std::future::pending()));
            let request = format!("GET {path} HTTP/1.1\r\n{headers}connection: close\r\n\r\n");
            client.write_all(request.as_bytes()).await.expect("written");
            let mut answer = String::new();
            client.read_to_string(&mut answer).await.expect("read");
            answer.rsplit("\r\n").next().unwrap_or_default().to_owned()
        };
        const PAGE: &str = "host: evil.example:15672\r\naccept-language: en\r\n";
        for path in ["/", "/api/who", "/metrics/per-object", "/ws"] {
            assert_eq!(ask(path, PAGE).await, "0.0.0.0", "{path}");
        }
        assert_eq!(ask("/api/who", "host: broker.example\r\n").await, "0.0.0.0", "no browser");
        let own = "host: localhost:15672\r\naccept-language: en\r\n";
        assert_eq!(ask("/api/who", own).await, "127.0.0.1");
    }

    async fn get_path(router: Router, path: &str) -> String {
        let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        exchange(router, &request).await
    }

    #[tokio::test]
    async fn only_ready_depends_on_the_status() {
        let (status, router) = admin();
        assert!(get_path(router.clone(), "/health/live").await.starts_with("HTTP/1.1 200"));
        let before = get_path(router.clone(), "/health/ready").await;
        assert!(before.starts_with("HTTP/1.1 503"), "{before}");
        status.set_ready(true);
        let after = get_path(router, "/health/ready").await;
        assert!(after.starts_with("HTTP/1.1 200"), "{after}");
        let body =
            r#"{"status":"ready","role":"single","version":"1.2.3","uptime_s":0,"alarms":[]}"#;
        assert!(after.ends_with(body), "{after}");
    }

    #[tokio::test]
    async fn metrics_carry_prefix_unit_and_total() {
        let answer = get_path(admin().1, "/metrics").await;
        for line in [
            "isthmus_connections 3",
            "isthmus_sessions{connected=\"true\"} 2",
            "isthmus_sessions{connected=\"false\"} 4",
            "isthmus_messages_published_total 7",
            "isthmus_log_syncs_total 5",
            "isthmus_turn_duration_seconds_sum 0.5",
            "isthmus_turn_duration_seconds_bucket{le=\"0.1\"} 3",
            "isthmus_turn_duration_seconds_bucket{le=\"+Inf\"} 4",
            "isthmus_publishers_held_seconds_total{cause=\"backlog\"} 0.25",
            "isthmus_ready 0",
        ] {
            assert!(answer.contains(&format!("\n{line}\n")), "{line} is missing from {answer}");
        }
        assert!(answer.contains("isthmus_process_resident_memory_bytes "), "{answer}");
        assert!(answer.contains("isthmus_process_cpu_seconds_total "), "{answer}");
        assert!(answer.contains(Format::OpenMetrics.content_type()));
        assert!(answer.ends_with("# EOF\n"));
    }

    /// Counts how often it is asked, and takes its time.
    #[derive(Debug, Default)]
    struct Slow {
        asked: AtomicU64,
        running: AtomicU64,
        at_once: AtomicU64,
    }

    impl Metrics for Slow {
        fn snapshot(&self) -> Snapshot {
            self.asked.fetch_add(1, Ordering::SeqCst);
            let running = self.running.fetch_add(1, Ordering::SeqCst) + 1;
            self.at_once.fetch_max(running, Ordering::SeqCst);
            std::thread::sleep(Duration::from_millis(50));
            self.running.fetch_sub(1, Ordering::SeqCst);
            Snapshot::default()
        }
    }

    #[tokio::test]
    async fn concurrent_requests_share_one_scrape() {
        let status = Arc::new(Status::new(Role::Single, "1.2.3"));
        let metrics = Arc::new(Slow::default());
        let router = router(Admin::new(status, metrics.clone()), Console::new("", &[]), None);
        let started = Instant::now();
        // These hang up while they are gathered.
        for _ in 0..10 {
            let asking = get_path(router.clone(), "/metrics");
            tokio::time::timeout(Duration::from_millis(5), asking).await.ok();
        }
        let mut asking = tokio::task::JoinSet::new();
        for _ in 0..20 {
            let router = router.clone();
            asking.spawn(async move { get_path(router, "/metrics").await });
        }
        assert!(asking.join_all().await.iter().all(|answer| answer.ends_with("# EOF\n")));
        let asked = metrics.asked.load(Ordering::SeqCst);
        assert!(asked <= 1 + started.elapsed().as_secs(), "gathered {asked} times");
        assert_eq!(metrics.at_once.load(Ordering::SeqCst), 1);

        tokio::time::sleep(Duration::from_secs(1)).await;
        get_path(router, "/metrics").await;
        assert!(metrics.asked.load(Ordering::SeqCst) > asked, "a scrape is not reused for ever");
    }

    #[tokio::test]
    async fn large_bodies_are_refused() {
        let request = "GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\
                       content-length: 10000000\r\n\r\n";
        assert!(exchange(admin().1, request).await.starts_with("HTTP/1.1 413"));
    }

    #[tokio::test]
    async fn refused_requests_leave_the_connection_usable_or_say_that_it_closes() {
        let (status, _) = admin();
        let refuse = || async { StatusCode::UNAUTHORIZED };
        let router = router(Admin::new(status, Arc::new(Fixed)), Console::new("", &[]), None)
            .route("/refused", axum::routing::put(refuse))
            .layer(middleware::from_fn(limit_body));
        let body = "x".repeat(2000);
        let put = |length: usize| {
            format!("PUT /refused HTTP/1.1\r\nhost: x\r\ncontent-length: {length}\r\n\r\n")
        };
        // The body comes after its head, and the next request after the answer.
        let mut client = connect(router.clone(), std::future::pending()).await;
        for _ in 0..2 {
            client.write_all(put(body.len()).as_bytes()).await.expect("written");
            tokio::time::sleep(Duration::from_millis(20)).await;
            client.write_all(body.as_bytes()).await.expect("written");
            let mut answer = [0; 1000];
            let length = client.read(&mut answer).await.expect("answered");
            let answer = String::from_utf8_lossy(&answer[..length]);
            assert!(answer.starts_with("HTTP/1.1 401"), "{answer}");
            assert!(!answer.contains("connection: close"), "{answer}");
        }
        let chunked = "PUT /refused HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n";
        for request in [&put(REQUEST_BODY_BYTES_MAX + 1), chunked] {
            let answer = exchange(router.clone(), request).await;
            assert!(answer.contains("connection: close"), "{answer}");
        }
    }

    #[tokio::test]
    async fn endless_headers_are_refused() {
        let request = format!("GET / HTTP/1.1\r\nx: {}", "y".repeat(BUFFER_BYTES_MAX));
        assert!(exchange(admin().1, &request).await.starts_with("HTTP/1.1 431"));
    }

    /// Real time and not tokio's paused clock: auto-advance would run ahead of the sockets.
    #[tokio::test]
    async fn slow_clients_are_disconnected() {
        let started = std::time::Instant::now();
        let silent = exchange(admin().1, "");
        let partial = exchange(admin().1, "GET /metrics HTTP/1.1\r\nhos");
        let (silent, _) = tokio::join!(silent, partial);
        assert_eq!(silent, "");
        assert!(started.elapsed() < HEAD_TIMEOUT);
    }

    #[tokio::test]
    async fn an_idle_connection_closes_when_asked() {
        let (ask, asked) = tokio::sync::oneshot::channel::<()>();
        let closing = async {
            asked.await.ok();
        };
        let mut client = connect(admin().1, closing).await;
        let request = "GET /health/live HTTP/1.1\r\nhost: x\r\n\r\n";
        client.write_all(request.as_bytes()).await.expect("written");
        let mut start = [0; 12];
        client.read_exact(&mut start).await.expect("answered");
        assert_eq!(&start, b"HTTP/1.1 200");
        ask.send(()).expect("still served");
        let mut rest = Vec::new();
        client.read_to_end(&mut rest).await.expect("closed");
    }
}
