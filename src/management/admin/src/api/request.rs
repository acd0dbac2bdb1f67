//! What handlers know of the request that they work for, beside its user: who is the author of the
//! changes that it makes, and what its answer carries along.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use isthmus_api::migrations::cutover::SENDER_HEADER;
use isthmus_broker::{Author, Client, Peer};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use super::view::spawn_blocking;
use super::{ApiError, ApiState};

/// The web console sends it. Answers to the console do not ask for a password: the browser would open
/// a dialog of its own.
const CONSOLE: HeaderName = HeaderName::from_static("x-isthmus-console");

tokio::task_local! {
    /// The request that this task works for.
    static CURRENT: Arc<Current>;
}

#[derive(Default)]
struct Current {
    id: u64,
    author: OnceLock<Author>,
    /// The ID of its `requested` entry in the audit log.
    audit_intent: OnceLock<u64>,
    /// Cookies to be set with the answer.
    cookies: Mutex<Vec<HeaderValue>>,
}

impl Current {
    fn new() -> Arc<Current> {
        static LAST: AtomicU64 = AtomicU64::new(0);
        Arc::new(Current { id: LAST.fetch_add(1, Ordering::Relaxed) + 1, ..Current::default() })
    }
}

/// Runs the import of a file as one request of `user`, so that the audit log records it.
pub(crate) async fn of_file<T>(user: &str, work: impl Future<Output = T>) -> T {
    on_behalf_of(user, ([127, 0, 0, 1], 0).into(), "file", work).await
}

/// Runs `work` as if it were a request of `user`.
pub(crate) async fn on_behalf_of<T>(
    user: &str,
    address: SocketAddr,
    protocol: &'static str,
    work: impl Future<Output = T>,
) -> T {
    let current = Current::new();
    let author = Author { user: user.into(), address, protocol, request: current.id };
    current.author.set(author).ok();
    CURRENT.scope(current, work).await
}

/// Serves a request with what this module offers to its handler.
pub(super) async fn serve(request: Request, next: Next) -> Response {
    let current = Current::new();
    let is_of_console = request.headers().contains_key(CONSOLE);
    let mut response = CURRENT.scope(Arc::clone(&current), next.run(request)).await;
    let headers = response.headers_mut();
    if is_of_console {
        headers.remove(header::WWW_AUTHENTICATE);
    }
    for cookie in current.cookies.lock().drain(..) {
        headers.append(header::SET_COOKIE, cookie);
    }
    response
}

/// Refuses a request that a migration on this node meant for the old broker.
pub(super) async fn refuse_own(State(api): ApiState, request: Request, next: Next) -> Response {
    let is_own = request.headers().get(SENDER_HEADER).is_some_and(|sender| {
        let own = api.broker().ok().and_then(|broker| broker.request_id_prefix().get());
        own.is_some_and(|own| sender == HeaderValue::from(*own))
    });
    if is_own { StatusCode::LOOP_DETECTED.into_response() } else { next.run(request).await }
}

/// The request is of `user`.
pub(super) fn set_user(user: &Arc<str>, peer: &Peer) {
    let known = |current: &Arc<Current>| {
        let (user, address, request) = (Arc::clone(user), peer.address, current.id);
        current.author.set(Author { user, address, protocol: "HTTP", request }).ok();
    };
    // Tests call handlers without a request around them.
    CURRENT.try_with(known).ok();
}

/// Lets the answer set a cookie.
pub(crate) fn set_cookie(cookie: HeaderValue) {
    CURRENT.try_with(|current| current.cookies.lock().push(cookie)).ok();
}

/// The request's user, as the author of changes.
pub(crate) fn author() -> Option<Author> {
    CURRENT.try_with(|current| current.author.get().cloned()).ok().flatten()
}

pub(crate) fn set_audit_intent(id: u64) {
    CURRENT.try_with(|current| current.audit_intent.set(id)).ok();
}

pub(crate) fn audit_intent() -> Option<u64> {
    CURRENT.try_with(|current| current.audit_intent.get().copied()).ok().flatten()
}

/// Whatever `client` changes from now on is the work of the request's user.
pub(crate) fn sign(client: Client) -> Client {
    if let Some(author) = author() {
        client.act_for(author);
    }
    client
}

/// Runs `work` in a task of its own, so that it completes even if the client disconnects.
pub(crate) fn spawn<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    match CURRENT.try_with(Arc::clone) {
        Ok(current) => isthmus_tasks::reported("api-request", CURRENT.scope(current, work)).spawn(),
        Err(_) => isthmus_tasks::reported("api-request", work).spawn(),
    }
}

/// As [`spawn`], on a blocking thread. For work on large documents, of which even dropping one would
/// hold up the connections of a runtime worker for many milliseconds.
pub(crate) fn spawn_on_thread<T: Send + 'static>(
    work: BoxFuture<'static, T>,
) -> BoxFuture<'static, Result<T, ApiError>> {
    let current = CURRENT.try_with(Arc::clone).unwrap_or_else(|_| Current::new());
    let runtime = Handle::current();
    spawn_blocking(move || runtime.block_on(CURRENT.scope(current, work)))
}
