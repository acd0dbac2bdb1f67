//! Applies the rules of [`isthmus_front::origin`] to the listeners `http` and `https`.
//!
//! **Cross-site requests.** A browser adds its user's login by itself, and a form can post any
//! text, also definitions. So a request that changes something is refused if it comes from a page
//! of another site. Requests that only read are allowed: the browser does not show the answer to
//! such a page. Clients that are no browsers send none of these headers.

use axum::extract::Request;
use axum::http::{HeaderValue, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use isthmus_broker::Peer;
use isthmus_front::origin::{is_cross_site, is_local, remote_address};

use crate::ApiError;

/// Refuses requests from pages of other sites that would change something.
pub(crate) async fn refuse_cross_site(request: Request, next: Next) -> Response {
    let headers = request.headers();
    // Jolokia only reads, also by POST. Scripts for ActiveMQ send it a fixed `Origin`.
    let path = request.uri().path();
    let is_jolokia = ["/api/jolokia", "/console/jolokia"]
        .iter()
        .filter_map(|agent| path.strip_prefix(agent))
        .any(|rest| rest.is_empty() || rest.starts_with('/'));
    if request.method().is_safe() || is_jolokia || !is_cross_site(&request) {
        return next.run(request).await;
    }
    let origin = headers.get(header::ORIGIN).map(HeaderValue::as_bytes).unwrap_or_default();
    let origin = origin.escape_ascii();
    let why = format!("changes requested by a page of another site (Origin: {origin}) are refused");
    ApiError::Forbidden(why).into_response()
}

/// Replaces the loopback address of a request that is not local, before any route sees it or a
/// standby forwards it.
pub(crate) async fn mark_remote(mut request: Request, next: Next) -> Response {
    if !is_local(&request)
        && let Some(peer) = request.extensions_mut().get_mut::<Peer>()
    {
        peer.address = remote_address(peer.address);
    }
    next.run(request).await
}
