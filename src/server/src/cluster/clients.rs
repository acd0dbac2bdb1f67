//! Clients of a cluster: the leader serves them, and the other nodes pass them through to it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use isthmus_broker::cluster::member::{Role, RoleState};
use isthmus_broker::cluster::peer::{BoxedStream, ClientHeader, Dialer, MemberId, PeerStream};
use isthmus_broker::{Broker, CertificateIdentity, Peer, Stream, Template, TlsPeer};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, split};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::control::{Answer, Question, ask};
use super::replica::refusal;
use crate::config::StandbyClients;

/// Serves a client that a peer has passed through, by the name of the listener that it connected
/// to, and with the address that the peer advertises to it.
pub(crate) type Serve =
    Arc<dyn Fn(&str, String, BoxedStream, Peer) -> BoxFuture<'static, ()> + Send + Sync>;

/// The pause before the next attempt to connect to the leader.
const RETRY: Duration = Duration::from_millis(50);

/// How long a client may take to close its connection once the leader has closed it.
const GOODBYE: Duration = Duration::from_secs(3);

/// How long a client may read nothing before the leader is asked whether it still serves it, and
/// how long the answer may take.
const STUCK: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(2);

/// The buffer for data from the leader to a client, in bytes.
const PIECE: usize = 8 << 10;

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
    /// The leader has served it, and the connection is over.
    Elsewhere,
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
            })
        }))
    }

    /// Whether this node serves clients itself.
    pub(crate) fn is_serving(&self) -> bool {
        self.0.as_ref().is_none_or(|way| *way.serves.borrow())
    }

    /// Why this node refuses clients, if it is a replica or its cluster is drained.
    pub(super) fn refusal(&self) -> Option<&'static str> {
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
            Place::There(member, addr) => Some(way.dial(listener, "", member, &addr, peer).await),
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

    /// Decides where a client of `listener` is served, and passes it through if that is the leader.
    /// Waits up to `cluster.hold` for a leader.
    pub(crate) async fn take(
        &self,
        listener: &str,
        advertised: &str,
        stream: Stream,
        peer: Peer,
    ) -> Taken {
        match &self.0 {
            None => Taken::Here(stream, peer),
            Some(way) => way.take(listener, advertised, stream, peer).await,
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
        &self,
        listener: &str,
        advertised: &str,
        mut stream: Stream,
        peer: Peer,
    ) -> Taken {
        let until = Instant::now() + self.hold;
        let (mut serves, mut role_state) = (self.serves.clone(), self.role_state.clone());
        loop {
            serves.borrow_and_update();
            role_state.borrow_and_update();
            if self.refusal().is_some() {
                // Its login fails with the reason.
                return Taken::Here(stream, peer);
            }
            match self.place() {
                Place::Here => return Taken::Here(stream, peer),
                Place::There(member, _) if self.standby == StandbyClients::Refuse => {
                    return Taken::Refused(stream, peer, member);
                }
                Place::There(member, addr) => {
                    match self.dial(listener, advertised, member, &addr, &peer).await {
                        Ok(mut there) => {
                            let is_served = || self.is_served(&addr, &peer);
                            self.pass(member, &mut stream, &mut there, is_served).await;
                            return Taken::Elsewhere;
                        }
                        Err(error) => {
                            tracing::debug!(leader = %member, %error, "cannot connect a client to the leader; retrying");
                            tokio::time::sleep(RETRY).await;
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
    ) -> io::Result<impl PeerStream + use<>> {
        let header = ClientHeader {
            listener: listener.to_owned(),
            client: peer.address.to_string(),
            local: advertised.to_owned(),
            tls: encode_tls(peer.tls.as_deref()),
            anonymous_user: peer.anonymous_user.as_deref().map(str::to_owned),
        };
        let check_descriptors = || match crate::descriptors::are_available(listener) {
            true => Ok(()),
            false => Err(io::Error::other("this node is out of file descriptors")),
        };
        check_descriptors()?;
        let stream = self.dialer.client(addr, member, &header).await?;
        // Again, because other clients may have connected during the name lookup.
        check_descriptors()?;
        Ok(stream)
    }

    /// Whether the leader, at `addr`, still serves a client that was passed to it.
    async fn is_served(&self, addr: &str, peer: &Peer) -> bool {
        let question = Question::Serves { client: peer.address.to_string() };
        let asked = tokio::time::timeout(TIMEOUT, ask(&self.dialer, addr, &question)).await;
        // A leader that does not answer is replaced soon, or answers the next time.
        !matches!(asked, Ok(Ok((_, Answer::Serves(false)))))
    }

    /// Passes bytes in both directions until both ends have closed, or the leader is lost.
    async fn pass<F: Future<Output = bool>>(
        &self,
        member: MemberId,
        stream: &mut Stream,
        there: &mut impl PeerStream,
        is_served: impl Fn() -> F,
    ) {
        let mut role_state = self.role_state.clone();
        let leads = |role_state: &RoleState| {
            role_state.leader.as_ref().is_some_and(|(leader, _)| *leader == member)
        };
        tokio::select! {
            biased;
            // The old leader is gone; the client has to connect again.
            _ = role_state.wait_for(|role_state| !leads(role_state)) => {}
            () = self.leader_lost.notified() => {}
            () = copy_both(stream, there, is_served) => {}
        }
    }
}

/// Passes bytes in both directions until both ends have closed. Once the leader has closed, the
/// client has a few seconds to do so as well: otherwise it could occupy a connection for ever.
async fn copy_both<S: PeerStream, T: PeerStream, F: Future<Output = bool>>(
    client: &mut S,
    leader: &mut T,
    is_served: impl Fn() -> F,
) {
    let (mut from_client, mut to_client) = split(client);
    let (mut from_leader, mut to_leader) = split(leader);
    let up = async {
        let ended = copy(&mut from_client, &mut to_leader).await;
        let _ = to_leader.shutdown().await;
        ended
    };
    let down = async {
        // An error ends the connection, as its end does.
        let _ = copy_down(&mut from_leader, &mut to_client, is_served).await;
    };
    tokio::pin!(up, down);
    tokio::select! {
        ended = &mut up => match ended {
            // The client sends no more, and may still receive.
            Ok(_) => down.await,
            // The client or the leader has disconnected.
            Err(_) => drop(tokio::time::timeout(GOODBYE, down).await),
        },
        () = &mut down => drop(tokio::time::timeout(GOODBYE, up).await),
    }
}

/// Passes data of the leader to the client. The end of the leader's data comes last, so it is not
/// noticed while the client reads nothing: then the leader is asked whether it still serves the
/// client.
async fn copy_down<F: Future<Output = bool>>(
    leader: &mut (impl AsyncRead + Unpin),
    client: &mut (impl AsyncWrite + Unpin),
    is_served: impl Fn() -> F,
) -> io::Result<()> {
    let mut piece = vec![0; PIECE];
    loop {
        let len = leader.read(&mut piece).await?;
        let written = async {
            if len == 0 {
                return client.shutdown().await;
            }
            client.write_all(&piece[..len]).await?;
            client.flush().await
        };
        tokio::pin!(written);
        loop {
            match tokio::time::timeout(STUCK, &mut written).await {
                Ok(written) => break written?,
                Err(_) if is_served().await => {}
                Err(elapsed) => return Err(elapsed.into()),
            }
        }
        if len == 0 {
            return Ok(());
        }
    }
}

/// What TLS says of a client, as it is sent to the leader.
#[derive(Serialize, Deserialize)]
struct Tls {
    version: String,
    cipher: String,
    #[serde(default)]
    server_name: Option<Box<str>>,
    certificate: Option<Certificate>,
    /// Replaces `certificate` if a template may apply. A leader that predates templates ignores this
    /// field, so it cannot log the device in as the user with its name.
    #[serde(default)]
    device: Option<Certificate>,
}

#[derive(Serialize, Deserialize)]
struct Certificate {
    subject: String,
    common_name: Option<String>,
    dns_names: Vec<String>,
    emails: Vec<String>,
    uris: Vec<String>,
    // Earlier releases do not send these.
    #[serde(default)]
    subject_in_ascii: Option<String>,
    #[serde(default)]
    subject_unescaped: Option<String>,
    #[serde(default)]
    issuer: String,
    #[serde(default)]
    issuer_key: String,
    #[serde(default)]
    serial: String,
    /// The template's user, or empty for a CA without one; `None` if that is not established.
    #[serde(default)]
    template: Option<String>,
    #[serde(default)]
    pin: Option<[u8; 32]>,
}

impl From<CertificateIdentity> for Certificate {
    fn from(identity: CertificateIdentity) -> Certificate {
        Certificate {
            subject: identity.subject,
            common_name: identity.common_name,
            dns_names: identity.dns_names,
            emails: identity.emails,
            uris: identity.uris,
            subject_in_ascii: identity.subject_in_ascii,
            subject_unescaped: identity.subject_unescaped,
            issuer: identity.issuer,
            issuer_key: identity.issuer_key,
            serial: identity.serial,
            pin: identity.pin,
            template: match identity.template {
                Template::Unknown | Template::Unverified => None,
                Template::None => Some(String::new()),
                Template::User(user) => Some(user.to_string()),
            },
        }
    }
}

impl From<Certificate> for CertificateIdentity {
    fn from(sent: Certificate) -> CertificateIdentity {
        CertificateIdentity {
            subject: sent.subject,
            subject_in_ascii: sent.subject_in_ascii,
            subject_unescaped: sent.subject_unescaped,
            common_name: sent.common_name,
            dns_names: sent.dns_names,
            emails: sent.emails,
            uris: sent.uris,
            issuer: sent.issuer,
            issuer_key: sent.issuer_key,
            serial: sent.serial,
            pin: sent.pin,
            template: match sent.template.as_deref() {
                None => Template::Unknown,
                Some("") => Template::None,
                Some(user) => Template::User(user.into()),
            },
        }
    }
}

fn encode_tls(tls: Option<&TlsPeer>) -> Bytes {
    let Some(tls) = tls else { return Bytes::new() };
    let mut certificate = tls.certificate.clone();
    let device =
        certificate.take_if(|it| matches!(it.template, Template::User(_) | Template::Unverified));
    let tls = Tls {
        version: tls.version.clone(),
        cipher: tls.cipher.clone(),
        server_name: tls.server_name.clone(),
        certificate: certificate.map(Certificate::from),
        device: device.map(Certificate::from),
    };
    // Plain strings can always be serialized.
    serde_json::to_vec(&tls).unwrap_or_default().into()
}

/// A client that a peer has passed through. The peer is trusted with its address and certificate:
/// it has authenticated as a member of the cluster.
pub(super) fn peer_of(address: SocketAddr, tls: &[u8]) -> Peer {
    let tls = serde_json::from_slice::<Tls>(tls).ok().map(|tls| {
        let device = tls.device.map(CertificateIdentity::from).map(|mut device| {
            if device.template == Template::Unknown {
                device.template = Template::Unverified;
            }
            device
        });
        let certificate = device.or(tls.certificate.map(CertificateIdentity::from));
        Arc::new(TlsPeer {
            version: tls.version,
            cipher: tls.cipher,
            server_name: tls.server_name,
            certificate,
        })
    });
    Peer { tls, ..Peer::plain(address) }
}

#[cfg(test)]
mod tests {
    use tokio::io::{DuplexStream, duplex};

    use super::*;

    #[test]
    fn tls_identity_of_a_client_reaches_the_leader() {
        let identity = CertificateIdentity {
            subject: "CN=a".to_owned(),
            common_name: Some("a".to_owned()),
            dns_names: vec!["a.example".to_owned()],
            ..CertificateIdentity::default()
        };
        let tls = TlsPeer {
            version: "TLSv1.3".to_owned(),
            cipher: "TLS_AES_128_GCM_SHA256".to_owned(),
            server_name: Some("broker.example".into()),
            certificate: Some(identity),
        };
        let address = SocketAddr::from(([192, 0, 2, 1], 5));
        let peer = peer_of(address, &encode_tls(Some(&tls)));
        assert_eq!((peer.address, peer.tls.as_deref()), (address, Some(&tls)));
        assert_eq!(peer_of(address, &encode_tls(None)).tls, None);
    }

    #[test]
    fn old_leaders_see_no_certificate_of_a_device() {
        for (template, is_hidden) in [
            (Template::User("devices".into()), true),
            (Template::Unverified, true),
            (Template::Unknown, false),
            (Template::None, false),
        ] {
            let identity = CertificateIdentity {
                template,
                pin: Some([7; 32]),
                ..CertificateIdentity::default()
            };
            let tls = TlsPeer {
                version: String::new(),
                cipher: String::new(),
                server_name: None,
                certificate: Some(identity),
            };
            let sent = encode_tls(Some(&tls));
            let json: serde_json::Value = serde_json::from_slice(&sent).expect("JSON");
            assert_eq!(json["certificate"].is_null(), is_hidden);
            assert_eq!(peer_of(([192, 0, 2, 1], 5).into(), &sent).tls.as_deref(), Some(&tls));
        }
    }

    /// A client that reads nothing, and the task that passes it data. The leader has sent more than
    /// the buffers hold, and closed.
    async fn stuck(is_served: bool) -> (DuplexStream, tokio::task::JoinHandle<()>) {
        let (client, mut near_client) = duplex(64);
        let (mut leader, mut near_leader) = duplex(64);
        let passing = tokio::spawn(async move {
            copy_both(&mut near_client, &mut near_leader, || async move { is_served }).await;
        });
        // The leader closes after this, which cannot be noticed yet.
        tokio::spawn(async move { leader.write_all(&[7; 3 * PIECE]).await });
        tokio::time::sleep(Duration::from_secs(3600)).await;
        (client, passing)
    }

    #[tokio::test(start_paused = true)]
    async fn client_that_reads_nothing_stays_while_the_leader_serves_it() {
        let (_client, passing) = stuck(false).await;
        assert!(passing.is_finished(), "its place is kept though nobody serves it");
        let (mut client, passing) = stuck(true).await;
        assert!(!passing.is_finished(), "it may read again at any time");
        let mut heard = Vec::new();
        client.read_to_end(&mut heard).await.expect("to the end");
        assert_eq!(heard, [7; 3 * PIECE]);
    }

    #[tokio::test(start_paused = true)]
    async fn client_is_disconnected_when_the_leader_is_gone() {
        let (mut client, mut near_client) = duplex(64);
        let (leader, mut near_leader) = duplex(64);
        let passing = tokio::spawn(async move {
            copy_both(&mut near_client, &mut near_leader, || async { true }).await;
        });
        let (_from, mut to) = split(leader);
        to.write_all(&[7; 100]).await.expect("there is room");
        drop((_from, to));
        client.write_all(b"a heartbeat").await.expect("there is room");
        tokio::time::sleep(2 * GOODBYE).await;
        assert!(passing.is_finished());
    }
}
