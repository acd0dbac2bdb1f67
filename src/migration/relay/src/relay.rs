//! Decides where clients are served, and follows the gate.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use isthmus_api::migrations::cutover::RelayProtocol;
use isthmus_broker::{Broker, Closing, Peer, Refusal, RefusalKind};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::logins::{LoginPath, Logins};
use crate::sockets::Sockets;
use crate::upstream::Rotation;
use crate::{Admission, Gate, OwnClient, RelayedLogin, RelayedSocket, Ticket};

/// Shorter than clients' handshake timeouts, whose errors some applications do not retry.
const HOLD_MAX: Duration = Duration::from_secs(5);

/// Nothing announces that a lease holds again.
const LEASE_CHECK: Duration = Duration::from_millis(50);

const PROTOCOLS: [RelayProtocol; 6] = {
    use RelayProtocol::{Amqp10, Amqp091, Mqtt, OpenWire, Stomp, Stream};
    [Amqp091, Amqp10, Mqtt, Stomp, OpenWire, Stream]
};

/// The relay of one node.
pub struct Relay {
    pub(crate) broker: Broker,
    gate: OnceLock<Arc<dyn Gate>>,
    /// See [`Admitted`].
    admitting: RwLock<()>,
    pub(crate) state: Mutex<State>,
    pub(crate) logins: Logins,
    /// Wakes the clients that are held.
    released: Notify,
    pub(crate) all_ended: Notify,
}

/// Tickets are issued under its lock, so none is missed after the gate has changed.
#[derive(Default)]
pub(crate) struct State {
    /// The connections that are open or being opened.
    pub(crate) tickets: usize,
    /// Ends them, and is then replaced.
    stop: Closing,
    pub(crate) sockets: Sockets,
    pub(crate) rotation: Rotation,
}

/// Lets a client be served here. Keep it until the broker has registered the connection, so that
/// [`Relay::disconnect_own_clients`] cannot miss it.
pub struct Admitted<'r> {
    _guard: RwLockReadGuard<'r, ()>,
}

/// What happens to a client that was not admitted at once.
pub enum Decision {
    /// Ask [`Relay::admit_here`] again.
    Serve,
    /// Relay it.
    Relay(Ticket),
    /// Close it. The refusal has been logged.
    Close,
}

impl Relay {
    /// Serves everything here until it has a gate. [`Relay::follow_gate`] must be running.
    pub fn new(broker: Broker, login_path: LoginPath) -> Relay {
        Relay {
            logins: Logins::new(broker.clone(), login_path),
            broker,
            gate: OnceLock::new(),
            admitting: RwLock::default(),
            state: Mutex::default(),
            released: Notify::new(),
            all_ended: Notify::new(),
        }
    }

    /// To be called once, before listeners open.
    pub fn set_gate(&self, gate: Arc<dyn Gate>) {
        assert!(self.gate.set(gate).is_ok(), "the relay has a gate already");
    }

    fn admission(&self) -> Admission {
        self.gate.get().map_or(Admission::Serve, |gate| gate.admission())
    }

    fn leads(&self) -> bool {
        *self.broker.leads().borrow()
    }

    /// Without it, another node may have cut over already.
    fn has_lease(&self) -> bool {
        self.broker.membership().is_none_or(|it| it.member().lease().holds())
    }

    /// `None` unless this broker is in charge.
    pub fn admit_here(&self) -> Option<Admitted<'_>> {
        let admitted = Admitted { _guard: self.admitting.read() };
        matches!(self.admission(), Admission::Serve).then_some(admitted)
    }

    /// Waits for a few seconds at most, while clients are held.
    pub async fn decide(self: &Arc<Self>, protocol: RelayProtocol, peer: &Peer) -> Decision {
        let deadline = Instant::now() + HOLD_MAX;
        let reason = loop {
            let released = self.released.notified();
            let until = {
                let mut state = self.state.lock();
                match self.admission() {
                    Admission::Serve => return Decision::Serve,
                    _ if !self.leads() => break "this node is not the leader",
                    Admission::Hold => deadline,
                    Admission::Relay(_) if !self.has_lease() => Instant::now() + LEASE_CHECK,
                    Admission::Relay(upstreams) => {
                        state.tickets += 1;
                        let (relay, stop) = (Arc::clone(self), state.stop.clone());
                        return Decision::Relay(Ticket::new(relay, upstreams, stop));
                    }
                }
            };
            if Instant::now() >= deadline {
                break "no broker is in charge of clients at the moment; see `isthmus migrate status`";
            }
            timeout_at(until, released).await.ok();
        };
        let refusal = Refusal::new(RefusalKind::Disconnected, peer.address, reason);
        self.broker.refusals().log(&Refusal { protocol: Some(protocol.name()), ..refusal });
        Decision::Close
    }

    /// Applies changes of the gate and of leadership, until the broker stops.
    pub async fn follow_gate(self: Arc<Self>) {
        let (mut settings, mut leads) = (self.broker.settings(), self.broker.leads());
        let mut has_led = false;
        loop {
            let (admission, is_leader) = {
                let mut state = self.state.lock();
                let (admission, is_leader) = (self.admission(), *leads.borrow_and_update());
                let relays = is_leader && matches!(admission, Admission::Relay(_));
                if !relays && state.tickets > 0 {
                    std::mem::take(&mut state.stop).request();
                }
                (admission, is_leader)
            };
            if !is_leader || !matches!(admission, Admission::Hold) {
                self.released.notify_waiters();
            }
            // A cutover that is refused returns to relaying, so a pause keeps the logins.
            if !is_leader || matches!(admission, Admission::Serve) {
                self.logins.forget();
            }
            // A standby with outdated settings may have admitted a client, whose login would succeed
            // once this node leads.
            if !(has_led && is_leader) && !matches!(admission, Admission::Serve) {
                self.disconnect_own_clients().await;
            }
            has_led = is_leader;
            let changed = tokio::select! {
                changed = settings.changed() => changed,
                changed = leads.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// How many relayed connections are open or being opened.
    pub fn open_connections(&self) -> usize {
        self.state.lock().tickets
    }

    /// Completes when no relayed connection is open or being opened.
    pub async fn ended(&self) {
        loop {
            let all_ended = self.all_ended.notified();
            if self.open_connections() == 0 {
                return;
            }
            all_ended.await;
        }
    }

    /// The open sockets to the old broker, and those that ended within the last 15 seconds.
    pub fn sockets(&self) -> Vec<RelayedSocket> {
        self.state.lock().sockets.list()
    }

    /// One for each protocol, user and virtual host that was relayed in this term.
    pub async fn logins(&self) -> Vec<RelayedLogin> {
        self.logins.check_all().await
    }

    /// The clients that this broker serves itself, whether they have logged in or not.
    pub async fn own_clients(&self) -> Vec<OwnClient> {
        drop(self.admitting.write());
        let connections = self.broker.served_connections().into_iter();
        let clients = connections.filter_map(|it| {
            let user = it.user.as_deref().map(str::to_owned);
            Some(OwnClient { protocol: protocol_of(it.protocol)?, user, address: it.peer.address })
        });
        clients.collect()
    }

    /// Closes them as a stopping node does, and completes when the engine has cleaned up after them.
    pub async fn disconnect_own_clients(&self) {
        drop(self.admitting.write());
        self.broker.close_served_connections().await;
    }
}

/// Sessions add their version to the protocol's name.
fn protocol_of(session: &str) -> Option<RelayProtocol> {
    let begins_with = |name: &str| {
        session.get(..name.len()).is_some_and(|beginning| beginning.eq_ignore_ascii_case(name))
    };
    PROTOCOLS.into_iter().find(|protocol| begins_with(protocol.name()))
}
