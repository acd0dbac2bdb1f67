//! Clients that connect to a standby, which forwards them with the production tunnels.

use std::time::Duration;

use bytes::{Buf, BufMut};
use isthmus_broker::{Broker, Closing, Peer, Stream};
use isthmus_cluster::member::{Role, RoleState};
use isthmus_cluster::peer::{BoxedStream, ClientHeader, Dialer, relay};
use tokio::time::sleep;

use super::Protocol;

const PROTOCOLS: [Protocol; 5] =
    [Protocol::Amqp, Protocol::Amqp10, Protocol::Mqtt, Protocol::Stomp, Protocol::OpenWire];

/// Describes a session. The field for TLS carries its secret, so that a seed replays.
pub(super) fn header(protocol: Protocol, name_secret: u128) -> ClientHeader {
    let mut tls = Vec::new();
    tls.put_u128(name_secret);
    ClientHeader { listener: format!("{protocol:?}"), tls: tls.into(), ..ClientHeader::default() }
}

/// Serves a client on this node.
pub(crate) async fn serve(broker: Broker, mut header: ClientHeader, stream: BoxedStream) {
    let protocol = PROTOCOLS.into_iter().find(|it| format!("{it:?}") == header.listener);
    let (protocol, name_secret) = (protocol.expect("a protocol"), header.tls.get_u128());
    let peer = Peer::plain(([127, 0, 0, 1], 1).into());
    let session = move |id, now| protocol.session(id, now, name_secret);
    broker.serve(Stream::from(stream), peer, session, Closing::default().requested()).await.ok();
}

/// Forwards a client if another node leads, until that changes. Otherwise serves it.
pub(super) async fn accept(
    (broker, dialer): (Broker, Dialer),
    header: ClientHeader,
    mut stream: BoxedStream,
    on_forwarded: impl FnOnce(),
) {
    let role_state = broker.membership().expect("a member").member().role_state();
    let RoleState { role, leader, .. } = role_state.borrow().clone();
    let Some((member, address)) = leader.as_ref().filter(|_| role != Role::Leader) else {
        return serve(broker, header, stream).await;
    };
    let forward = async {
        let Ok(mut there) = dialer.client(address, *member, &header).await else { return };
        on_forwarded();
        let is_served = || !there.tunnel.has_ended();
        relay(&mut stream, &mut there.io, is_served).await;
    };
    // Polled, because a `watch` wakes the clients in a random order, which would not replay.
    let leader_changes = async {
        while role_state.borrow().leader == leader {
            sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        biased;
        () = leader_changes => {}
        () = forward => {}
    }
}
