//! Which connections are relayed, where to, and how they end.

use std::pin::pin;

use futures_util::FutureExt;
use isthmus_api::migrations::cutover::RelayProtocol::{Mqtt, Stomp};
use isthmus_api::migrations::cutover::RelayRoute;
use isthmus_broker::{Closing, Peer, Stream};
use isthmus_relay::{Admission, Decision, OwnClient, RelayedSocket};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::net::{TcpListener, TcpSocket};

use crate::rig::{LOCAL, Rig, pass, rest, route, session};

#[tokio::test]
async fn a_half_close_passes_through() {
    let rig = Rig::new(Mqtt).await;
    let (mut client, mut old) = rig.pair(Mqtt).await;
    pass(&mut client, &mut old, b"request").await;
    client.shutdown().await.unwrap();
    assert_eq!(rest(&mut old).await, b"");
    pass(&mut old, &mut client, b"response").await;

    let local = old.peer_addr().unwrap();
    assert_eq!(rig.relay.sockets(), [RelayedSocket { local, is_open: true }]);
    drop(old);
    assert_eq!(rest(&mut client).await, b"");
    rig.relay.ended().await;
    assert_eq!(rig.relay.sockets(), [RelayedSocket { local, is_open: false }]);
}

#[tokio::test]
async fn new_routes_keep_connections_and_a_pause_ends_them() {
    let rig = Rig::new(Mqtt).await;
    let (mut client, mut old) = rig.pair(Mqtt).await;
    rig.relay_to(Vec::new()).await;
    assert!(rig.open(Mqtt, LOCAL).await.is_none());
    pass(&mut client, &mut old, b"publish").await;
    assert_eq!(rig.relay.open_connections(), 1);

    rig.admit(Admission::Hold).await;
    assert_eq!(rest(&mut old).await, b"");
    // Also if neither side closes its end.
    rig.relay.ended().await;
    assert_eq!(rest(&mut client).await, b"");
}

#[tokio::test]
async fn a_held_client_waits_for_the_next_admission_but_not_for_long() {
    let (rig, peer) = (Rig::new(Mqtt).await, Peer::plain(LOCAL.into()));
    rig.admit(Admission::Hold).await;
    assert!(rig.relay.admit_here().is_none());
    let mut held = pin!(rig.relay.decide(Mqtt, &peer));
    assert!((&mut held).now_or_never().is_none());
    rig.admit(Admission::Serve).await;
    assert!(matches!(held.await, Decision::Serve));
    assert!(rig.relay.admit_here().is_some());

    rig.admit(Admission::Hold).await;
    tokio::time::pause();
    assert!(matches!(rig.relay.decide(Mqtt, &peer).await, Decision::Close));
}

#[tokio::test]
async fn a_remote_client_is_not_relayed_over_loopback() {
    let rig = Rig::new(Mqtt).await;
    assert!(rig.open(Mqtt, ([192, 0, 2, 1], 7)).await.is_none());
    assert_eq!(rest(&mut rig.old.accept().await.unwrap().0).await, b"");
    assert_eq!(rig.relay.open_connections(), 0);
}

#[tokio::test]
async fn the_relays_own_connection_is_not_relayed_again() {
    let rig = Rig::new(Mqtt).await;
    let (_client, old) = rig.pair(Mqtt).await;
    assert!(rig.open(Mqtt, old.peer_addr().unwrap()).await.is_none());
}

#[tokio::test]
async fn clients_are_spread_over_the_plain_routes_that_work() {
    let rig = Rig::new(Mqtt).await;
    let second = TcpListener::bind("127.0.0.1:0").await.unwrap();
    // It has a port, and does not listen.
    let down = TcpSocket::new_v4().unwrap();
    down.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let first = route(Mqtt, &rig.old);
    rig.relay_to(vec![
        RelayRoute { port: down.local_addr().unwrap().port(), ..first.clone() },
        RelayRoute { tls: true, ..first.clone() },
        first,
        route(Mqtt, &second),
    ])
    .await;
    for listener in [&rig.old, &second, &rig.old] {
        let mut client = rig.open(Mqtt, LOCAL).await.unwrap();
        pass(&mut client, &mut listener.accept().await.unwrap().0, b"plain").await;
    }
}

#[tokio::test]
async fn a_websocket_gets_only_whole_stomp_frames() {
    let rig = Rig::new(Stomp).await;
    let (mut client, mut old) = rig.pair(Stomp).await;
    old.write_all(b"CONNECTED\n\n\0MESSAGE\ncontent-length:3\n\na\0").await.unwrap();
    let mut read = [0; 64];
    let len = client.read(&mut read).await.unwrap();
    assert_eq!(&read[..len], b"CONNECTED\n\n\0");
    old.write_all(b"b\0").await.unwrap();
    let len = client.read(&mut read).await.unwrap();
    assert_eq!(&read[..len], b"MESSAGE\ncontent-length:3\n\na\0b\0");
}

#[tokio::test]
async fn own_clients_are_listed_and_disconnected() {
    let rig = Rig::new(Stomp).await;
    rig.admit(Admission::Serve).await;
    let connect = || {
        let (far, near) = duplex(1 << 16);
        let (peer, closing) = (Peer::plain(LOCAL.into()), Closing::default().requested());
        let session = |id, now| session(Stomp, id, now);
        tokio::spawn(rig.broker.serve(Stream::new(near), peer, session, closing));
        far
    };
    let (mut silent, mut client) = (connect(), connect());
    let _internal = rig.broker.operator().await.unwrap();
    client.write_all(b"CONNECT\nlogin:app\npasscode:secret\n\n\0").await.unwrap();
    assert_eq!(client.read_u8().await.unwrap(), b'C');
    let own = |user| OwnClient { protocol: Stomp, user, address: LOCAL.into() };
    assert_eq!(rig.relay.own_clients().await, [own(None), own(Some("app".to_owned()))]);

    rig.relay.disconnect_own_clients().await;
    rest(&mut silent).await;
    assert!(String::from_utf8(rest(&mut client).await).unwrap().contains("ERROR"));
}
