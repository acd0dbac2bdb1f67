//! WebSockets at the listeners `http` and `https`.

use std::io;
use std::sync::{Arc, OnceLock};

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router, routing};
use bytes::BytesMut;
use hyper_util::rt::TokioIo;
use isthmus_broker::{Peer, Refusal, RefusalKind, Stream};
use isthmus_front::frames::Frames;
use isthmus_front::upgrade;
use tokio::time::Instant;

use super::{Detected, Detection, Undetected, WEBSOCKET, in_websocket};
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
        let detecting = async {
            let stream = Stream::new(TokioIo::new(upgraded.await.map_err(io::Error::other)?));
            let frames = Frames::new(stream, BytesMut::new(), agreed.payload());
            in_websocket(frames, agreed, broker.protocols()).await
        };
        let detected = tokio::select! {
            detected = tokio::time::timeout(timeout, detecting) => detected,
            () = closing.clone().requested() => return Next::END,
        };
        let Detected { name, stream, .. } = match detected {
            Ok(Ok(detected)) => detected,
            Ok(Err(Undetected::Refused(kind, reason))) => {
                let refusal = Refusal::new(kind, peer.address, &reason);
                let refusals = broker.inner().refusals();
                refusals.log(&Refusal { protocol: Some(WEBSOCKET), ..refusal });
                return Next::END;
            }
            Ok(Err(Undetected::Disconnected(_))) | Err(_) => return Next::END,
        };
        take(broker, clients, name, (stream, peer, String::new(), started.elapsed()), closing).await
    });
    if let Err(why) = spawned {
        log_not_accepted(&refusals, address, why);
        let why = "too many connections are open, or the broker is stopping\n";
        return (StatusCode::SERVICE_UNAVAILABLE, why).into_response();
    }
    answer.map(Body::from)
}
