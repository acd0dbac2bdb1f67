//! WebSockets at the listeners `http` and `https`.

use std::sync::{Arc, OnceLock};

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router, routing};
use hyper_util::rt::TokioIo;
use isthmus_broker::{Peer, Refusal, RefusalKind, Stream};
use isthmus_front::upgrade;
use tokio::time::Instant;

use super::{Detection, WEBSOCKET, replay};
use crate::broker::Broker;
use crate::cluster::Clients;
use crate::connections::{Connections, Next};
use crate::listeners::{log_not_accepted, take};

/// The path that RabbitMQ's plugins Web STOMP and Web MQTT have.
const PATH: &str = "/ws";

/// Passes WebSockets to the broker once that has started. Clones share it.
#[derive(Clone)]
pub(crate) struct Gate {
    detection: Detection,
    /// Those of clients: a WebSocket counts as one of them and no longer as HTTP.
    connections: Connections,
    open: Arc<OnceLock<(Broker, Clients)>>,
}

impl Gate {
    /// Refuses every WebSocket until it is opened.
    pub(crate) fn new(detection: Detection, connections: Connections) -> Gate {
        Gate { detection, connections, open: Arc::default() }
    }

    /// Accepts WebSockets from now on.
    pub(crate) fn open(&self, broker: Broker, clients: Clients) {
        // Once, when the broker has started.
        self.open.set((broker, clients)).ok();
    }
}

/// The route.
pub(crate) fn router(gate: Gate) -> Router {
    Router::new().route(PATH, routing::any(upgrade)).with_state(gate)
}

async fn upgrade(
    State(gate): State<Gate>,
    Extension(peer): Extension<Peer>,
    mut request: Request,
) -> Response {
    let server_name = peer.tls.as_ref().and_then(|tls| tls.server_name.as_deref());
    let (answer, agreed) = upgrade::answer(&request, &gate.detection.websockets, server_name);
    let open = gate.open.get().cloned();
    let Some(agreed) = agreed else {
        // Other requests are no WebSocket, and their clients see the answer.
        if let Some((broker, _)) = open
            && answer.status() == StatusCode::FORBIDDEN
        {
            let refusal =
                Refusal::new(RefusalKind::Connection, peer.address, answer.body().trim_end());
            broker.inner().refusals().log(&Refusal { protocol: Some(WEBSOCKET), ..refusal });
        }
        return answer.map(Body::from);
    };
    let Some((broker, clients)) = open else {
        return (StatusCode::SERVICE_UNAVAILABLE, "the broker is starting\n").into_response();
    };
    let upgraded = hyper::upgrade::on(&mut request);
    let timeout = gate.detection.timeout;
    let (refusals, address) = (Arc::clone(broker.inner().refusals()), peer.address);
    let spawned = gate.connections.spawn(|closing| async move {
        let started = Instant::now();
        let upgraded = tokio::select! {
            upgraded = tokio::time::timeout(timeout, upgraded) => upgraded,
            () = closing.clone().requested() => return Next::END,
        };
        let Ok(Ok(upgraded)) = upgraded else { return Next::END };
        let stream = replay::with_handshake(Stream::new(TokioIo::new(upgraded)), agreed);
        let client = (stream, peer, String::new(), started.elapsed());
        take(broker, clients, WEBSOCKET, client, closing).await
    });
    if let Err(why) = spawned {
        log_not_accepted(&refusals, address, why);
        let why = "too many connections are open, or the broker is stopping\n";
        return (StatusCode::SERVICE_UNAVAILABLE, why).into_response();
    }
    answer.map(Body::from)
}
