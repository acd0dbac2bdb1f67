//! Clients during a migration: they are served here, held, or relayed to the old broker.

use isthmus_api::migrations::cutover::RelayProtocol;
use isthmus_relay::Decision;
use tokio::time::Instant;

use super::Client;
use crate::broker::Broker;
use crate::cluster::{GIVEN_UP_AFTER, unless_closed};
use crate::connections::Next;
use crate::protocols::Served;

/// How a client's bytes arrive.
#[derive(Clone, Copy)]
pub(super) struct Transport {
    pub(super) is_websocket: bool,
    pub(super) subprotocol: Option<&'static str>,
}

/// Has the broker that is in charge serve `client`.
pub(super) fn serve(broker: &Broker, served: &Served, via: Transport, client: Client) -> Next {
    // A standby that refuses clients only refers them to the leader.
    let Some(protocol) = served.row.relayed_as.filter(|_| client.elsewhere.is_none()) else {
        return broker.serve(served, via.subprotocol, client);
    };
    if let Some(_admitted) = broker.relay().admit_here() {
        return broker.serve(served, via.subprotocol, client);
    }
    Next::new(hold_or_relay(broker.clone(), served.clone(), protocol, via, client))
}

async fn hold_or_relay(
    broker: Broker,
    served: Served,
    protocol: RelayProtocol,
    via: Transport,
    mut client: Client,
) -> Next {
    if client.spent >= broker.handshake_timeout() {
        // It has said nothing in all that time.
        return Next::END;
    }
    let arrived = Instant::now();
    let decision = tokio::select! {
        decision = broker.relay().decide(protocol, &client.peer) => decision,
        () = client.closing.clone().requested() => return Next::END,
    };
    if arrived.elapsed() >= GIVEN_UP_AFTER {
        let Some(open) = unless_closed(client.stream) else { return Next::END };
        client.stream = open;
    }
    let ticket = match decision {
        Decision::Serve => return serve(&broker, &served, via, client),
        Decision::Relay(ticket) => ticket,
        Decision::Close => return Next::END,
    };
    let Client { stream, peer, closing, .. } = client;
    let is_websocket = via.is_websocket;
    let client = isthmus_relay::Client { stream, peer, protocol, is_websocket, closing };
    ticket.open(client).await.map_or(Next::END, Next::new)
}
