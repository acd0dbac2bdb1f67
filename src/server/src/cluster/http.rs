//! Passing HTTP requests from a standby to the leader: those of the management API, and changes of
//! the cluster.

use std::io;
use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router, middleware};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use isthmus_admin::{LocalRequest, Status};
use isthmus_api::common::ErrorResponse;
use isthmus_broker::Peer;
use isthmus_broker::cluster::peer::PeerStream;

use super::Clients;
use super::api::Operations;

/// The name under which requests are passed through.
pub(crate) const LISTENER: &str = "http";

/// The same for requests with this node's local credential. Clients cannot choose a name.
pub(crate) const LOCAL_LISTENER: &str = "http-local";

const UNREACHABLE: &str = "the leader does not respond. If it has failed, the other nodes elect a \
                           new one within seconds: try again, or see `isthmus cluster status`";

const INTERRUPTED: &str = "the leader does not respond any more, and may have carried out the \
                           request: check its effect before you try again";

/// Has `router` pass requests to the leader that only it can answer.
pub(crate) fn passing(router: Router, operations: Arc<Operations>) -> Router {
    router.layer(middleware::from_fn_with_state(operations, pass))
}

/// Whether only the leader can answer. Each node answers for its own health, metrics, alarms and
/// view of the cluster, and makes its own backup and support bundle. Changes of the cluster are the
/// leader's.
fn is_for_leader(path: &str) -> bool {
    match path {
        "/api/cluster/leader"
        | "/api/cluster/remove"
        | "/api/cluster/transfer"
        | "/api/cluster/drain"
        | "/api/cluster/resume" => true,
        "/api/backup"
        | "/api/support-bundle"
        | "/api/health/checks/local-alarms"
        | "/api/health/checks/ready-to-serve-clients"
        | "/api/health/checks/node-is-quorum-critical"
        | "/api/health/checks/is-in-service"
        | "/api/health/checks/below-node-connection-limit" => false,
        _ if path.starts_with("/api/health/checks/certificate-expiration/") => false,
        _ if path.starts_with("/api/health/checks/port-listener/") => false,
        _ if path.starts_with("/api/health/checks/protocol-listener/") => false,
        _ if path.starts_with("/console/jolokia") || path.starts_with("/admin/xml/") => true,
        _ => {
            path.starts_with("/api/")
                && path != "/api/cluster"
                && !path.starts_with("/api/cluster/")
        }
    }
}

async fn pass(
    State(operations): State<Arc<Operations>>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let clients = operations.clients().filter(|_| is_for_leader(request.uri().path()));
    let Some(clients) = clients else { return next.run(request).await };
    let is_local = request.extensions().get::<LocalRequest>().is_some();
    let name = if is_local { LOCAL_LISTENER } else { LISTENER };
    let status = &operations.status;
    if request.uri().path().starts_with("/api/cluster/") {
        return answer(status, clients.leader(name, &peer).await, request, next).await;
    }
    // A node that has just started may lack users and queues. Later requests do not wait, so that
    // the console stays responsive without a leader.
    let leader = clients.leader_after_start(name, &peer).await;
    // Only its audit log entry needs the leader, and it is most useful when there is none.
    if request.uri().path() == "/api/log-level" {
        let leader = leader.filter(|leader| leader.is_ok() && clients.refusal().is_none());
        return answer(status, leader, request, next).await;
    }
    if let Some(reason) = clients.refusal() {
        return not_leader(reason);
    }
    let is_for_ports = request.uri().path() == "/api/listeners";
    let response = answer(status, leader, request, next).await;
    // The leader has only checked the login: without a shared secret, no other node reads its cookies.
    if is_for_ports && response.status().is_success() {
        return Json(status.client_ports()).into_response();
    }
    // Handlers know only that nobody leads, and would advise trying again.
    let is_unavailable = response.status() == StatusCode::SERVICE_UNAVAILABLE;
    is_unavailable.then(|| status.no_majority()).flatten().map_or(response, |it| not_leader(&it))
}

/// Has `leader` answer, or this node if there is none.
async fn answer(
    status: &Status,
    leader: Option<io::Result<impl PeerStream + 'static>>,
    request: Request,
    next: Next,
) -> Response {
    let (error, reason) = match leader {
        None => return next.run(request).await,
        Some(Ok(leader)) => match forward(leader, request).await {
            Ok(response) => return response,
            Err(error) => (error, INTERRUPTED),
        },
        Some(Err(error)) => (error, UNREACHABLE),
    };
    // Not in the response: nobody has logged in yet, and the error may name peers.
    tracing::debug!(%error, "cannot pass a request to the leader");
    not_leader(status.no_majority().as_deref().unwrap_or(reason))
}

impl Clients {
    /// Sends a request of this node itself to the leader; `None` if no other node leads.
    pub(crate) async fn ask_leader(&self, request: Request) -> Option<io::Result<Response>> {
        let peer = Peer::plain(([127, 0, 0, 1], 0).into());
        Some(match self.leader(LOCAL_LISTENER, &peer).await? {
            Ok(leader) => forward(leader, request).await,
            Err(error) => Err(error),
        })
    }
}

async fn forward(leader: impl PeerStream + 'static, mut request: Request) -> io::Result<Response> {
    // The header concerns the connection between client and standby only.
    request.headers_mut().remove(header::CONNECTION);
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(leader)).await.map_err(io::Error::other)?;
    let connection = isthmus_tasks::reported("forwarded-request", connection).spawn();
    let answer = sender.send_request(request).await.map_err(io::Error::other);
    if answer.is_err() {
        connection.abort();
    }
    let mut answer = answer?.map(Body::new);
    answer.headers_mut().remove(header::CONNECTION);
    Ok(answer)
}

fn not_leader(reason: &str) -> Response {
    let body = Json(ErrorResponse { error: "not_leader".to_owned(), reason: reason.to_owned() });
    (StatusCode::SERVICE_UNAVAILABLE, body).into_response()
}

#[cfg(test)]
mod tests {
    use super::is_for_leader;

    #[test]
    fn health_and_cluster_status_are_not_passed_to_the_leader() {
        for path in [
            "/api/queues",
            "/console/jolokia/version",
            "/admin/xml/queues.jsp",
            "/api/health/checks/alarms",
            "/api/cluster/leader",
            "/api/cluster/remove",
            "/api/cluster/transfer",
            "/api/cluster/drain",
            "/api/cluster-name",
        ] {
            assert!(is_for_leader(path), "{path}");
        }
        for own in [
            "/health/ready",
            "/metrics",
            "/api/cluster",
            "/api/cluster/join",
            "/api/cluster/promote",
            "/api/backup",
            "/api/health/checks/local-alarms",
            "/api/health/checks/port-listener/5672",
        ] {
            assert!(!is_for_leader(own), "{own}");
        }
    }
}
