//! Answering requests of peers.

use std::collections::{HashMap, HashSet};
use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use isthmus_admin::{Api, LogFilter};
use isthmus_broker::cluster::member::{
    ChangeError, ClusterStatus, Drain, MemberAddress, Role, end_of,
};
use isthmus_broker::cluster::peer::{
    ClientHeader, ClientStream, Handler, Identity, MemberId, PeerError, SnapshotMeta,
};
use isthmus_broker::cluster::raft::{Incoming, Install, Outgoing};
use isthmus_broker::storage::LogId;
use isthmus_broker::{Broker, Closing, Membership};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::client_tls::peer_of;
use super::clients::Serve;
use super::control::{Answer, Hello, Join, Question};
use super::forming::{Forming, parse};
use crate::log_filter::ProcessFilter;

/// The interval after which the same refusal of a peer is logged again.
const SAY_AGAIN_AFTER: Duration = Duration::from_secs(60);

/// The answer of a node that has not read its data yet.
const STARTS: &str = "this node is starting";

/// The answer of a replica without data to nodes that form a cluster.
const NO_FOUNDER: &str =
    "this node is a replica: remove it from cluster.nodes of the nodes that form the cluster";

/// The answer to a node that would be the only one with unencrypted data.
const NO_MASTER_KEY: &str = "the cluster is encrypted, but the joining node has no master key: \
     configure [encryption] on it, or set cluster.join_unencrypted = true there";

/// How long members may take to report their encryption. The joining node waits slightly longer.
const ENCRYPTION_TIMEOUT: Duration = Duration::from_millis(1500);

/// How long a joining node waits for the check that it evicts no running member. If that takes
/// longer, it gets an id, and the check is repeated before it is added.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of different refusals that are logged in that interval.
const SAID_MAX: usize = 64;

/// Answers peers.
pub(super) struct Handling {
    forming: Arc<Forming>,
    /// Set once the broker has started.
    broker: OnceLock<Broker>,
    /// Set once the broker has started.
    api: OnceLock<Arc<Api>>,
    /// Set once this node can serve clients: whether it serves them now, and how.
    serve: OnceLock<(watch::Receiver<bool>, Serve)>,
    /// The logged refusals of peers, and when they were logged.
    said: Mutex<HashMap<String, Instant>>,
    /// Members that this node is adding.
    joining: Arc<Mutex<HashSet<MemberId>>>,
    /// Nodes that turned out to be duplicates after they got an id, until they ask again.
    duplicates: Arc<Mutex<HashMap<MemberId, ChangeError>>>,
    /// Closes the clients that each member forwards.
    closings: Mutex<HashMap<MemberId, Closing>>,
}

impl Handling {
    pub(super) fn new(forming: Arc<Forming>) -> Handling {
        Handling {
            forming,
            broker: OnceLock::new(),
            api: OnceLock::new(),
            serve: OnceLock::new(),
            said: Mutex::default(),
            joining: Arc::default(),
            duplicates: Arc::default(),
            closings: Mutex::default(),
        }
    }

    pub(super) fn set_broker(&self, broker: Broker) {
        // Set once, when the broker has started.
        self.broker.set(broker).ok();
    }

    pub(super) fn set_api(&self, api: Arc<Api>) {
        // Set once, when the broker has started.
        self.api.set(api).ok();
    }

    pub(super) fn set_serve(&self, serves: watch::Receiver<bool>, serve: Serve) {
        // Set once, when clients are served.
        self.serve.set((serves, serve)).ok();
    }

    /// Closes the clients that peers forward to this node.
    pub(super) fn close_clients(&self) {
        self.closings.lock().values().for_each(Closing::request);
    }

    /// Whether this refusal of the peer was not logged lately.
    fn is_news(&self, remote: &str, error: impl Display) -> bool {
        let host = remote.rsplit_once(':').map_or(remote, |(host, _)| host);
        let mut said = self.said.lock();
        said.retain(|_, at| at.elapsed() < SAY_AGAIN_AFTER);
        said.len() < SAID_MAX && said.insert(format!("{host} {error}"), Instant::now()).is_none()
    }

    /// Whether this node is a member that has not read its data yet. Until then it cannot say
    /// whether its cluster was formed before. If it said no, a member that has lost its data would
    /// form the cluster anew together with it.
    fn is_starting(&self) -> bool {
        self.forming.identity().is_some() && self.broker.get().is_none()
    }

    async fn hello(&self) -> Hello {
        let cluster = self.forming.identity().map(|identity| identity.cluster.to_string());
        let membership = self.broker.get().and_then(Broker::membership);
        let status = membership.map(|membership| membership.status());
        let leader = status.as_ref().and_then(|status| {
            let leader = status.leader?;
            let peer = status.peers.iter().find(|peer| peer.peer.id == leader)?;
            Some(peer.peer.addr.clone())
        });
        let entry = match membership {
            Some(membership) => Some(membership.member().last_entry().await),
            None => None,
        };
        let (last, last_term) = entry.map(|entry| (entry.index, entry.term)).unzip();
        let is_unencrypted = self.broker.get().is_some_and(|broker| !broker.is_encrypted());
        Hello {
            cluster,
            has_begun: self.has_begun().await,
            leader,
            last,
            last_term,
            is_unencrypted,
            is_leaving: membership.is_some_and(Membership::is_leaving),
        }
    }

    /// Whether this node has entries of its cluster's log.
    async fn has_begun(&self) -> bool {
        match self.broker.get().and_then(Broker::membership) {
            Some(membership) => membership.member().has_entries().await,
            None => false,
        }
    }

    /// Answers a question of a peer.
    pub(super) async fn answer(&self, from: MemberId, question: Question) -> Answer {
        match question {
            Question::Hello | Question::Found { .. } if self.is_starting() => refused(STARTS),
            Question::Hello if self.forming.is_replica() && self.forming.identity().is_none() => {
                refused(NO_FOUNDER)
            }
            Question::Found { .. } if self.forming.is_replica() => refused(NO_FOUNDER),
            Question::Hello => {
                let membership = self.broker.get().and_then(Broker::membership);
                match membership.and_then(|membership| membership.member().fenced_by()) {
                    // Empty nodes must join the new cluster.
                    Some(successor) => refused(ChangeError::Fenced(successor.node()).to_string()),
                    None => Answer::Hello(self.hello().await),
                }
            }
            Question::Found { cluster } => self.found(&cluster).await,
            Question::Join(join) => self.take_in(join, false).await,
            Question::JoinAsReplica(join) => self.take_in(join, true).await,
            Question::Belongs { cluster, member } => self.belongs(&cluster, MemberId(member)).await,
            Question::Stats => match self.api.get() {
                Some(api) => Answer::Stats(Box::new(api.node_stats().await)),
                None => refused(STARTS),
            },
            Question::RefusedClients => match self.api.get() {
                Some(api) => Answer::RefusedClients(api.refused_clients()),
                None => refused(STARTS),
            },
            Question::Encryption(operation) => match self.api.get() {
                Some(api) => Answer::Encryption(api.encryption_operation(operation).await),
                None => refused(STARTS),
            },
            Question::LogLevel(operation) => Answer::LogLevel(ProcessFilter.apply(&operation)),
            Question::StoreMemory => match self.broker.get().and_then(Broker::membership) {
                Some(membership) if membership.prepare_for_outage().await => Answer::MayStop,
                Some(_) => refused("it could not commit them; its log has the reason"),
                None => refused(STARTS),
            },
            Question::Diverged => self.drain_for(from).await,
            Question::CloseClients { within } => {
                // Removed, so that the member can forward clients again after its restart.
                if let Some(closing) = self.closings.lock().remove(&from) {
                    isthmus_tasks::reported("client-drain", closing.request_gradually(within))
                        .spawn();
                }
                Answer::ClosingClients
            }
        }
    }

    /// Stops serving clients, because a replica has proved that this cluster's data was reverted.
    async fn drain_for(&self, replica: MemberId) -> Answer {
        let Some(membership) = self.broker.get().and_then(Broker::membership) else {
            return refused(STARTS);
        };
        let mut peers = membership.status().peers.into_iter();
        let Some(known) = peers.find(|it| it.is_replica && it.peer.id == replica) else {
            return refused("the sender is not a replica of this cluster");
        };
        tracing::error!(
            "this cluster's data was reverted: the replica, node {} at {}, has confirmed writes that \
             are missing here. Refusing clients; see \"Diverged logs\" in docs/guides/cluster.md",
            replica.node(),
            known.peer.addr
        );
        match membership.member().set_drain(Drain::Requested).await {
            Ok(()) => Answer::Drained,
            Err(error) => refused(error.to_string()),
        }
    }

    async fn found(&self, cluster: &str) -> Answer {
        let Some(cluster) = parse(cluster) else { return refused("invalid cluster id") };
        if self.has_begun().await {
            return refused("this node has data: its cluster is already formed");
        }
        match self.forming.found(cluster) {
            Ok(identity) if identity == self.forming.founder_of(cluster) => Answer::Founding,
            Ok(Identity { cluster, member, .. }) => {
                refused(format!("this node is already member {member} of cluster {cluster}"))
            }
            Err(error) => refused(error.to_string()),
        }
    }

    async fn belongs(&self, cluster: &str, member: MemberId) -> Answer {
        if self.forming.identity().map(|own| own.cluster) != parse(cluster) {
            return refused("this node belongs to another cluster");
        }
        let membership = self.broker.get().and_then(Broker::membership);
        match membership.map(Membership::status).filter(|status| status.role == Role::Leader) {
            Some(status) => Answer::Belongs(status.peers.iter().any(|peer| peer.peer.id == member)),
            None => self.refused_by_follower().await,
        }
    }

    async fn refused_by_follower(&self) -> Answer {
        let reason = "this node is not the leader".to_owned();
        Answer::Refused { reason, leader: self.hello().await.leader, is_duplicate: false }
    }

    /// Whether another member reports that it is unencrypted. An outage must not open the cluster,
    /// so one that does not respond counts as encrypted.
    async fn has_unencrypted_peer(&self, status: &ClusterStatus) -> bool {
        let others = status.peers.iter().filter(|peer| peer.peer.id != status.id);
        let hellos: FuturesUnordered<_> =
            others.map(|peer| self.forming.hello(&peer.peer.addr)).collect();
        let found = hellos.any(|hello| std::future::ready(hello.is_ok_and(|it| it.is_unencrypted)));
        tokio::time::timeout(ENCRYPTION_TIMEOUT, found).await.unwrap_or(false)
    }

    /// Adds a node to the cluster. Unless it is a replica, it becomes a voter in the background,
    /// once it has received all data.
    async fn take_in(&self, join: Join, is_replica: bool) -> Answer {
        let Join { node, addr, member, lacks_master_key } = join;
        let Some(broker) = self.broker.get() else { return refused(STARTS) };
        let (Some(membership), Some(own)) = (broker.membership(), self.forming.identity()) else {
            return refused("this node is not a member of a cluster");
        };
        let status = membership.status();
        if status.role != Role::Leader {
            return self.refused_by_follower().await;
        }
        if lacks_master_key && broker.is_encrypted() && !self.has_unencrypted_peer(&status).await {
            if self.is_news(&addr, format_args!("{node} {NO_MASTER_KEY}")) {
                tracing::warn!(node, addr, "refusing a node: {NO_MASTER_KEY}");
            }
            return refused(NO_MASTER_KEY);
        }
        // The membership may have changed meanwhile.
        let status = membership.status();
        let id = match member {
            Some(member) => MemberId(member),
            None => {
                // The log grows with each join, so a node gets a new member id each time. Founding
                // members have the incarnation 0.
                match MemberId::new(node, status.last.max(1)) {
                    Some(id) => id,
                    None => return refused("this node has joined too many times"),
                }
            }
        };
        if id.node() != node {
            return refused("the member id belongs to another node");
        }
        // Otherwise the old member would replace its own successor.
        let known = status.peers.iter().map(|peer| peer.peer.id);
        if known.into_iter().any(|other| other.node() == node && other > id) {
            return refused(
                "the member has been replaced by a newer one: empty its data directory",
            );
        }
        if let Err(error) = membership.member().check_join(id, is_replica) {
            return refused(error.to_string());
        }
        let late_refusal = member.and_then(|_| self.duplicates.lock().remove(&id));
        if let Some(error) = late_refusal {
            return refused_join(&error);
        }
        let eviction = membership.member().check_eviction(id);
        if let Ok(Err(error)) = tokio::time::timeout(EVICTION_TIMEOUT, eviction).await {
            if self.is_news(&addr, &error) {
                tracing::warn!(node, addr, "refusing a node: {error}");
            }
            return refused_join(&error);
        }
        // Replacements for a lost majority stay empty, so that they can join after a recovery.
        let is_replacement = status.peers.iter().any(|peer| peer.peer.id.node() == node);
        if is_replacement && !membership.member().lease().holds() {
            return refused(ChangeError::NoMajority.to_string());
        }
        let peer = MemberAddress { id, addr };
        let cluster = own.cluster.to_string();
        let is_added = is_replica && status.peers.iter().any(|peer| peer.peer.id == id);
        if is_added || !self.joining.lock().insert(id) {
            // A repeated request.
            return Answer::Joined { cluster, member: id.0 };
        }
        let (member, joining) = (membership.member().clone(), Arc::clone(&self.joining));
        let duplicates = Arc::clone(&self.duplicates);
        isthmus_tasks::reported("join", async move {
            let joined =
                if is_replica { member.add_replica(&peer).await } else { member.join(&peer).await };
            joining.lock().remove(&peer.id);
            match joined {
                Ok(()) => {
                    tracing::info!(node = peer.id.node(), member = %peer.id, is_replica, "a node has joined the cluster")
                }
                // The node asks again, and reaches the new leader.
                Err(ChangeError::NotLeader) => {}
                Err(error) => {
                    tracing::warn!(node = peer.id.node(), member = %peer.id, %error, "a node could not join the cluster");
                    if matches!(error, ChangeError::Duplicate(_)) {
                        duplicates.lock().insert(peer.id, error);
                    }
                }
            }
        }).spawn();
        Answer::Joined { cluster, member: id.0 }
    }
}

fn refused(reason: impl Into<String>) -> Answer {
    Answer::Refused { reason: reason.into(), leader: None, is_duplicate: false }
}

fn refused_join(error: &ChangeError) -> Answer {
    let is_duplicate = matches!(error, ChangeError::Duplicate(_));
    Answer::Refused { reason: error.to_string(), leader: None, is_duplicate }
}

impl Handler for Handling {
    fn stage_snapshot(
        &self,
        meta: SnapshotMeta,
        incoming: Incoming,
    ) -> BoxFuture<'_, io::Result<Install>> {
        Box::pin(async move {
            let broker = self.broker.get().and_then(Broker::membership);
            let membership = broker.ok_or_else(|| io::Error::other(STARTS))?;
            let at = end_of(&meta);
            tracing::info!(index = at.index, "receiving a snapshot");
            membership.stage(at, incoming).await
        })
    }

    fn offer_snapshot(&self, to: MemberId) -> BoxFuture<'_, io::Result<(LogId, Outgoing)>> {
        Box::pin(async move {
            let membership = self.broker.get().and_then(Broker::membership);
            membership.ok_or_else(|| io::Error::other(STARTS))?.offer_snapshot(to).await
        })
    }

    fn control(&self, peer: Identity, request: Bytes) -> BoxFuture<'_, Bytes> {
        Box::pin(async move {
            let answer = match serde_json::from_slice(&request) {
                Ok(question) => self.answer(peer.member, question).await,
                Err(error) => refused(format!("malformed request: {error}")),
            };
            // Answers can always be serialized.
            serde_json::to_vec(&answer).unwrap_or_default().into()
        })
    }

    fn admit(&self, _peer: Identity, header: &ClientHeader) -> Result<(), String> {
        // A drained leader still answers `isthmus cluster`.
        let is_operator = || {
            let membership = self.broker.get().and_then(Broker::membership);
            let is_drained_leader = |membership: &Membership| {
                let status = membership.status();
                status.role == Role::Leader && status.drain != Drain::Off
            };
            [super::HTTP, super::LOCAL_HTTP].contains(&&*header.listener)
                && membership.is_some_and(is_drained_leader)
        };
        match self.serve.get() {
            Some((serves, _)) if *serves.borrow() || is_operator() => Ok(()),
            _ => Err("this node is not the leader".to_owned()),
        }
    }

    fn client(
        &self,
        standby: Identity,
        header: ClientHeader,
        stream: ClientStream,
    ) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some((_, serve)) = self.serve.get() else { return };
            match header.client.parse::<SocketAddr>() {
                Ok(address) => {
                    let mut peer = peer_of(address, &header.tls);
                    // Like TLS, these are settings of the node that accepted the client.
                    peer.anonymous_user = header.anonymous_user.as_deref().map(Arc::from);
                    peer.stomp_dialect = header.stomp_dialect.into();
                    peer.tunnel = Some(stream.tunnel.health());
                    let closing = self.closings.lock().entry(standby.member).or_default().clone();
                    serve(&header.listener, header.local, stream.io, peer, closing);
                }
                Err(_) => {
                    let client = header.client;
                    tracing::warn!(
                        client,
                        "refusing a client that another node passed through with a malformed address"
                    );
                }
            }
        })
    }

    fn failed(&self, remote: &str, error: &PeerError) {
        match error {
            // Expected when a node stops.
            PeerError::Io(_) => {
                tracing::debug!(peer = remote, %error, "a connection from another node ended")
            }
            // Usually a mistake in a configuration. The peer may retry many times a second.
            _ if self.is_news(remote, error) => {
                tracing::warn!(peer = remote, %error, "refusing a connection from another node");
            }
            _ => tracing::debug!(peer = remote, %error, "refusing a connection from another node"),
        }
    }
}
