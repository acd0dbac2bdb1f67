//! A relay on a real broker, with a gate and a password that tests set.

use std::future::ready;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use isthmus_api::migrations::cutover::{RelayProtocol, RelayRoute};
use isthmus_broker::storage::SimStorage;
use isthmus_broker::{Authenticate, Broker, Closing, Combining, Login, Peer, Stream};
use isthmus_contract::model::{SessionId, SettingKey, Table, Time, Value};
use isthmus_contract::{CommandError, Credentials, Session};
use isthmus_outbound::{Connector, Tls};
use isthmus_relay::{Admission, Client, Decision, Gate, LoginPath, Relay, Upstreams};
use isthmus_test_users::{AcceptAll, broker_options};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex};
use tokio::net::{TcpListener, TcpStream};

pub(crate) const LOCAL: ([u8; 4], u16) = ([127, 0, 0, 1], 7);

pub(crate) struct Switches {
    admission: Mutex<Admission>,
    /// Of all users.
    pub(crate) password: Mutex<&'static str>,
}

impl Gate for Switches {
    fn admission(&self) -> Admission {
        self.admission.lock().clone()
    }
}

impl Authenticate for Switches {
    fn login(&self, credentials: Credentials, peer: &Peer) -> Login {
        let is_right = |secret: &str| secret == *self.password.lock();
        if matches!(&credentials, Credentials::Password { password, .. } if is_right(&password.0)) {
            return AcceptAll::default().login(credentials, peer);
        }
        Box::pin(ready(Err(CommandError::Refused("wrong password".to_owned()))))
    }
}

pub(crate) fn session(protocol: RelayProtocol, id: SessionId, now: Time) -> Box<dyn Session> {
    match protocol {
        RelayProtocol::Amqp091 => {
            let config = isthmus_amqp091::SessionConfig::new(id);
            Box::new(isthmus_amqp091::Amqp091Session::new(config, now))
        }
        RelayProtocol::OpenWire => {
            let config = isthmus_openwire::SessionConfig::new(id);
            Box::new(isthmus_openwire::OpenWireSession::new(config, now))
        }
        _ => Box::new(isthmus_stomp::StompSession::new(isthmus_stomp::SessionConfig::new(id), now)),
    }
}

pub(crate) struct Rig {
    pub(crate) broker: Broker,
    pub(crate) relay: Arc<Relay>,
    pub(crate) switches: Arc<Switches>,
    pub(crate) old: TcpListener,
    changes: AtomicI64,
}

impl Rig {
    /// Relays `protocol` to [`Rig::old`].
    pub(crate) async fn new(protocol: RelayProtocol) -> Rig {
        let broker = Broker::start(broker_options(SimStorage::new(1)), Combining::start).unwrap();
        let (admission, password) = (Mutex::new(Admission::Serve), Mutex::new("secret"));
        let switches = Arc::new(Switches { admission, password });
        let path = LoginPath {
            open_session: Box::new(|protocol, _| Some(session(protocol, SessionId(0), Time(0)))),
            authenticate: switches.clone(),
        };
        let relay = Arc::new(Relay::new(broker.clone(), path));
        relay.set_gate(switches.clone());
        tokio::spawn(Arc::clone(&relay).follow_gate());
        let old = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let rig = Rig { broker, relay, switches, old, changes: AtomicI64::new(0) };
        rig.relay_to(vec![route(protocol, &rig.old)]).await;
        rig
    }

    pub(crate) async fn relay_to(&self, routes: Vec<RelayRoute>) {
        let connector = Connector::new(Tls::system());
        self.admit(Admission::Relay(Arc::new(Upstreams { routes, connector }))).await;
    }

    pub(crate) async fn admit(&self, admission: Admission) {
        *self.switches.admission.lock() = admission;
        let change = Value::Int(self.changes.fetch_add(1, Ordering::Relaxed));
        let (key, value) = (SettingKey::parameter("/", "test", "gate"), vec![("n".into(), change)]);
        self.broker.operator().await.unwrap().set(key, Some(Table(value))).await.unwrap();
    }

    /// The client's end of a relayed WebSocket; `None` if it is refused.
    pub(crate) async fn open(
        &self,
        protocol: RelayProtocol,
        address: impl Into<SocketAddr>,
    ) -> Option<DuplexStream> {
        let peer = Peer::plain(address.into());
        let Decision::Relay(ticket) = self.relay.decide(protocol, &peer).await else { return None };
        let (far, near) = duplex(1 << 16);
        let (stream, closing) = (Stream::new(near), Closing::default());
        let client = Client { stream, peer, protocol, is_websocket: true, closing };
        tokio::spawn(ticket.open(client).await?);
        Some(far)
    }

    /// A local client, and the old broker's end of its connection.
    pub(crate) async fn pair(&self, protocol: RelayProtocol) -> (DuplexStream, TcpStream) {
        let client = self.open(protocol, LOCAL).await.unwrap();
        (client, self.old.accept().await.unwrap().0)
    }
}

pub(crate) fn route(protocol: RelayProtocol, listener: &TcpListener) -> RelayRoute {
    let port = listener.local_addr().unwrap().port();
    RelayRoute { protocol, host: "127.0.0.1".to_owned(), port, tls: false }
}

/// Checks that `bytes` arrive unchanged.
pub(crate) async fn pass(
    from: &mut (impl AsyncWrite + Unpin),
    to: &mut (impl AsyncRead + Unpin),
    bytes: &[u8],
) {
    from.write_all(bytes).await.unwrap();
    let mut arrived = vec![0; bytes.len()];
    to.read_exact(&mut arrived).await.unwrap();
    assert_eq!(arrived, bytes);
}

pub(crate) async fn rest(from: &mut (impl AsyncRead + Unpin)) -> Vec<u8> {
    let mut bytes = Vec::new();
    from.read_to_end(&mut bytes).await.unwrap();
    bytes
}
