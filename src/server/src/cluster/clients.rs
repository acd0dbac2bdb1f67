//! Clients of a cluster: the leader serves them, and the other nodes pass them through to it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use isthmus_broker::cluster::member::{Role, RoleState};
use isthmus_broker::cluster::peer::{
    BoxedStream, ClientHeader, ClientStream, Dialer, MemberId, PeerStream, relay,
};
use isthmus_broker::{Broker, Closing, Peer, Stream};
use tokio::io::AsyncReadExt;
use tokio::sync::{Notify, watch};
use tokio::task::unconstrained;
use tokio::time::{Instant, timeout};

use super::client_tls::encode_tls;
use super::control::{Answer, Question, ask};
use super::replica::refusal;
use crate::config::{ANY, StandbyClients};
use crate::login_queue::LoginQueue;

/// Serves a client that a peer has passed through, by the name of the listener that it connected
/// to, and with the address that the peer advertises to it. The client gets its own task.
pub(crate) type Serve = Arc<dyn Fn(&str, String, BoxedStream, Peer, Closing) + Send + Sync>;

/// The pause before the next attempt to connect to the leader.
const RETRY: Duration = Duration::from_millis(50);

/// How many clients connect to the leader at a time, so that a storm proceeds at its pace.
const CONNECTING_MAX: usize = 128;

/// How long a client may wait for its turn, in addition to `cluster.hold`.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);

/// A client that has closed its connection after waiting this long has given up. An earlier close
/// may be a half-close.
pub(crate) const GIVEN_UP_AFTER: Duration = Duration::from_secs(1);

/// A client that has sent more than this has not just sent a login.
const LOGIN_BYTES_MAX: u64 = 4 << 10;

/// How long the leader may take to respond to a question about clients.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Decides where clients are served. Clones share it.
#[derive(Clone)]
pub(crate) struct Clients(Option<Arc<Way>>);

struct Way {
    /// Whether this node serves clients: it leads, and the first user and the definitions exist.
    serves: watch::Receiver<bool>,
    dialer: Dialer,
    role_state: watch::Receiver<RoleState>,
    hold: Duration,
    started: Instant,
    standby: StandbyClients,
    is_replica: bool,
    leader_lost: Notify,
    connecting: LoginQueue,
}

/// Where a client is to be served.
enum Place {
    Here,
    There(MemberId, String),
    Nowhere,
}

/// The decision for a client.
pub(crate) enum Taken {
    /// Serve it here. If there is no leader, its session tells it so.
    Here(Stream, Peer),
    /// The leader has accepted it. The future relays its bytes until the connection ends.
    Forwarded(BoxFuture<'static, ()>),
    /// It disconnected while it waited.
    Gone,
    /// Refuse it: it has to connect to the leader, this member, itself.
    Refused(Stream, Peer, MemberId),
}

impl Clients {
    /// For a node without a cluster: it serves every client.
    pub(crate) fn alone() -> Clients {
        Clients(None)
    }

    /// For a member of a cluster.
    pub(crate) fn of_member(
        broker: &Broker,
        serves: watch::Receiver<bool>,
        dialer: Dialer,
        hold: Duration,
        standby: StandbyClients,
        is_replica: bool,
    ) -> Clients {
        let role_state = broker.membership().map(|membership| membership.member().role_state());
        let started = Instant::now();
        Clients(role_state.map(|role_state| {
            Arc::new(Way {
                serves,
                dialer,
                role_state,
                hold,
                started,
                standby,
                is_replica,
                leader_lost: Notify::new(),
                connecting: LoginQueue::new(CONNECTING_MAX),
            })
        }))
    }

    /// Whether this node serves clients itself.
    pub(crate) fn is_serving(&self) -> bool {
        self.0.as_ref().is_none_or(|way| *way.serves.borrow())
    }

    /// Whether this node is a disaster-recovery replica.
    pub(crate) fn is_replica(&self) -> bool {
        self.0.as_ref().is_some_and(|way| way.is_replica)
    }

    /// Whether another node leads, and accepts a client from this one.
    pub(crate) async fn is_leader_serving(&self) -> bool {
        // Not as an HTTP client, which the leader of a drained cluster accepts too.
        let peer = Peer::plain(([127, 0, 0, 1], 0).into());
        self.leader(ANY.plain.name, &peer).await.is_some_and(|leader| leader.is_ok())
    }

    /// Why this node refuses clients, if it is a replica or its cluster is drained.
    pub(crate) fn refusal(&self) -> Option<&'static str> {
        self.0.as_ref()?.refusal()
    }

    /// As [`Self::refusal`], and also if this is a standby that passes no clients through.
    pub(crate) fn refusal_as(&self, is_leader: bool) -> Option<&'static str> {
        let refuses = !is_leader && self.0.as_ref()?.standby == StandbyClients::Refuse;
        let reason = "this node is a standby, and cluster.standby_clients is \"refuse\"";
        self.refusal().or(refuses.then_some(reason))
    }

    /// Disconnects the clients that are passed through, so that they try another node.
    pub(crate) fn disconnect_forwarded(&self) {
        if let Some(way) = &self.0 {
            way.leader_lost.notify_waiters();
        }
    }

    /// Has the leader close the forwarded clients as a stopping broker does. Disconnects them if it
    /// cannot.
    pub(crate) async fn close_forwarded(&self, within: Duration) {
        let Some(way) = &self.0 else { return };
        while let Place::There(_, addr) = way.place()
            && let Ok(Ok((_, Answer::ClosingClients))) =
                timeout(TIMEOUT, ask(&way.dialer, &addr, &Question::CloseClients { within })).await
        {
            // Again, for clients that were still connecting.
            tokio::time::sleep(10 * RETRY).await;
        }
        self.disconnect_forwarded();
    }

    /// Lets the leader store its memory, if it has no majority once this node has stopped.
    pub(crate) async fn announce_stop(&self, broker: &Broker) {
        if let Some((way, membership)) = self.0.as_ref().zip(broker.membership()) {
            super::leaving::announce(membership, &way.dialer).await;
        }
    }

    /// Completes at the first change of leadership after this call.
    pub(crate) fn changed(&self) -> impl Future<Output = ()> + use<> {
        let watched = self.0.as_ref().map(|way| {
            let (mut serves, mut role_state) = (way.serves.clone(), way.role_state.clone());
            serves.mark_unchanged();
            role_state.mark_unchanged();
            (serves, role_state)
        });
        async move {
            if let Some((mut serves, mut role_state)) = watched {
                tokio::select! {
                    Ok(()) = serves.changed() => return,
                    Ok(()) = role_state.changed() => return,
                    else => {}
                }
            }
            std::future::pending::<()>().await;
        }
    }

    /// Connects a client of `listener` to the leader; `None` if this node is to serve it.
    pub(super) async fn leader(
        &self,
        listener: &str,
        peer: &Peer,
    ) -> Option<io::Result<impl PeerStream + use<>>> {
        let way = self.0.as_ref()?;
        match way.place() {
            Place::There(member, addr) => {
                Some(way.dial(listener, "", member, &addr, peer).await.map(|there| there.io))
            }
            Place::Here | Place::Nowhere => None,
        }
    }

    /// Like [`Self::leader`], but waits for one during the first `cluster.hold` after this node has
    /// started. `None` also if clients are refused.
    pub(super) async fn leader_after_start(
        &self,
        listener: &str,
        peer: &Peer,
    ) -> Option<io::Result<impl PeerStream + use<>>> {
        let way = self.0.as_ref()?;
        while way.refusal().is_none() {
            let has_expired = way.started.elapsed() >= way.hold;
            match self.leader(listener, peer).await {
                None if self.is_serving() => break,
                // A restarted standby first tries the leader that it remembers.
                None | Some(Err(_)) if !has_expired => tokio::time::sleep(RETRY).await,
                leader => return leader,
            }
        }
        None
    }

    /// Decides where a client of `listener` is served.
    /// Waits up to `cluster.hold` for a leader.
    pub(crate) async fn take(
        &self,
        listener: &str,
        advertised: &str,
        stream: Stream,
        peer: Peer,
    ) -> Taken {
        match &self.0 {
            Some(way) if !self.is_serving() => way.take(listener, advertised, stream, peer).await,
            _ => Taken::Here(stream, peer),
        }
    }
}

impl Way {
    fn refusal(&self) -> Option<&'static str> {
        refusal(self.is_replica, self.role_state.borrow().drain)
    }

    fn place(&self) -> Place {
        if *self.serves.borrow() {
            return Place::Here;
        }
        let role_state = self.role_state.borrow();
        match &role_state.leader {
            Some((id, addr)) if role_state.role != Role::Leader => Place::There(*id, addr.clone()),
            _ => Place::Nowhere,
        }
    }

    async fn take(
        self: &Arc<Self>,
        listener: &str,
        advertised: &str,
        mut stream: Stream,
        peer: Peer,
    ) -> Taken {
        let arrived = Instant::now();
        let until = arrived + self.hold;
        let (mut serves, mut role_state) = (self.serves.clone(), self.role_state.clone());
        let mut permit = None;
        loop {
            serves.borrow_and_update();
            role_state.borrow_and_update();
            if arrived.elapsed() >= GIVEN_UP_AFTER {
                let Some(open) = unless_closed(stream) else { return Taken::Gone };
                stream = open;
            }
            if self.refusal().is_some() {
                // Its login fails with the reason.
                return Taken::Here(stream, peer);
            }
            match self.place() {
                Place::Here => return Taken::Here(stream, peer),
                Place::There(member, _) if self.standby == StandbyClients::Refuse => {
                    return Taken::Refused(stream, peer, member);
                }
                Place::There(member, _) if permit.is_none() => tokio::select! {
                    biased;
                    // Kept through retries, so that few clients poll a leader that is taking over.
                    admitted = self.connecting.acquire() => {
                        permit = Some(admitted);
                        continue;
                    }
                    () = self.lost(member) => {}
                    () = tokio::time::sleep_until(until + QUEUE_TIMEOUT) => {}
                },
                Place::There(member, addr) => {
                    match self.dial(listener, advertised, member, &addr, &peer).await {
                        Ok(there) => {
                            let forward = Arc::clone(self).forward(member, stream, there);
                            return Taken::Forwarded(Box::pin(forward));
                        }
                        Err(error) => {
                            tracing::debug!(leader = %member, %error, "cannot connect a client to the leader; retrying");
                            if Instant::now() < until {
                                tokio::time::sleep(RETRY).await;
                            }
                        }
                    }
                }
                Place::Nowhere => {
                    tokio::select! {
                        biased;
                        // Both senders live as long as the broker.
                        _ = serves.changed() => {}
                        _ = role_state.changed() => {}
                        () = tokio::time::sleep_until(until) => {}
                    }
                }
            }
            if Instant::now() >= until {
                return Taken::Here(stream, peer);
            }
        }
    }

    async fn dial(
        &self,
        listener: &str,
        advertised: &str,
        member: MemberId,
        addr: &str,
        peer: &Peer,
    ) -> io::Result<ClientStream> {
        let header = ClientHeader {
            listener: listener.to_owned(),
            client: peer.address.to_string(),
            local: advertised.to_owned(),
            tls: encode_tls(peer.tls.as_deref()),
            anonymous_user: peer.anonymous_user.as_deref().map(str::to_owned),
            stomp_dialect: peer.stomp_dialect as u8,
        };
        tokio::select! {
            biased;
            there = Box::pin(self.dialer.client(addr, member, &header)) => there,
            () = self.lost(member) => Err(io::Error::other("contact with it was lost")),
        }
    }

    /// Completes when `member` no longer leads, or has been unreachable for too long.
    async fn lost(&self, member: MemberId) {
        let mut role_state = self.role_state.clone();
        let leads = |role_state: &RoleState| {
            role_state.leader.as_ref().is_some_and(|(leader, _)| *leader == member)
        };
        tokio::select! {
            biased;
            _ = role_state.wait_for(|role_state| !leads(role_state)) => {}
            () = self.leader_lost.notified() => {}
        }
    }

    /// Relays bytes in both directions until both ends have closed, or the leader is lost.
    async fn forward(
        self: Arc<Self>,
        member: MemberId,
        mut stream: Stream,
        mut there: ClientStream,
    ) {
        let is_served = || !there.tunnel.has_ended();
        tokio::select! {
            biased;
            () = self.lost(member) => there.tunnel.interrupt(),
            () = relay(&mut stream, &mut there.io, is_served) => {}
        }
    }
}

/// `None` if the client has closed its connection after its login. Serving it would waste the
/// leader's time, and could take over the session of its next connection.
pub(crate) fn unless_closed(mut stream: Stream) -> Option<Stream> {
    let (mut login, mut limited) = (Vec::new(), (&mut stream).take(LOGIN_BYTES_MAX));
    let has_ended = unconstrained(limited.read_to_end(&mut login)).now_or_never().is_some();
    let has_given_up = has_ended && limited.limit() > 0 && is_only_login(&login);
    (!has_given_up).then(|| stream.preceded_by(login.into()))
}

/// Whether `sent` is at most a protocol header or an MQTT CONNECT. Anything else may include
/// messages from a client that does not wait for responses.
fn is_only_login(sent: &[u8]) -> bool {
    match sent {
        [0x10, len @ ..0x80, rest @ ..] => rest.len() <= usize::from(*len),
        [0x10, low, high @ ..0x80, rest @ ..] => {
            rest.len() <= usize::from(*high) << 7 | usize::from(low & 0x7f)
        }
        _ => sent.len() <= 8,
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn a_waiting_client_is_dropped_only_if_it_closed_after_a_login() {
        // A CONNECT of 203 bytes, and further packets.
        let sent = [&[0x10, 0xc8, 1][..], &[7; 5000]].concat();
        for (bytes, closes, is_kept) in
            [(203, false, true), (203, true, false), (210, true, true), (5000, true, true)]
        {
            let (mut client, near) = duplex(8 << 10);
            client.write_all(&sent[..bytes]).await.expect("there is room");
            let client = (!closes).then_some(client);
            let kept = unless_closed(Stream::new(near)).and_then(unless_closed);
            assert_eq!(kept.is_some(), is_kept);
            drop(client);
            if let Some(mut stream) = kept {
                assert_eq!(stream.read_to_end(&mut Vec::new()).await.expect("open"), bytes);
            }
        }
    }
}
