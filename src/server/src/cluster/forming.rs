//! How a node without data becomes a member.
//!
//! - If one of the nodes that it knows says that the cluster exists, it asks the leader to join. It
//!   gets a new member id, also if it was a member before and has lost its data.
//! - If no cluster exists, and every configured node answers and has no data either, the node with
//!   the lowest number forms it: each of the others writes its identity as a founding member to
//!   disk, then the node itself, and only then does consensus start.
//!
//! A replica only joins: it never takes part in forming a cluster.
//!
//! No acknowledged message can be lost by this: a cluster is formed only if no node has data, and a
//! node that has lost its data never counts as the member that had it.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use isthmus_broker::cluster::member::MemberAddress;
use isthmus_broker::cluster::peer::{ClusterId, Dialer, Identity, MemberId};
use isthmus_broker::storage::{Error as StorageError, SharedStorage};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::control::{Answer, Hello, Join, Question, ask};
use super::identity::{self, Kind, Known};
use super::takeover::{Operation, Takeover};
use crate::config::{Config, NodeRole};

/// The interval between two rounds of requests.
const ASK_EVERY: Duration = Duration::from_millis(200);

/// How long another node may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The same for a replica: a request takes up to six round trips.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of rounds after which it is logged what the node waits for.
const ROUNDS_BEFORE_WORD: u32 = 25;

/// This node's way into a cluster.
pub(crate) struct Forming {
    node: u16,
    addr: String,
    /// The configured role, which counts until the node has an identity.
    role: NodeRole,
    /// See [`Join::lacks_master_key`].
    lacks_master_key: bool,
    /// The nodes of the configuration, this one included: number and address.
    nodes: Vec<(u16, String)>,
    /// Further addresses that an operator has given.
    more: Mutex<Vec<String>>,
    /// Why this node no longer asks to join.
    refusal: Mutex<Option<String>>,
    storage: SharedStorage,
    dialer: Dialer,
    /// The node's identity, once it is on disk.
    decided: watch::Sender<Option<Known>>,
    /// Locked while the identity is written.
    deciding: Mutex<()>,
    /// The new cluster, once the promotion of this replica is on disk.
    promoted: watch::Sender<Option<ClusterId>>,
}

impl Forming {
    /// A node with the identity `known`, if its data directory has one.
    pub(super) fn new(
        config: &Config,
        storage: SharedStorage,
        dialer: Dialer,
        known: Option<Known>,
    ) -> Forming {
        let cluster = &config.cluster;
        let nodes = cluster.nodes.0.iter().map(|node| (node.number, node.addr.to_string()));
        Forming {
            node: cluster.node as u16,
            addr: cluster.own().map(ToString::to_string).unwrap_or_default(),
            role: cluster.role,
            lacks_master_key: config.encryption.current().is_none() && !cluster.join_unencrypted,
            nodes: nodes.collect(),
            more: Mutex::default(),
            refusal: Mutex::default(),
            storage,
            dialer,
            decided: watch::channel(known).0,
            deciding: Mutex::new(()),
            promoted: watch::Sender::default(),
        }
    }

    pub(super) fn storage(&self) -> &SharedStorage {
        &self.storage
    }

    /// The nodes of the configuration: number and address.
    pub(super) fn nodes(&self) -> &[(u16, String)] {
        &self.nodes
    }

    /// Whether this node forms the cluster: its number is the lowest.
    fn is_first(&self) -> bool {
        self.nodes.iter().all(|(number, _)| *number >= self.node)
    }

    /// The founding members, if this node is the one that starts consensus.
    pub(super) fn founders(&self) -> Option<Vec<MemberAddress>> {
        let known = (*self.decided.borrow())?;
        let own = known.identity.member;
        if own.incarnation() != 0 {
            // It has joined an existing cluster.
            return None;
        }
        if known.kind == Kind::Alone {
            return Some(vec![MemberAddress { id: own, addr: self.addr.clone() }]);
        }
        let all = self.nodes.iter();
        let all = all
            .map(|(node, addr)| MemberAddress { id: MemberId((*node).into()), addr: addr.clone() });
        self.is_first().then(|| all.collect())
    }

    /// This node's identity, if it has one.
    pub(super) fn identity(&self) -> Option<Identity> {
        self.known().map(|known| known.identity)
    }

    /// This node's identity and kind, as of the start of the process or its join.
    pub(super) fn known(&self) -> Option<Known> {
        *self.decided.borrow()
    }

    /// Whether this node is a disaster-recovery replica, or is to become one.
    pub(super) fn is_replica(&self) -> bool {
        self.known().map_or(self.role == NodeRole::Replica, |known| known.kind == Kind::Replica)
    }

    /// Writes the identity that this replica or survivor has from its next start on. Returns its
    /// new cluster. With `fences`, the old cluster stops serving when it reaches this node.
    ///
    /// # Errors
    /// If the identity cannot be written to disk.
    pub(super) fn promote(
        &self,
        old: Identity,
        fences: bool,
        operator: SocketAddr,
    ) -> Result<ClusterId, StorageError> {
        let _deciding = self.deciding.lock();
        if let Some(cluster) = *self.promoted.borrow() {
            return Ok(cluster);
        }
        // It keeps its member id, from which the numbers of its page files are derived.
        let identity = Identity { cluster: new_id(), ..old };
        if fences {
            identity::save_predecessor(&*self.storage, identity.cluster, old.cluster)?;
        }
        let cluster = identity.cluster.to_string();
        let operation = if self.is_replica() { Operation::Promotion } else { Operation::Recovery };
        Takeover { cluster, operation, operator }.save(&*self.storage)?;
        let kind = if self.is_replica() { Kind::Promoting } else { Kind::Recovering };
        identity::save(&*self.storage, &Known { identity, kind })?;
        self.promoted.send_replace(Some(identity.cluster));
        Ok(identity.cluster)
    }

    /// Returns once [`Forming::promote`] has succeeded.
    pub(super) async fn promoted(&self) {
        // The sender is a field of `self`, so there is no error.
        self.promoted.subscribe().wait_for(Option::is_some).await.map(drop).unwrap_or_default();
    }

    /// The request to be added in this node's role, as `member` if it has an id already.
    pub(super) fn join_request(&self, member: Option<u64>) -> Question {
        let (node, addr) = (self.node, self.addr.clone());
        let join = Join { node, addr, member, lacks_master_key: self.lacks_master_key };
        match self.is_replica() {
            true => Question::JoinAsReplica(join),
            false => Question::Join(join),
        }
    }

    /// A duplicate that kept asking would replace the member as soon as that restarts.
    pub(super) fn stop_joining(&self, reason: &str) {
        let text = format!(
            "{reason}, so this node no longer tries to join. Give it its own cluster.node and an \
             empty data directory; or, to replace that member, stop it and restart this node"
        );
        tracing::error!("{text}");
        *self.refusal.lock() = Some(text);
    }

    /// Why this node no longer asks to join.
    pub(super) fn refusal(&self) -> Option<String> {
        self.refusal.lock().clone()
    }

    /// Tries until this node has an identity.
    ///
    /// # Errors
    /// If the identity cannot be written to disk.
    pub(super) async fn run(&self) -> Result<Identity, StorageError> {
        let mut decided = self.decided.subscribe();
        let mut rounds = 0;
        loop {
            if let Some(identity) = self.identity() {
                return Ok(identity);
            }
            let waits_for = self.try_once().await?;
            rounds += 1;
            if let Some(what) = waits_for
                && rounds % ROUNDS_BEFORE_WORD == 0
            {
                tracing::info!("waiting to join a cluster: {what}");
            }
            // An identity may also come from another node's request, or from an operator.
            tokio::time::timeout(ASK_EVERY, decided.changed()).await.map(drop).unwrap_or_default();
        }
    }

    /// The addresses of the other nodes: the configured ones first, and their number.
    fn others(&self) -> (Vec<String>, usize) {
        let others = self.nodes.iter().filter(|(number, _)| *number != self.node);
        let mut addrs: Vec<String> = others.map(|(_, addr)| addr.clone()).collect();
        let configured = addrs.len();
        addrs.extend(self.more.lock().iter().cloned());
        (addrs, configured)
    }

    /// Asks the other nodes for an existing cluster; returns the address of its leader, or of
    /// another member.
    pub(super) async fn find(&self) -> Option<String> {
        let (addrs, _) = self.others();
        begun(&addrs, &self.hellos(&addrs).await)
    }

    async fn hellos(&self, addrs: &[String]) -> Vec<Result<Hello, String>> {
        join_all(addrs.iter().map(|addr| self.hello(addr))).await
    }

    /// Asks every node once and acts on the answers. Returns what this node waits for, if it has no
    /// identity yet.
    async fn try_once(&self) -> Result<Option<String>, StorageError> {
        if let Some(refusal) = self.refusal() {
            return Ok(Some(refusal));
        }
        let (addrs, configured) = self.others();
        let answers = self.hellos(&addrs).await;
        if let Some(leader) = begun(&addrs, &answers) {
            return self.join(&leader).await;
        }
        if self.is_replica() || !self.is_first() {
            // Nodes that do not answer may know of a cluster: the reasons belong to the message.
            let errors = answers.iter().filter_map(|answer| answer.as_ref().err().cloned());
            let what = match self.is_replica() {
                true => "this node is a replica, and has found no cluster among cluster.nodes",
                false => "the first node of cluster.nodes has not formed it yet",
            };
            let what = std::iter::once(what.to_owned());
            return Ok(Some(what.chain(errors).collect::<Vec<_>>().join("; ")));
        }
        let missing = answers.iter().take(configured).find_map(|answer| answer.as_ref().err());
        if let Some(error) = missing {
            return Ok(Some(format!("all nodes must be running to form the cluster: {error}")));
        }
        let cluster = answers.iter().flatten().find_map(|hello| parse(hello.cluster.as_deref()?));
        let cluster = cluster.unwrap_or_else(new_id);
        let found = Question::Found { cluster: cluster.to_string() };
        for addr in addrs.iter().take(configured) {
            match self.ask(addr, &found).await {
                Ok(Answer::Founding) => {}
                Ok(Answer::Refused { reason, .. }) => return Ok(Some(reason)),
                Ok(_) => return Ok(Some(format!("{addr} sent an unexpected response"))),
                Err(error) => return Ok(Some(error)),
            }
        }
        self.found(cluster)?;
        Ok(None)
    }

    pub(super) async fn hello(&self, addr: &str) -> Result<Hello, String> {
        match self.ask(addr, &Question::Hello).await? {
            Answer::Hello(hello) => Ok(hello),
            Answer::Refused { reason, .. } => Err(format!("{addr}: {reason}")),
            _ => Err(format!("{addr} sent an unexpected response")),
        }
    }

    /// Sends a request to the node at `addr`.
    ///
    /// # Errors
    /// Why there is no answer in time, as text.
    pub(super) async fn ask(&self, addr: &str, question: &Question) -> Result<Answer, String> {
        let timeout = if self.is_replica() { REPLICA_TIMEOUT } else { TIMEOUT };
        let asked = tokio::time::timeout(timeout, ask(&self.dialer, addr, question)).await;
        asked.unwrap_or_else(|_| Err(format!("{addr} does not respond"))).map(|(_, answer)| answer)
    }

    /// Asks the leader to add this node.
    async fn join(&self, leader: &str) -> Result<Option<String>, StorageError> {
        match self.ask(leader, &self.join_request(None)).await {
            Ok(Answer::Joined { cluster, member }) => {
                let Some(cluster) = parse(&cluster) else {
                    return Ok(Some(format!("{leader} sent a malformed cluster id")));
                };
                let identity = Identity { cluster, member: MemberId(member), node: self.node };
                let kind = if self.is_replica() { Kind::Replica } else { Kind::OneOfSeveral };
                self.decide(Known { identity, kind })?;
                Ok(None)
            }
            Ok(Answer::Refused { reason, is_duplicate: true, .. }) => {
                self.stop_joining(&reason);
                Ok(self.refusal())
            }
            Ok(Answer::Refused { reason, .. }) => Ok(Some(format!("{leader}: {reason}"))),
            Ok(_) => Ok(Some(format!("{leader} sent an unexpected response"))),
            Err(error) => Ok(Some(error)),
        }
    }

    /// Makes this node a founding member of `cluster`, unless it has an identity already. Returns
    /// its identity.
    ///
    /// # Errors
    /// If the identity cannot be written to disk.
    pub(super) fn found(&self, cluster: ClusterId) -> Result<Identity, StorageError> {
        let kind = if self.nodes.len() == 1 { Kind::Alone } else { Kind::OneOfSeveral };
        Ok(self.decide(Known { identity: self.founder_of(cluster), kind })?.identity)
    }

    /// The identity of this node as a founding member of `cluster`.
    pub(super) fn founder_of(&self, cluster: ClusterId) -> Identity {
        Identity { cluster, member: MemberId(self.node.into()), node: self.node }
    }

    /// Writes the identity to disk, unless there is one already. Returns the one that counts.
    fn decide(&self, known: Known) -> Result<Known, StorageError> {
        let _deciding = self.deciding.lock();
        if let Some(decided) = *self.decided.borrow() {
            return Ok(decided);
        }
        identity::save(&*self.storage, &known)?;
        self.decided.send_replace(Some(known));
        Ok(known)
    }

    /// Checks that no other known node has a cluster, which a new one would serve beside.
    pub(super) async fn check_no_cluster(&self) -> Result<(), String> {
        let request = serde_json::to_vec(&Question::Hello).map_err(|error| error.to_string())?;
        let (addrs, _) = self.others();
        let requests = addrs.iter().map(|addr| {
            tokio::time::timeout(TIMEOUT, self.dialer.control(addr, request.clone().into()))
        });
        for response in join_all(requests).await.into_iter().flatten() {
            let found = match response {
                Ok((peer, _)) if peer.cluster != ClusterId::NONE => {
                    format!("node {} already belongs to cluster {}", peer.node, peer.cluster)
                }
                Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                    format!("another node is running, and may have a cluster ({error})")
                }
                _ => continue,
            };
            return Err(format!(
                "{found}: this node's log says why it has not joined. To form a separate cluster, \
                 remove the other nodes from cluster.nodes"
            ));
        }
        Ok(())
    }

    /// Forms a cluster of this node alone, for an operator.
    ///
    /// # Errors
    /// Why it cannot, as text.
    pub(super) fn begin_alone(&self) -> Result<(), String> {
        if self.is_replica() {
            return Err("this node is a replica and cannot form a cluster".to_owned());
        }
        let known = Known { identity: self.founder_of(new_id()), kind: Kind::Alone };
        match self.decide(known) {
            Ok(decided) if decided == known => Ok(()),
            Ok(_) => Err("this node is already a member of a cluster".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Adds the address of a member of the cluster that this node is to join, for an operator.
    ///
    /// # Errors
    /// Why it is refused, as text.
    pub(super) fn also_ask(&self, addr: String) -> Result<(), String> {
        if let Some(refusal) = self.refusal() {
            return Err(refusal);
        }
        if self.identity().is_some() {
            return Err("this node is already a member of a cluster".to_owned());
        }
        self.more.lock().push(addr);
        Ok(())
    }
}

/// The address of the leader if one of `answers` says that the cluster exists; without a leader,
/// that of the node that says so.
fn begun(addrs: &[String], answers: &[Result<Hello, String>]) -> Option<String> {
    answers.iter().zip(addrs).find_map(|(answer, addr)| {
        let hello = answer.as_ref().ok().filter(|hello| hello.has_begun)?;
        Some(hello.leader.clone().unwrap_or_else(|| addr.clone()))
    })
}

pub(super) fn new_id() -> ClusterId {
    let mut id = [0; 16];
    super::fill(&mut id);
    ClusterId(id)
}

/// Parses a cluster id of 32 hexadecimal digits.
pub(super) fn parse(hex: &str) -> Option<ClusterId> {
    let mut id = [0; 16];
    hex::decode_to_slice(hex, &mut id).ok()?;
    (id != [0; 16]).then_some(ClusterId(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_ids_round_trip() {
        let id = ClusterId(*b"0123456789abcdef");
        assert_eq!(parse(&id.to_string()), Some(id));
        for wrong in ["", "00", "0123456789abcdef0123456789abcdeg", &ClusterId::NONE.to_string()] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
